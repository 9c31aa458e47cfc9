import Core
import Journal
import Shard
import ShardAPI
import Testing

@testable import Replica

@Suite struct PublishTests {
  @Test("A publish is confirmed when it is durable, and not before")
  func durableFirst() throws {
    let harness = try Harness()
    let tickets = harness.publish([Draft("a"), Draft("b")])
    harness.endTurn()
    harness.tick()
    #expect(harness.replies.isEmpty)
    #expect(harness.replica.committed == .zero)
    while !harness.batches.isEmpty, harness.replica.committed == .zero {
      #expect(harness.takeResults().isEmpty)
      harness.write()
    }
    let results = harness.takeResults()
    #expect(results.map(\.ticket) == tickets)
    #expect(results.map(\.outcome) == [.accepted(Offset(1), harness.stamped), .accepted(Offset(2), harness.stamped)])
  }

  @Test("Refused and repeated records leave no gap in the log, and every record has the previous offset of its topic")
  func compaction() throws {
    let harness = try Harness()
    let time = harness.wall
    harness.publish([
      Draft("a", "1", key: "k"), Draft("a", "again", key: "k"), Draft("b", "2"), Draft("b", "no", head: 7),
      Draft("b", "3", head: 2), Draft("a", "4"),
    ])
    harness.settle()
    #expect(
      harness.takeResults().map(\.outcome) == [
        .accepted(Offset(1), time), .duplicate(Offset(1), time), .accepted(Offset(2), time),
        .refused(.headMoved(Offset(2))),
        .accepted(Offset(3), time), .accepted(Offset(4), time),
      ])
    let page = try harness.page(.earliest, ["#"])
    #expect(Seen.all(page.pieces).map(\.description) == ["1:a=1", "2:b=2", "3:b=3", "4:a=4"])
    let previous = page.pieces.flatMap { piece in
      piece.withUnsafeBytes { RecordSequence(trusting: $0).map(\.previous.value) }
    }
    #expect(previous == [0, 0, 2, 1])
  }

  @Test("The reply to a duplicate of an uncommitted message waits until that message is committed")
  func duplicateWaits() throws {
    let harness = try Harness()
    harness.publish([Draft("a", key: "k")])
    harness.publish([Draft("a", key: "k")], edge: 2)
    harness.endTurn()
    #expect(harness.takeResults().isEmpty)
    harness.settle()
    #expect(
      harness.takeResults().map(\.outcome) == [.accepted(Offset(1), harness.wall), .duplicate(Offset(1), harness.wall)])
    // After the commit there is nothing to wait for.
    harness.publish([Draft("a", key: "k")])
    #expect(harness.takeResults().map(\.outcome) == [.duplicate(Offset(1), harness.wall)])
    #expect(harness.replica.counters.duplicates == 2)
  }

  @Test(
    "The log limits and protects idempotency keys before it has many, however they arrive", arguments: [1, 40, 2000])
  func manyKeys(perBatch: Int) throws {
    let harness = try Harness()
    harness.publish((0..<2000).map { _ in Draft("a") })
    harness.settle()
    #expect(harness.replica.committed == Offset(2000), "messages without keys need no limit")
    _ = harness.takeResults()
    for first in stride(from: 0, to: 2000, by: perBatch) {
      harness.publish((first..<first + perBatch).map { Draft("a", key: "\($0)") })
    }
    harness.settle()
    let offsets = harness.takeResults().compactMap { result -> UInt64? in
      if case .accepted(let offset, _) = result.outcome { offset.value } else { nil }
    }
    // The limit is the only entry that is not a message.
    let others = Set(2001...harness.replica.committed.value).subtracting(offsets)
    #expect(offsets.count == 2000 && others.count == 1 && others.allSatisfy { $0 <= 3000 })
    #expect(harness.replica.state.memory.protectsKeys)
  }

  @Test("A shard with little memory protects its idempotency keys before the longest ones can fill their table")
  func longKeys() throws {
    let harness = try Harness()
    harness.replica.service.writer.memory = ShardMemory(bytes: ShardMemory.smallestShare)
    harness.publish((0..<400).map { Draft("a", key: "\($0)") })
    harness.settle()
    #expect(harness.replica.state.memory.protectsKeys)
  }

  @Test("Time stamps never decrease, regardless of the clock")
  func monotone() throws {
    let harness = try Harness()
    harness.publish([Draft("a")])
    harness.wall.milliseconds -= 5000
    harness.publish([Draft("a")])
    harness.settle()
    let times = harness.takeResults().map { result -> Int64 in
      if case .accepted(_, let time) = result.outcome { time.milliseconds } else { 0 }
    }
    #expect(times == [1_000_000, 1_000_000])
    try harness.reopen()
    harness.publish([Draft("a")])
    harness.settle()
    #expect(harness.takeResults().map(\.outcome) == [.accepted(Offset(3), WallTime(milliseconds: 1_000_000))])
  }

  @Test("Publishers that do not wait get no answer, and each edge gets one reply per commit")
  func answers() throws {
    let harness = try Harness()
    var silent = Draft("a")
    silent.wantsAnswer = false
    harness.publish([silent, Draft("a")])
    harness.publish([Draft("a")], edge: 2)
    harness.publish([Draft("a")])
    harness.settle()
    let second = harness.replies.filter { if case .published = $0.reply { $0.edge == EdgeLoopID(2) } else { false } }
    #expect(second.count == 1)
    #expect(harness.takeResults().count == 3)
    #expect(harness.replica.committed == Offset(4))
  }

  @Test("If too much data waits for the disk, publishes are refused as overloaded until the disk has caught up")
  func overloaded() throws {
    let harness = try Harness { $0.maximumPendingBytes = 10_000 }
    var refused = 0
    for _ in 0..<40 {
      harness.publish([Draft("a", String(repeating: "x", count: 1000))])
      refused += harness.takeResults().filter { $0.outcome == .refused(.overloaded) }.count
    }
    #expect(refused > 0 && refused < 40)
    harness.settle()
    #expect(harness.takeResults().count == 40 - refused)
    harness.publish([Draft("a")])
    harness.settle()
    #expect(harness.takeResults().count == 1)
    #expect(harness.replica.status.pendingBytes == 0)
  }

  @Test("With a full disk publishes are refused, stored messages remain, and publishing resumes when there is space")
  func full() throws {
    let harness = try Harness()
    harness.publish([Draft("a")])
    harness.settle()
    harness.disk.isFull = true
    var accepted = 0
    var refused = 0
    for _ in 0..<30 {
      harness.publish([Draft("a", String(repeating: "x", count: 500))])
      harness.settle()
      for result in harness.takeResults() {
        switch result.outcome {
        case .accepted: accepted += 1
        case .refused(.diskFull): refused += 1
        default: Issue.record("\(result.outcome)")
        }
      }
    }
    #expect(refused > 0)
    #expect(harness.facts.contains(.full))
    #expect(harness.replica.status.condition == .full)
    harness.disk.isFull = false
    for _ in 0..<30 {
      harness.tick()
      harness.settle()
    }
    #expect(harness.facts.contains(.spaceAvailable))
    accepted += harness.takeResults().count
    harness.publish([Draft("a", "after")])
    harness.settle()
    #expect(harness.takeResults().count == 1)
    #expect(Seen.all(try harness.page(.earliest, ["a"]).pieces).count == accepted + 1)
  }

  @Test(
    "After a failed sync nothing more is written, waiting publishes are refused, and committed messages can be read")
  func syncFails() throws {
    let harness = try Harness()
    harness.publish([Draft("a", "kept")])
    harness.settle()
    #expect(harness.takeResults().count == 1)
    harness.disk.failsSync = true
    harness.publish([Draft("a", "lost")])
    harness.publish([Draft("a", "lost too")], edge: 2)
    harness.settle()
    harness.disk.failsSync = false
    let results = harness.takeResults()
    #expect(results.count == 2)
    for result in results {
      guard case .refused(.journalFailed) = result.outcome else {
        Issue.record("\(result.outcome)")
        continue
      }
    }
    harness.publish([Draft("a", "refused")])
    guard case .refused(.journalFailed(let why)) = harness.takeResults().first?.outcome else {
      Issue.record("taken")
      return
    }
    #expect(why.contains("sync"))
    #expect(harness.replica.committed == Offset(1))
    #expect(Seen.all(try harness.page(.earliest, ["#"]).pieces).map(\.payload) == ["kept"])
    guard case .failed = harness.replica.status.condition else {
      Issue.record("not failed")
      return
    }
  }

  @Test(
    "With `--durability memory` a publish is confirmed at the end of the turn and can be read before it is on the disk")
  func memory() throws {
    let harness = try Harness {
      $0.cluster.waitsForDisk = false
      $0.recentTailBytes = 100
    }
    harness.publish([Draft("a", "1")])
    #expect(harness.takeResults().isEmpty)
    harness.endTurn()
    #expect(harness.takeResults().count == 1)
    for number in 2..<50 {
      harness.publish([Draft("a", "\(number)")])
      harness.endTurn()
    }
    let ticket = try harness.ask(.after(.zero), ["a"])
    #expect(Seen.all(try #require(harness.takeRead(ticket)).result.get().pieces).count == 49)
    harness.settle()
    #expect(Seen.all(try harness.page(.after(.zero), ["a"]).pieces).count == 49)
  }
}
