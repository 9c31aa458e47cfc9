import Core
import FeatureKit
import ShardAPI
import TestSupport
import Testing

@testable import Shard
@testable import Streams

@Suite("Durable streams") struct DurableStreamTests {
  /// A gate and the state behind it. The last records may not be applied yet.
  private struct Pipeline {
    var gate = PublishGate()
    var state = ShardState(tables: .ofFeatures)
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
            contentType: Bytes(random.below(4) == 0 ? "a/b" : "text/plain"),
            timeToLive: random.below(2) == 0 ? nil : UInt32(random.below(9))))
      case 2: .delete
      case 3: .purge
      case 4: .renew
      case 5: .fork(into: names[random.below(2)])
      default: .append
      }
    var change = StreamChange(action)
    guard action == .append else { return (change, .noMessage) }
    if random.below(2) == 0 {
      change.producer = StreamProducer(
        name: names[random.below(2)], epoch: UInt64(random.below(2)), sequence: UInt64(random.below(4)))
      change.owner = names[random.below(2)]
    }
    if random.below(4) == 0 { change.sequence = Bytes("\(random.below(5))") }
    return (change, random.below(12) == 0 ? .close : [])
  }

  @Test(
    "A decision is the same whether the earlier records are committed, appended, or restored from a snapshot",
    arguments: seedsToRun(1...40 as ClosedRange<UInt64>))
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
        immediate.state = try ShardState(snapshot: immediate.state.snapshot(), tables: .ofFeatures)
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
    func status(_ state: ShardState) -> StreamStatus? {
      topic.withUnsafeBytes {
        state.streams.status(of: $0, state.topic($0).head, start: state.topic($0).start, at: time)
      }
    }
    let properties = StreamProperties(contentType: Bytes("text/plain"))
    #expect(status(pipeline.state) == nil)
    _ = pipeline.offer(log.record("a", flags: .close, change: StreamChange(.create(properties))), time: time)
    try pipeline.commit(.max)
    #expect(status(pipeline.state)?.isClosed == true)
    _ = pipeline.offer(log.record("a", flags: .noMessage, change: StreamChange(.delete)), time: time)
    // The deletion counts before it is committed.
    log.heads = [:]
    #expect(
      pipeline.offer(log.record("a", "new", change: StreamChange(.create(properties))), time: time)
        == .accept(previous: .zero))
    try pipeline.commit(.max)
    let new = try #require(status(pipeline.state))
    #expect((new.isClosed, new.start, new.newest) == (false, Offset(2), Offset(3)))
    #expect(pipeline.state.topics.areClosed([Filter(Topic(trusting: topic))]) == false)
  }

  @Test("A stream without messages is forgotten with the log that created it")
  func forgotten() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    try state.apply(
      log.record(
        "a", flags: .noMessage, change: StreamChange(.create(StreamProperties(contentType: Bytes("text/plain"))))))
    try state.apply(log.record("b"))
    try state.apply(log.command([.forgetTopics(before: Offset(1))]))
    #expect(state.streams.count == 1)
    try state.apply(log.command([.forgetTopics(before: Offset(2))]))
    #expect(state.streams.count == 0)
  }

  @Test("A stream keeps its start for as long as it exists, because the positions of a fork count from there")
  func start() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    try state.apply(log.record("b"))
    try state.apply(
      log.record(
        "a", flags: .noMessage, change: StreamChange(.create(StreamProperties(contentType: Bytes("text/plain"))))))
    try state.apply(log.command([.forgetTopics(before: Offset(2))]))
    state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    #expect(Bytes("a").withUnsafeBytes { state.visibility.start(of: $0) } == Offset(1))
    try state.apply(log.command([.forgetTopics(before: Offset(3))]))
    #expect(state.visibility.starts.isEmpty)
  }

  @Test("Every refusal survives its way as an error of the shard")
  func refusals() {
    let refusals: [StreamRefusal] = [
      .notFound, .deletedWithForks, .alreadyExists(isSame: true), .alreadyExists(isSame: false), .expired, .closed,
      .otherContentType,
      .sequenceTooLow, .alreadyAppended(7), .newerEpoch(8), .epochStartsAtZero, .sequenceGap(expected: .max),
      .tooManyStreams, .tooManyProducers,
      .renewedAlready,
    ]
    #expect(refusals.compactMap { StreamRefusal($0.error) } == refusals)
  }

  @Test("A stream that is still read is forgotten with its messages, so that it never looks like an empty one")
  func forgottenWithMessages() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    try state.apply(
      log.record("a", change: StreamChange(.create(StreamProperties(contentType: Bytes("text/plain"), timeToLive: 60))))
    )
    try state.apply(log.record("a", flags: .noMessage, change: StreamChange(.renew)))
    try state.apply(log.command([.forgetTopics(before: Offset(2))]))
    #expect(state.streams.count == 0)
  }

  @Test(
    "A stream lives for its whole time to live after every read, also if the read is not recorded",
    arguments: [1, 8, 3600, UInt32.max])
  func timeToLive(seconds: UInt32) {
    var stream = DurableStream()
    stream.properties = StreamProperties(contentType: Bytes("text/plain"), timeToLive: seconds)
    let span = Int64(seconds) * 1000
    for read in stride(from: 0, to: span, by: Int(span / 1000))
    where !stream.isRenewalDue(at: WallTime(milliseconds: read)) {
      #expect(!stream.hasExpired(at: WallTime(milliseconds: read + span)))
    }
    #expect(stream.hasExpired(at: WallTime(milliseconds: span + min(span / 16, 10_000))))
  }

  @Test(
    "An owner with too many producers is refused until some have been idle for an hour, and other owners are not affected"
  )
  func producerLimit() throws {
    var log = LogWriter()
    var pipeline = Pipeline()
    try pipeline.state.apply(
      log.record("a", change: StreamChange(.create(StreamProperties(contentType: Bytes("text/plain"))))))
    func append(_ owner: String, _ producer: Int) -> StreamChange {
      var change = StreamChange(.append, producer: StreamProducer(name: Bytes("\(producer)"), epoch: 0, sequence: 0))
      change.owner = Bytes(owner)
      return change
    }
    func refusal(_ owner: String, _ producer: Int) throws -> StreamRefusal? {
      var attempt = log
      if case .changeRefused(let error) = pipeline.offer(
        attempt.record("a", change: append(owner, producer)), time: log.time)
      {
        return try #require(StreamRefusal(error) as StreamRefusal?)
      }
      log = attempt
      try pipeline.commit(.max)
      return nil
    }
    for producer in 0..<StreamLimits.producers / 10 {
      try pipeline.state.apply(log.record("a", change: append("x", producer)))
    }
    pipeline.state = try ShardState(snapshot: pipeline.state.snapshot(), tables: .ofFeatures)
    let refusals = [try refusal("x", -1), try refusal("x", 0), try refusal("y", 0)]
    #expect(refusals == [.tooManyProducers, .alreadyAppended(0), nil])
    log.time.milliseconds += StreamLimits.producerSeconds * 1000
    let later = [try refusal("x", -1), try refusal("y", 0)]
    #expect(later == [nil, .alreadyAppended(0)])
    #expect(pipeline.state.streams.rows[at: 0].producers.count == 2)
  }

  @Test("An owner with too many streams can create another one after deleting one, and other owners are not affected")
  func streamLimit() {
    var table = StreamTable()
    var stream = DurableStream()
    stream.properties = StreamProperties(contentType: Bytes("text/plain"))
    stream.owner = Bytes("x")
    for number in 0..<StreamLimits.streams / 10 {
      _ = table.restore(StoredStream(topic: Bytes("\(number)"), stream: stream))
    }
    #expect(!table.hasRoom(for: Bytes("x")) && table.hasRoom(for: Bytes("y")))
    var log = LogWriter()
    let deletion = log.record("0", flags: .noMessage, change: StreamChange(.delete))
    deletion.withUnsafeBytes { table.apply(RecordView(trusting: $0.baseAddress!), newest: .zero) }
    #expect(table.hasRoom(for: Bytes("x")))
  }

  @Test(
    "The parts of a request count only with its last record, also if a snapshot is taken between them",
    arguments: [true, false])
  func parts(isCompleted: Bool) throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let parts = [0, 1].map { log.record("a", change: StreamChange(.part, index: $0, isLast: false)) }
    for part in parts { try state.apply(part) }
    state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    #expect(state.newest("a") == 0 && state.visibility.endsWithinRequest && state.visibility.isIncomplete(Offset(2)))
    let creation = StreamChange(.create(StreamProperties(contentType: Bytes("text/plain"))), index: isCompleted ? 2 : 0)
    try state.apply(log.record("a", change: creation))
    state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    #expect(state.newest("a") == 3 && !state.visibility.endsWithinRequest)
    #expect(state.messages == (isCompleted ? 3 : 1))
    #expect(state.visibility.isIncomplete(Offset(2)) == !isCompleted)
    let isNeeded = parts[0].withUnsafeBytes { state.needsOnDisk(RecordView(trusting: $0.baseAddress!)) }
    #expect(isNeeded == isCompleted)
  }

  @Test("Offsets sort like texts, and only complete ones are accepted")
  func positions() {
    let positions = [(0, 0), (0, 9), (0, 10), (1, 0), (1, 4_000_000_000), (12, 3)].map {
      StreamPosition(part: $0, offset: Offset($1))
    }
    #expect(positions.map(\.description) == positions.map(\.description).sorted())
    for position in positions { #expect(StreamPosition(position.description) == position) }
    for text in [
      "", "0_0", "0000000000000000-0000000000000000", "000000000000000x_0000000000000000",
      "0000000000000000_00000000000000000",
    ] {
      #expect(StreamPosition(text) == nil)
    }
  }
}
