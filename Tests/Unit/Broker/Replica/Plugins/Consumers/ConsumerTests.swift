import Consumers
import Core
import FeatureKit
import Journal
import Shard
import ShardAPI
import Testing

@testable import Replica

@Suite struct ConsumerTests {
  private let cluster = ClusterID(5)

  private func cursor(_ offset: UInt64) -> Cursor {
    Cursor(cluster: cluster, positions: [Position(Harness.shard, Offset(offset))])
  }

  private func send(_ harness: Harness, _ operation: ConsumerOperation, edge: UInt32 = 1) {
    harness.receive(ShardRequest(edge: EdgeLoopID(edge), ticket: harness.ticket(), .consumer(operation)))
  }

  @Test("Changes of a consumer displace no message, and leave the disk")
  func bookkeeping() throws {
    let harness = try Harness {
      $0.cluster.retention.bytes = 20_000
      $0.smallestErasure = 1000
    }
    harness.publish([Draft("kept")])
    send(harness, .open(name: "n", filters: [try Filter("a/#")], cursor: cursor(1)))
    for round in 0..<60 as Range<UInt64> {
      for step in 0..<100 as Range<UInt64> where round < 20 {
        send(harness, .open(name: "n\(step)", filters: [try Filter("a/#")], cursor: cursor(1)))
        harness.endTurn()
        send(harness, .delete(name: "n\(step)"))
        harness.endTurn()
        harness.settle()
      }
      harness.tick(after: 1000)
      harness.settle()
    }
    #expect(harness.replica.status.counters.erasedBytes > 100_000)
    #expect(harness.replica.status.bytes < 10_000)
    try harness.reopen()
    harness.settle()
    #expect(Seen.all(try harness.page(.after(.zero), ["#"]).pieces).count == 1)
  }

  @Test("The memory of the smallest broker limits the consumers, and the limit survives a restart")
  func memory() throws {
    let harness = try Harness()
    harness.replica.service.writer.memory = ShardMemory(bytes: 1 << 20)
    for number in 0..<1000 { send(harness, .open(name: "n\(number)", filters: [try Filter("a/#")], cursor: cursor(1))) }
    harness.endTurn()
    harness.settle()
    let accepted = harness.removeConsumerReplies().count { (try? $0.result.get()) != nil }
    #expect((50...128).contains(accepted))
    try harness.reopen()
    harness.settle()
    #expect(harness.replica.state.tables[ConsumerTable.self].count == accepted)
  }

  @Test("A consumer can be created, moved, read and deleted, and changes are confirmed when they are durable")
  func life() throws {
    let harness = try Harness()
    let filters = [try Filter("a/#")]
    send(harness, .open(name: "n", filters: filters, cursor: cursor(3)))
    harness.endTurn()
    #expect(harness.removeConsumerReplies().isEmpty)
    harness.settle()
    let opened = try #require(harness.removeConsumerReplies().first).result.get()
    #expect(opened.name == "n")
    #expect(opened.created == harness.wall)

    send(harness, .acknowledge(name: "n", cursor: cursor(9), reset: false))
    send(harness, .acknowledge(name: "n", cursor: cursor(7), reset: false), edge: 2)
    send(harness, .acknowledge(name: "other", cursor: cursor(7), reset: false))
    harness.settle()
    let replies = harness.removeConsumerReplies()
    #expect(replies.count == 3)
    #expect(try replies[0].result.get().cursor == cursor(9))
    #expect(try replies[1].result.get().cursor == cursor(9))
    #expect(throws: ShardError.noSuchConsumer) { try replies[2].result.get() }

    send(harness, .acknowledge(name: "n", cursor: cursor(2), reset: true))
    harness.settle()
    #expect(try harness.removeConsumerReplies()[0].result.get().cursor == cursor(2))
    try harness.reopen()
    send(harness, .show(name: "n"))
    #expect(try harness.removeConsumerReplies()[0].result.get().cursor == cursor(2))
    send(harness, .open(name: "n", filters: [try Filter("b")], cursor: cursor(0)))
    send(harness, .delete(name: "n"))
    harness.settle()
    let last = harness.removeConsumerReplies()
    #expect(throws: ShardError.consumerDiffers) { try last[0].result.get() }
    #expect(try last[1].result.get().name == "n")
    #expect(harness.replica.gauges[ConsumerFeature.stored] == 0)
    send(harness, .show(name: "n"))
    #expect(throws: ShardError.noSuchConsumer) { try harness.removeConsumerReplies()[0].result.get() }
  }

  @Test("Acknowledgements of one turn become one entry, and do not affect a message that is published in between")
  func folding() throws {
    let harness = try Harness()
    send(harness, .open(name: "n", filters: [try Filter("a")], cursor: cursor(0)))
    harness.settle()
    let before = harness.replica.committed
    for offset in 1...100 { send(harness, .acknowledge(name: "n", cursor: cursor(UInt64(offset)), reset: false)) }
    harness.publish([Draft("a")])
    harness.settle()
    #expect(harness.replica.committed == before.advanced(by: 2))
    #expect(harness.removeConsumerReplies().count == 101)
    send(harness, .show(name: "n"))
    #expect(try harness.removeConsumerReplies()[0].result.get().cursor == cursor(100))
    #expect(Seen.all(try harness.page(.earliest, ["#"]).pieces).count == 1)
  }
}

extension ConsumerTests {
  @Test("An acknowledgement is not merged into one that a removal has followed")
  func removalInBetween() throws {
    let harness = try Harness()
    send(harness, .open(name: "n", filters: [try Filter("a")], cursor: cursor(0)))
    send(harness, .acknowledge(name: "n", cursor: cursor(1), reset: false))
    harness.receive(
      ShardRequest(edge: EdgeLoopID(1), ticket: harness.ticket(), .owned(.remove(OwnedSelection(.consumers)))))
    send(harness, .acknowledge(name: "n", cursor: cursor(2), reset: false))
    harness.settle()
    #expect(
      harness.removeConsumerReplies().map { $0.result.map(\.cursor) } == [
        .success(cursor(0)), .success(cursor(1)), .failure(.noSuchConsumer),
      ])
  }
}
