import Core
import Journal
import Shard
import ShardAPI
import Testing

@testable import Replica

@Suite struct RetentionTests {
  /// A log from which retention has deleted the start. "rare" was published once, at the very beginning.
  private func trimmed() throws -> Harness {
    let harness = try Harness {
      $0.recentTailBytes = 0
      $0.readChunkBytes = 2000
      $0.cluster.retention = .init(age: .seconds(60), bytes: 1 << 30)
      $0.snapshotEveryEntries = 50
    }
    harness.publish([Draft("rare", "1"), Draft("kept", "2", flags: .retain)])
    for number in 0..<200 {
      harness.publish([Draft("busy", "\(number)" + String(repeating: ".", count: 100))])
      harness.settle()
      harness.tick(after: 1000)
      harness.settle()
    }
    harness.replies = []
    return harness
  }

  /// The log starts with messages only, at least up to this offset.
  private static let messagesUpToSeven = 7

  @Test("After retention has deleted messages, a subscriber receives a gap notice and the remaining messages")
  func gap() throws {
    let harness = try trimmed()
    let first = harness.replica.state.oldestNeeded
    #expect(harness.replica.first > Offset(50))
    #expect(harness.facts.contains { if case .trimmed = $0 { true } else { false } })
    let page = try harness.page(.after(Offset(7)), ["#"])
    let skipped = try #require(page.gap?.skipped)
    #expect(
      page.gap
        == ReadGap(reason: .expired, from: Offset(7), to: harness.replica.state.expiry.expiredUpTo, skipped: skipped))
    // The skipped messages are all published ones, without those up to the cursor and those that remain.
    #expect(Int(skipped) == 202 - Self.messagesUpToSeven - Seen.all(page.pieces).count)
    #expect(try harness.page(.after(Offset(7)), ["busy"]).gap?.skipped == nil)
    #expect(Seen.all(page.pieces).first?.offset == first.value)
    let earliest = try harness.page(.earliest, ["#"])
    #expect(earliest.gap == nil)
    #expect(Seen.all(earliest.pieces) == Seen.all(page.pieces))
    #expect(try harness.history("busy", limit: 1000).count == Seen.all(earliest.pieces).count)
    #expect(try harness.history("busy", before: first.value).isEmpty)
    #expect(throws: ShardError.positionGone) {
      try harness.history("busy", before: harness.replica.state.expiry.expiredUpTo.value)
    }
  }

  @Test("A continuous backup gets all entries that the log still has, also commands and expired messages")
  func entriesForBackup() throws {
    let harness = try trimmed()
    var found: [(offset: Offset, kind: EntryKind?)] = []
    while found.last?.offset != harness.replica.committed {
      let page = try harness.page(.entries(after: found.last?.offset ?? .zero), ["#"], maximumBytes: 1000)
      let entries = Bytes(joining: page.pieces).withUnsafeBytes {
        RecordSequence(trusting: RecordView(trusting: $0.baseAddress!).payload).map { ($0.offset, $0.kind) }
      }
      try #require(page.upTo == entries.last?.0 && page.committed == harness.replica.committed)
      found += entries
    }
    #expect(found.map(\.offset.value) == Array(harness.replica.first.value...harness.replica.committed.value))
    #expect(found.contains { $0.kind == .command })
  }

  @Test("A subscriber that has missed nothing receives no gap notice")
  func noGap() throws {
    let harness = try trimmed()
    // The topic was read to its end and has no newer messages.
    let kept = try harness.page(.after(Offset(2)), ["kept"])
    #expect(kept.gap == nil && kept.upTo == kept.committed && kept.pieces.isEmpty)
    // The message was never read, and is deleted.
    #expect(try harness.page(.after(Offset(1)), ["kept"]).gap?.reason == .expired)
    // The topic was removed from the state. A subscriber that had not reached its message may have missed it.
    #expect(Bytes("rare").withUnsafeBytes { harness.replica.state.topics.head($0) } == nil)
    #expect(try harness.page(.after(.zero), ["rare"]).gap?.reason == .expired)
    // The oldest remaining message directly follows the one that was read.
    let first = harness.replica.state.oldestNeeded
    let seen = try #require(harness.history("busy", limit: 1000).last).withUnsafeBytes {
      RecordView(trusting: $0.baseAddress!).previous
    }
    #expect(seen < first)
    #expect(try harness.page(.after(seen), ["busy"]).gap == nil)
    #expect(try harness.page(.after(Offset(seen.value - 1)), ["busy"]).gap != nil)
  }

  @Test("An expired current value leaves the state, and the others stay")
  func expiredValue() throws {
    let harness = try Harness()
    harness.publish([
      Draft("short", "1", flags: .retain, timeToLive: 2000), Draft("long", "2", flags: .retain, timeToLive: 60_000),
    ])
    for _ in 0..<10 {
      harness.settle()
      harness.tick(after: 1000)
    }
    #expect(harness.replica.status.retainedValues == 1)
    #expect(Seen.all(try harness.page(.current, ["#"]).pieces).map(\.payload) == ["2"])
  }

  @Test("A current value remains after its message was deleted, and after a restart")
  func current() throws {
    let harness = try trimmed()
    #expect(Seen.all(try harness.page(.current, ["+"]).pieces).map(\.payload) == ["2"])
    let before = harness.replica.state.snapshot()
    try harness.reopen()
    #expect(harness.replica.state.snapshot() == before)
    #expect(harness.replica.first > Offset(50))
    #expect(Seen.all(try harness.page(.current, ["kept"]).pieces).map(\.payload) == ["2"])
  }

  @Test("The last messages of an idle shard expire too")
  func idle() throws {
    let harness = try trimmed()
    let last = harness.replica.committed
    for _ in 0..<500 {
      harness.tick(after: 5000)
      harness.settle()
    }
    #expect(harness.replica.first > last)
    // Only a few empty entries were written, not one per tick.
    #expect(harness.replica.committed < last.advanced(by: 60))
    #expect(try harness.page(.earliest, ["#"]).pieces.isEmpty)
    #expect(Seen.all(try harness.page(.current, ["kept"]).pieces).map(\.payload) == ["2"])
  }

  @Test("If retention deletes messages during a read, the read continues after them with a gap notice")
  func overtaken() throws {
    let harness = try trimmed()
    harness.endTurn()
    let first = harness.replica.state.oldestNeeded
    let ticket = try harness.ask(.after(Offset(first.value - 1)), ["#"])
    #expect(!harness.reads.isEmpty)
    for number in 0..<60 {
      harness.publish([Draft("busy", "later \(number)" + String(repeating: ".", count: 100))])
      harness.endTurn()
      while !harness.batches.isEmpty { harness.write() }
      harness.tick(after: 1000)
      while !harness.batches.isEmpty { harness.write() }
    }
    #expect(harness.replica.state.oldestNeeded > first)
    harness.settle()
    let page = try #require(harness.takeRead(ticket)).result.get()
    #expect(page.gap?.from == Offset(first.value - 1))
    #expect(page.gap?.reason == .expired)
  }
}
