import Consumers
import Core
import FeatureKit
import ShardAPI
import Testing

@testable import Shard

@Suite struct SnapshotTests {
  private func someState() throws -> (ShardState, LogWriter) {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for number in 0..<30 {
      try state.apply(
        log.record(
          "room/\(number % 7)", "value \(number)", key: number % 3 == 0 ? "k\(number)" : "",
          flags: number % 5 == 0 ? .retain : []))
    }
    let cursor = Cursor(
      cluster: ClusterID(9),
      positions: [Position(ShardID(1 as UInt16), Offset(4)), Position(ShardID(5 as UInt16), Offset(9))])
    try state.apply(
      log.command([.openConsumer(name: "näme", filters: [try Filter("a/#"), try Filter("b")], cursor: cursor)]))
    return (state, log)
  }

  @Test("A snapshot can be decoded in pieces of any size, and the restored state continues like the original")
  func roundTrip() throws {
    var (state, log) = try someState()
    let snapshot = state.snapshot()
    for size in [1, 2, 7, 64, 1000, snapshot.count] {
      var decoder = SnapshotDecoder(tables: .ofFeatures)
      var at = 0
      while at < snapshot.count {
        let piece = snapshot.slice(at..<min(snapshot.count, at + size)).array
        var failure: ShardStateError?
        piece.withUnsafeBytes { do throws(ShardStateError) { try decoder.feed($0) } catch { failure = error } }
        if let failure { throw failure }
        at += size
      }
      var restored = try decoder.finish()
      #expect(restored.snapshot() == snapshot)
      #expect(restored.applied == state.applied)
      #expect(restored.consumers.all == state.consumers.all)
      var copy = log
      try restored.apply(copy.record("room/1", "later", key: "k3"))
      #expect(restored.newest("room/1") == 32)
    }
    try state.apply(log.record("room/1", "later", key: "k3"))
  }

  @Test("A snapshot that is encoded in slices contains the state at its start, even if the original changes meanwhile")
  func slices() throws {
    var (state, log) = try someState()
    let expected = state.snapshot()
    var encoder = SnapshotEncoder(state)
    var buffer = ByteBuffer()
    var slices = 1
    while !encoder.encode(into: &buffer, limit: buffer.count + 100) {
      slices += 1
      try state.apply(log.record("room/\(slices % 7)", flags: .retain))
    }
    #expect(slices > 5)
    #expect(buffer.freeze() == expected)
  }

  @Test("A truncated snapshot is refused")
  func cut() throws {
    let snapshot = try someState().0.snapshot()
    for length in 0..<snapshot.count {
      #expect(throws: ShardStateError.self) {
        _ = try ShardState(snapshot: snapshot.slice(0..<length), tables: .ofFeatures)
      }
    }
  }

  @Test("A snapshot with a flipped bit is refused or decoded, and never crashes the process")
  func flipped() throws {
    let snapshot = try someState().0.snapshot().array
    for index in snapshot.indices {
      var wrong = snapshot
      wrong[index] ^= 1 << UInt8(index % 8)
      _ = try? ShardState(snapshot: Bytes(wrong), tables: .ofFeatures)
    }
    var newer = snapshot
    newer[SnapshotFormat.itemHeaderSize] = 9
    #expect(throws: ShardStateError.unknownSnapshotVersion(9)) {
      _ = try ShardState(snapshot: Bytes(newer), tables: .ofFeatures)
    }
    #expect(throws: ShardStateError.self) {
      _ = try ShardState(snapshot: Bytes(snapshot + snapshot), tables: .ofFeatures)
    }
  }
}

@Suite struct CountingTests {
  @Test("Messages between two offsets can be counted if the filters match every topic, also after a snapshot")
  func counting() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let cursor = Cursor(cluster: ClusterID(9))
    for number in 1...30 {
      if number % 10 == 0 {
        try state.apply(log.command([.openConsumer(name: "c\(number)", filters: [try Filter("#")], cursor: cursor)]))
      } else {
        try state.apply(log.record("room/\(number % 3)", "\(number)"))
      }
    }
    for state in [state, try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)] {
      for from in 0..<30 {
        for to in from...30 {
          let expected = from == to ? 0 : (from + 1...to).count { $0 % 10 != 0 }
          #expect(
            state.messages(matching: [try Filter("#")], after: Offset(UInt64(from)), upTo: Offset(UInt64(to)))
              == UInt64(expected))
        }
      }
      #expect(state.messages(matching: [try Filter("room/+")], after: Offset(3), upTo: Offset(12)) == 8)
      #expect(state.messages(matching: [try Filter("room/1")], after: Offset(3), upTo: Offset(12)) == nil)
    }
  }

  @Test("Beyond the limit the oldest entries are removed, and counts that need them become unknown instead of wrong")
  func bound() {
    var plain = NonMessageEntries()
    for number in 1...UInt64(NonMessageEntries.keptRuns * 3) { plain.append(Offset(number * 2)) }
    #expect(plain.runs.count < NonMessageEntries.keptRuns * 2)
    #expect(plain.count(after: .zero, upTo: Offset(10)) == nil)
    #expect(plain.count(after: plain.knownAfter, upTo: Offset(plain.knownAfter.value + 4)) == 2)
  }
}
