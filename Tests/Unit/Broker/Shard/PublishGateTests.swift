import Core
import ShardAPI
import Testing

@testable import Shard

@Suite struct PublishGateTests {
  private func admit(
    _ gate: inout PublishGate, _ state: ShardState, _ record: Bytes, at offset: UInt64, head: UInt64? = nil,
    time: WallTime
  ) -> PublishGate.Decision {
    var state = state
    return record.withUnsafeBytes {
      gate.admit(
        RecordView(trusting: $0.baseAddress!), expectedHead: head.map { Offset($0) }, at: Offset(offset), time: time,
        over: &state)
    }
  }

  @Test("Records that are appended but not committed count for previous offsets, keys and conditions")
  func speculative() throws {
    var drafts = LogWriter()
    let time = drafts.time
    let plain = drafts.record("a")
    let keyed = drafts.record("a", key: "k")
    var gate = PublishGate()
    let state = ShardState(tables: .ofFeatures)
    #expect(admit(&gate, state, plain, at: 1, time: time) == .accept(previous: .zero))
    #expect(admit(&gate, state, keyed, at: 2, time: time) == .accept(previous: Offset(1)))
    #expect(admit(&gate, state, keyed, at: 3, time: time) == .duplicate(.init(offset: Offset(2), time: time)))
    #expect(admit(&gate, state, plain, at: 3, head: 1, time: time) == .headMoved(Offset(2)))
    #expect(admit(&gate, state, plain, at: 3, head: 2, time: time) == .accept(previous: Offset(2)))
    // A publisher that repeats a successful conditional publish learns that it succeeded.
    #expect(admit(&gate, state, keyed, at: 4, head: 1, time: time) == .duplicate(.init(offset: Offset(2), time: time)))
    gate.reset()
    #expect(admit(&gate, state, plain, at: 1, head: 0, time: time) == .accept(previous: .zero))
  }

  @Test("Nothing follows the record that closes a topic, whether it is appended, committed or restored from a snapshot")
  func closed() throws {
    var log = LogWriter()
    let time = log.time
    let closing = log.record("a", key: "k", flags: [.close])
    let other = log.record("b")
    // This record is never appended.
    var drafts = LogWriter()
    let late = drafts.record("a")
    var gate = PublishGate()
    var state = ShardState(tables: .ofFeatures)
    #expect(admit(&gate, state, closing, at: 1, time: time) == .accept(previous: .zero))
    #expect(admit(&gate, state, other, at: 2, time: time) == .accept(previous: .zero))
    #expect(admit(&gate, state, late, at: 3, head: 7, time: time) == .closed(Offset(1)))
    gate.discardApplied(upTo: .zero)
    #expect(admit(&gate, state, late, at: 3, time: time) == .closed(Offset(1)))
    try state.apply(closing)
    try state.apply(other)
    gate.discardApplied(upTo: Offset(2))
    gate.discardApplied(upTo: Offset(2))
    let restored = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    for state in [state, restored] {
      var gate = gate
      #expect(admit(&gate, state, late, at: 3, time: time) == .closed(Offset(1)))
      // The publisher that has closed the topic learns that it succeeded.
      #expect(admit(&gate, state, closing, at: 3, time: time) == .duplicate(.init(offset: Offset(1), time: time)))
      #expect(admit(&gate, state, other, at: 3, time: time) == .accept(previous: Offset(2)))
      #expect(
        [["a"], ["a", "b"], ["#"]].map { state.topics.areClosed($0.map { try! Filter($0) }) } == [true, false, false])
    }
    // When retention has deleted its messages, the name can be used again.
    try state.apply(log.record("c"))
    try state.apply(log.command([.forgetTopics(before: Offset(3))]))
    #expect(admit(&gate, state, late, at: 5, time: time) == .accept(previous: .zero))
    #expect(state.topics.areClosed([try Filter("a")]) == false)
  }

  @Test("The newest offset of a topic without messages is 0, and a refused publish has no effect")
  func emptyTopic() throws {
    var drafts = LogWriter()
    let time = drafts.time
    let record = drafts.record("new")
    var gate = PublishGate()
    let state = ShardState(tables: .ofFeatures)
    #expect(admit(&gate, state, record, at: 1, head: 5, time: time) == .headMoved(.zero))
    #expect(admit(&gate, state, record, at: 1, head: 0, time: time) == .accept(previous: .zero))
  }

  @Test("Decisions do not depend on the delay between append and commit", arguments: [11, 12, 13, 14] as [UInt64])
  func lag(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var gate = PublishGate()
    var state = ShardState(tables: .ofFeatures)
    var log = LogWriter()
    var heads: [String: UInt64] = [:]
    var uses: [String: UInt64] = [:]
    var committed = 0
    for _ in 0..<3000 {
      if random.below(3) == 0 {
        let upTo = committed + random.below(log.entries.count - committed + 1)
        for entry in log.entries[committed..<upTo] { try state.apply(entry) }
        committed = upTo
        gate.discardApplied(upTo: Offset(UInt64(committed)))
      }
      let topic = "t\(random.below(20))"
      let key = random.below(3) == 0 ? "k\(random.below(30))" : ""
      let expected: UInt64? =
        random.below(4) == 0 ? [heads[topic] ?? 0, UInt64(random.below(100))][random.below(2)] : nil
      var scratch = log
      let draft = scratch.record(topic, key: key)
      let decision = admit(&gate, state, draft, at: log.nextOffset.value, head: expected, time: log.time)
      if !key.isEmpty, let first = uses[topic + " " + key] {
        #expect(decision == .duplicate(.init(offset: Offset(first), time: log.time)), "seed \(seed)")
      } else if let expected, expected != heads[topic] ?? 0 {
        #expect(decision == .headMoved(Offset(heads[topic] ?? 0)), "seed \(seed)")
      } else {
        #expect(decision == .accept(previous: Offset(heads[topic] ?? 0)), "seed \(seed)")
        heads[topic] = log.nextOffset.value
        if !key.isEmpty { uses[topic + " " + key] = log.nextOffset.value }
        log = scratch
      }
    }
  }
}
