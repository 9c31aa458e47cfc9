import Core
import Journal
import Shard
import ShardAPI
import TestSupport
import Testing

@testable import Replica

@Suite struct CrashTests {
  @Test(
    "After any crash, every acknowledged message is stored once, and retries with the same key create no duplicates",
    arguments: seedsToRun(200...239 as ClosedRange<UInt64>))
  func crashes(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    let harness = try Harness {
      $0.recentTailBytes = 500
      $0.snapshotEveryEntries = 20
      $0.largestStateInTurn = 0
    }
    var acknowledged: [String: UInt64] = [:]
    var waiting: [Ticket: String] = [:]
    var number = 0
    for _ in 0..<6 {
      // Publishers without a reply try again with the same key.
      let unanswered = waiting.values.sorted()
      waiting = [:]
      for key in unanswered { waiting[harness.publish([Draft("t/\(key.count % 3)", key, key: key)])[0]] = key }
      for _ in 0..<60 {
        switch random.below(6) {
        case 0, 1:
          let keys = (0...random.below(3)).map { _ -> String in
            number += 1
            return "key-\(number)"
          }
          let tickets = harness.publish(keys.map { Draft("t/\($0.count % 3)", $0, key: $0) })
          for (ticket, key) in zip(tickets, keys) { waiting[ticket] = key }
        case 2: harness.endTurn()
        case 3, 4: if !harness.batches.isEmpty { harness.write() }
        default: harness.tick(after: 40)
        }
        for result in harness.takeResults() {
          guard let key = waiting.removeValue(forKey: result.ticket) else {
            Issue.record("answered twice, seed \(seed)")
            continue
          }
          switch result.outcome {
          case .accepted(let offset, _), .duplicate(let offset, _):
            #expect(acknowledged[key] == nil || acknowledged[key] == offset.value, "seed \(seed)")
            acknowledged[key] = offset.value
          case .refused(let refusal): Issue.record("\(refusal), seed \(seed)")
          }
        }
      }
      try harness.restart(losing: &random)
      if let fact = harness.facts.first, case .opened(.corrupt(let damage), _, _) = fact {
        Issue.record("\(damage), seed \(seed)")
      }
      let seen = try whole(harness)
      for (key, offset) in acknowledged { #expect(seen[Int(offset) - 1].payload == key, "seed \(seed)") }
      #expect(Set(seen.map(\.payload)).count == seen.count, "seed \(seed)")
      harness.replies = []
    }
    #expect(acknowledged.count > 30)
  }

  private func whole(_ harness: Harness) throws -> [Seen] {
    var seen: [Seen] = []
    var at = Offset.zero
    while at < harness.replica.committed {
      let page = try harness.page(.after(at), ["#"])
      #expect(page.gap == nil)
      seen += Seen.all(page.pieces)
      at = page.upTo
    }
    return seen
  }

  @Test("Opening a snapshot and the log after it has the same result as applying the whole log")
  func snapshotAndTail() throws {
    let harness = try Harness {
      $0.snapshotEveryEntries = 40
      $0.largestStateInTurn = 0
    }
    for number in 0..<200 {
      harness.publish([
        Draft(
          "t/\(number % 9)", "\(number)", key: number % 4 == 0 ? "k\(number)" : "",
          flags: number % 7 == 0 ? .retain : [])
      ])
      harness.settle()
      if number % 3 == 0 { harness.tick() }
      harness.settle()
    }
    #expect(harness.facts.contains { if case .snapshotWritten = $0 { true } else { false } })
    let state = harness.replica.state.snapshot()
    try harness.reopen()
    #expect(harness.replica.state.snapshot() == state)
    for name in harness.disk.files.keys { if case .snapshot = name { harness.disk.files[name] = nil } }
    try harness.reopen()
    #expect(harness.replica.state.snapshot() == state)
    #expect(harness.replica.committed == Offset(200))
  }

  @Test("After an orderly shutdown there is nothing to replay, and a crash loses nothing")
  func closing() throws {
    let harness = try Harness()
    for number in 0..<10 { harness.publish([Draft("a", "\(number)")]) }
    harness.close()
    #expect(harness.facts.last == .closed)
    #expect(harness.takeResults().count == 10)
    #expect(harness.facts.contains(.snapshotWritten(Offset(10))))
    harness.publish([Draft("a")])
    #expect(harness.takeResults().first?.outcome == .refused(.notLeader(nil)))
    var random = SeededGenerator(seed: 1)
    try harness.restart(losing: &random)
    #expect(harness.facts == [.opened(.clean, first: Offset(1), committed: Offset(10)), .becameLeader(term: 2)])
  }

  @Test("A start that does without a damaged snapshot reports it")
  func damagedSnapshot() throws {
    let harness = try Harness()
    for number in 0..<10 { harness.publish([Draft("a", "\(number)")]) }
    harness.close()
    let file = JournalFileName.snapshot(Offset(10))
    harness.disk.files[file]!.content[60] ^= 1
    try harness.reopen()
    #expect(harness.facts.contains(.snapshotDamaged("the checksum of \(file) is wrong")))
    #expect(harness.replica.committed == Offset(10))
  }

  @Test("The last snapshot also contains entries that were only replayed")
  func closingAfterReplay() throws {
    let harness = try Harness()
    for number in 0..<10 { harness.publish([Draft("a", "\(number)")]) }
    harness.settle()
    try harness.reopen()
    harness.close()
    #expect(harness.facts.contains(.snapshotWritten(Offset(10))))
  }

  @Test("A snapshot waits for its turn, is encoded in the background, and contains the state from its beginning")
  func snapshotInBackground() throws {
    let harness = try Harness {
      $0.snapshotEveryEntries = 100
      $0.largestStateInTurn = 100
    }
    harness.publish((0..<100).map { Draft("topic/\($0)") })
    harness.settle()
    harness.isBusy = true
    var isEncoding: Bool { harness.replica.isEncodingSnapshot }
    harness.replica.allow(MaintenanceAllowance(mayBeginSnapshot: false))
    harness.tick()
    #expect(!isEncoding)
    harness.replica.allow(MaintenanceAllowance())
    harness.tick()
    #expect(isEncoding)
    harness.publish([Draft("later")])
    harness.settle()
    harness.tick()
    #expect(isEncoding)
    harness.runBackgroundWork()
    #expect(!isEncoding)
    harness.tick()
    harness.settle()
    #expect(harness.facts.contains(.snapshotWritten(Offset(100))))
    try harness.reopen()
    #expect(harness.replica.state.topics.count == 101)
  }

  @Test("A damaged log is opened up to the damage, can be read there, and is never written")
  func corrupt() throws {
    let harness = try Harness()
    for number in 0..<20 {
      harness.publish([Draft("a", "\(number)")])
      harness.settle()
    }
    let name = JournalFileName.segment(Offset(1))
    harness.disk.files[name]!.content[700] ^= 4
    try harness.reopen()
    guard case .failed(let why) = harness.replica.status.condition else {
      Issue.record("served")
      return
    }
    #expect(why.contains("damaged"))
    #expect(harness.facts.contains(.damaged(why)))
    #expect(harness.replica.committed < Offset(20))
    let page = try harness.page(.earliest, ["#"])
    #expect(Seen.all(page.pieces).count == Int(harness.replica.committed.value))
    harness.publish([Draft("a")])
    guard case .refused(.journalFailed) = harness.takeResults().first?.outcome else {
      Issue.record("taken")
      return
    }
  }
}
