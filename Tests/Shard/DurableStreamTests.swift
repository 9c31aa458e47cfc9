import Core
import Feeds
import Testing

@testable import Shard

@Suite("Durable streams") struct DurableStreamTests {
  /// A gate and the state behind it. The last records may not be applied yet.
  private struct Pipeline {
    var gate = PublishGate()
    var state = ShardState()
    var waiting: [Bytes] = []

    /// Decides about a record, and appends it if it is accepted.
    mutating func offer(_ record: Bytes, time: WallTime) -> PublishGate.Decision {
      let decision = record.withUnsafeBytes {
        let record = RecordView(trusting: $0.baseAddress!)
        return gate.admit(record, expectedHead: nil, at: record.offset, time: time, over: &state)
      }
      if case .accept = decision { waiting.append(record) }
      return decision
    }

    mutating func commit(_ count: Int) throws {
      for record in waiting.prefix(count) { try state.apply(record) }
      waiting.removeFirst(min(count, waiting.count))
      gate.discardApplied(upTo: state.applied)
    }
  }

  private static func change(_ random: inout SeededGenerator) -> (StreamChange, RecordFlags) {
    let names = [Bytes("p"), Bytes("q")]
    let action: StreamChange.Action =
      switch random.below(14) {
      case 0, 1:
        .create(
          StreamProperties(
            contentType: Bytes(random.below(4) == 0 ? "a/b" : "text/plain"), timeToLive: random.below(2) == 0 ? nil : UInt32(random.below(9))))
      case 2: .delete
      case 3: .purge
      case 4: .renew
      case 5: .fork(into: names[random.below(2)])
      case 6: .release(fork: names[random.below(2)])
      default: .append
      }
    var change = StreamChange(action)
    guard action == .append else { return (change, .noMessage) }
    if random.below(2) == 0 {
      change.producer = StreamProducer(name: names[random.below(2)], epoch: UInt64(random.below(2)), sequence: UInt64(random.below(4)))
      change.index = UInt16(random.below(2))
      change.isLast = random.below(2) == 0
    }
    if random.below(4) == 0 { change.sequence = Bytes("\(random.below(5))") }
    return (change, random.below(12) == 0 ? .close : [])
  }

  @Test(
    "A decision is the same whether the earlier records are committed, appended, or restored from a snapshot",
    arguments: 1...40 as ClosedRange<UInt64>)
  func decisions(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var log = LogWriter()
    var late = Pipeline()
    var immediate = Pipeline()
    var accepted = 0
    for step in 0..<400 {
      if random.below(5) == 0 { log.time.milliseconds += Int64(random.below(4000)) }
      let topic = ["a", "b"][random.below(2)]
      let (change, flags) = Self.change(&random)
      // A record that is not accepted is not in the log.
      var attempt = log
      let record = random.below(8) == 0 ? attempt.record(topic) : attempt.record(topic, flags: flags, change: change)
      let decision = late.offer(record, time: log.time)
      #expect(immediate.offer(record, time: log.time) == decision, "step \(step): \(change)")
      try immediate.commit(.max)
      if case .accept = decision {
        accepted += 1
        log = attempt
      }
      if random.below(3) == 0 { try late.commit(random.below(late.waiting.count + 1)) }
      if random.below(40) == 0 {
        immediate.state = try ShardState(snapshot: immediate.state.snapshot())
        immediate.gate = PublishGate()
      }
    }
    #expect(accepted > 60)
    try late.commit(.max)
    #expect(late.state.snapshot().array == immediate.state.snapshot().array)
  }

  @Test("Deleted messages no longer belong to the topic, and the name can be used again")
  func deletion() throws {
    var log = LogWriter()
    var pipeline = Pipeline()
    let time = log.time
    let topic = Bytes("a")
    func status(_ state: ShardState) -> StreamStatus? { topic.withUnsafeBytes { state.stream($0, at: time) } }
    let properties = StreamProperties(contentType: Bytes("text/plain"))
    #expect(status(pipeline.state) == nil)
    _ = pipeline.offer(log.record("a", flags: .close, change: StreamChange(.create(properties))), time: time)
    try pipeline.commit(.max)
    #expect(status(pipeline.state)?.isClosed == true)
    _ = pipeline.offer(log.record("a", flags: .noMessage, change: StreamChange(.delete)), time: time)
    // The deletion counts before it is committed.
    log.heads = [:]
    #expect(pipeline.offer(log.record("a", "new", change: StreamChange(.create(properties))), time: time) == .accept(previous: .zero))
    try pipeline.commit(.max)
    let new = try #require(status(pipeline.state))
    #expect((new.isClosed, new.start, new.newest) == (false, Offset(2), Offset(3)))
    #expect(pipeline.state.topics.areClosed([Filter(Topic(trusting: topic))]) == false)
  }

  @Test("A stream without messages is forgotten with the log that created it")
  func forgotten() throws {
    var log = LogWriter()
    var state = ShardState()
    try state.apply(log.record("a", flags: .noMessage, change: StreamChange(.create(StreamProperties(contentType: Bytes("text/plain"))))))
    try state.apply(log.record("b"))
    try state.apply(log.command([.forgetTopics(before: Offset(1))]))
    #expect(state.streams.count == 1)
    try state.apply(log.command([.forgetTopics(before: Offset(2))]))
    #expect(state.streams.count == 0)
  }

  @Test("Offsets sort like texts, and only complete ones are accepted")
  func positions() {
    let positions = [(0, 0), (0, 9), (0, 10), (1, 0), (1, 4_000_000_000), (12, 3)].map { StreamPosition(part: $0, offset: Offset($1)) }
    #expect(positions.map(\.description) == positions.map(\.description).sorted())
    for position in positions { #expect(StreamPosition(position.description) == position) }
    for text in ["", "0_0", "0000000000000000-0000000000000000", "000000000000000x_0000000000000000", "0000000000000000_00000000000000000"] {
      #expect(StreamPosition(text) == nil)
    }
  }
}
