import Core
import EdgeKit
import ShardAPI
import Testing

@testable import Edge

@Suite("Subscribers that change their transport")
struct RoamingTests {
  static let filters = [
    ["w/0"], ["w/1", "w/2"], ["w/+"], ["#"], ["w/3", "w/+", "#"], ["w/4", "v/#"], ["v/1/+", "w/5"],
    ["w/6", "w/7", "w/8", "v/2/x"],
  ]
  static let topics = (0..<10).map { "w/\($0)" } + ["v/1/x", "v/2/x", "v/1/y"]

  @Test(
    "Subscribers that stall, disconnect and resume over other transports receive every message once and in order",
    arguments: 1...16, [false, true])
  func roaming(seed: UInt64, splits: Bool) throws {
    var chance = SeededGenerator(seed: seed)
    let harness = try EdgeHarness(shards: splits ? 1 : 4) { settings in
      settings.fanout.readerBuffer = 4096
      settings.fanout.recentCacheBytes = 12 << 10
      settings.fanout.writesPerTurn = 3 + Int(seed % 5)
    }
    harness.delays = SeededGenerator(seed: seed &+ 1000)
    for shard in harness.shards { shard.pageBytes = 3000 }
    var readers: [RoamingSubscriber] = []
    var published = 0
    func publish() {
      let topic = RoamingTests.topics[chance.below(RoamingTests.topics.count)]
      harness.publish(topic, "\(published) " + String(repeating: "p", count: chance.below(400)), settling: false)
      published += 1
    }
    for _ in 0..<30 { publish() }
    for _ in 0..<400 {
      switch chance.below(20) {
      case 0..<8: for _ in 0...chance.below(6) { publish() }
      case 8..<10 where readers.count < 12:
        let filters = try RoamingTests.filters[chance.below(RoamingTests.filters.count)].map { try Filter($0) }
        let end = Cursor(cluster: EdgeHarness.cluster, positions: harness.shards.map { Position($0.id, $0.committed) })
        let reader = RoamingSubscriber(
          filters: filters, start: chance.below(2) == 0 ? end : Cursor(cluster: EdgeHarness.cluster))
        try reader.connect(randomMode(&chance), limit: 1 + chance.below(20), to: harness)
        readers.append(reader)
      case 10..<14 where !readers.isEmpty:
        readers[chance.below(readers.count)].isStalled.toggle()
      case 14..<16 where !readers.isEmpty:
        let reader = readers[chance.below(readers.count)]
        if reader.client != nil {
          try reader.disconnect()
        } else {
          try reader.connect(randomMode(&chance), limit: 1 + chance.below(20), to: harness)
        }
      case 16: for shard in harness.shards { shard.tick() }
      case 17: harness.loop.move(by: .seconds(chance.below(9)))
      case 18 where splits && chance.below(3) == 0:
        let test: ShardMap.Test = chance.below(3) == 0 ? .filter(try Filter("w/+")) : .hash(together: [])
        publish()
        try harness.split(
          harness.shards[chance.below(harness.shards.count)], by: test, losingReplies: chance.below(3) == 0)
      default: break
      }
      for _ in 0...chance.below(3) { harness.turn() }
      for reader in readers { try reader.pollAgain() }
    }
    try finish(readers, harness, &chance)
    for reader in readers {
      for shard in harness.shards {
        let expected = reader.expected(of: shard, in: harness.edge.shardMap)
        let here = Set(shard.log.map(RoamingSubscriber.number))
        #expect(
          reader.received.filter { here.contains($0) } == expected,
          "seed \(seed), shard \(shard.id), \(reader.filters), last \(reader.mode)")
      }
    }
    for reader in readers { try reader.disconnect() }
    harness.settle()
    #expect(harness.edge.connectionCount == 0)
  }

  @Test("A member stays in its stream through a split, and a cursor from after it waits until the edge knows it")
  func memberThroughSplit() throws {
    let harness = try EdgeHarness(shards: 1)
    let member = try harness.connect(sending: request("/v1/events?topic=%23", eventStream))
    let poll = request("/v1/events?topic=b&cursor=v1~\(EdgeHarness.cluster)~1.2")
    #expect(try harness.connect(sending: poll).responses().map(\.status) == [503])
    let reads = harness.edge.counters.reads
    harness.publish("b", "before", settling: false)
    try harness.split(harness.shards[0], by: .filter(Filter("b")))
    harness.settle()
    harness.publish("b", "unstored", stored: false)
    harness.publish("b", "after")
    #expect(member.events().map(\.data) == ["before", "unstored", "after"])
    #expect(member.lastEventID == harness.end)
    #expect(harness.edge.counters.reads == reads)
    #expect(try harness.connect(sending: poll).responses().map(\.status) == [200])
  }

  /// All subscribers reconnect, receive the remaining messages, and disconnect.
  private func finish(_ readers: [RoamingSubscriber], _ harness: EdgeHarness, _ chance: inout SeededGenerator) throws {
    for reader in readers {
      if reader.client == nil { try reader.connect(randomMode(&chance), limit: 20, to: harness) }
      reader.isStalled = false
    }
    var goesOn = true
    while goesOn {
      harness.settle()
      goesOn = false
      for reader in readers { goesOn = try reader.pollAgain() || goesOn }
    }
    let report = harness.edge.report()
    #expect(report.clients.behind == 0 && report.clients.queuedBytes == 0 && report.clients.streamBytes == 0)
    for reader in readers { try reader.disconnect() }
  }

  private func randomMode(_ chance: inout SeededGenerator) -> RoamingSubscriber.Mode {
    RoamingSubscriber.Mode.allCases[chance.below(RoamingSubscriber.Mode.allCases.count)]
  }
}
