import Core
import Routing
import ShardAPI

/// A router for one shard. The test acts as the edge and as the brokers.
struct RouterFixture: ~Copyable {
  var router: ShardRouter
  var output = RouterOutput()
  var now = Instant.zero
  private var keys = EdgeKey(edge: 1)
  private var sends: [RoutedSend] = []
  private var replies: [ShardReply] = []
  private let shard = ShardID(0)

  init(leader: NodeID? = nil, _ brokers: [NodeID] = [], settings: RouterSettings = RouterSettings(), seed: UInt64 = 1) {
    router = ShardRouter(of: EdgeIdentity(1), at: EdgeLoopID(0), map: ShardMap(1), settings: settings, seed: seed)
    for broker in brokers { router.brokerConnected(broker) }
    if let leader { router.setLeader(leader, of: shard, at: now, into: &output) }
  }

  mutating func publish(_ number: Int, key: String? = nil, wantsAnswer: Bool = true) {
    let batch = PublishBatch()
    let topic = Bytes("t")
    let payload = Bytes("\(number)")
    let encode = { (key: UnsafeRawBufferPointer) in
      RecordDraft().encode(topic: topic.bytes, key: key.bytes, payload: payload.bytes, into: &batch.records)
    }
    if let key { Bytes(key).withUnsafeBytes(encode) } else { keys.withNext(encode) }
    let ticket = Ticket(wantsAnswer ? UInt64(number) : 0)
    batch.entries.append(PublishEntry(ticket: ticket, length: batch.records.count, wantsAnswer: wantsAnswer))
    submit(.publish(batch, from: EdgeLoopID(0)))
  }

  mutating func publishUnstored(_ number: Int, bytes: Int = 1) {
    let batch = PublishBatch()
    RecordDraft().encode(topic: "t", payload: [UInt8](repeating: 0, count: bytes), into: &batch.records)
    batch.entries = [PublishEntry(ticket: Ticket(UInt64(number)), length: batch.records.count)]
    batch.isUnstored = true
    submit(.publish(batch, from: EdgeLoopID(0)))
  }

  /// What was sent for unstored messages since the last call: the broker's number, and `?` for a question.
  mutating func flushUnstored() -> [String] {
    flush()
    return removeSends().compactMap {
      if case .unstored(let records) = $0.request.operation {
        "\($0.to.value)\(records.isEmpty ? "?" : "")"
      } else {
        nil
      }
    }
  }

  mutating func submit(_ request: ShardRequest) {
    router.submit(shard, request, at: now, into: &output)
    collect()
  }

  mutating func flush() {
    router.flush(at: now, into: &output)
    collect()
  }

  mutating func advance(_ span: TimeSpan) {
    now = now + span
    router.tick(at: now, into: &output)
    collect()
  }

  mutating func receive(_ broker: NodeID, _ reply: ShardReply) {
    router.receive(reply, from: broker, at: now, into: &output)
    collect()
  }

  mutating func answer(_ broker: NodeID, _ number: Int, _ outcome: PublishResult.Outcome) {
    receive(
      broker, .published(shard, [PublishResult(ticket: Ticket(UInt64(UInt(bitPattern: number))), outcome: outcome)]))
  }

  private mutating func collect() {
    sends += output.sends
    replies += output.replies
    output.removeAll()
  }

  mutating func removeSends() -> [RoutedSend] {
    collect()
    defer { sends = [] }
    return sends
  }

  mutating func takeReplies() -> [ShardReply] {
    collect()
    defer { replies = [] }
    return replies
  }

  mutating func sent(to broker: NodeID) -> [[Int]] {
    collect()
    return sends.filter { $0.to == broker }.compactMap {
      guard case .publish(let batch) = $0.request.operation else { return nil }
      return batch.entries.map { Int(bitPattern: UInt($0.ticket.value)) }
    }
  }

  mutating func changes(to broker: NodeID) -> [Int] {
    collect()
    return sends.filter { $0.to == broker }.compactMap {
      guard case .interest = $0.request.operation else { return nil }
      return Int($0.request.ticket.value)
    }
  }

  func outcomes(of number: Int) -> [PublishResult.Outcome] {
    replies.flatMap { reply -> [PublishResult] in if case .published(_, let results) = reply { results } else { [] } }
      .filter { $0.ticket.value == UInt64(UInt(bitPattern: number)) }.map(\.outcome)
  }

  var endings: Int { replies.count { if case .feedEnded = $0 { true } else { false } } }
  var pushes: [Int] { replies.compactMap { if case .push(let push) = $0 { Int(push.upTo.value) } else { nil } } }
  var readAnswers: [Int] {
    replies.compactMap { if case .read(let answer) = $0 { Int(answer.ticket.value) } else { nil } }
  }
}

/// Three brokers with one common log, of which one leads. Links fail, leaders change, and replies are lost.
struct RandomRouterTest: ~Copyable {
  private struct SentBatch {
    var broker: Int
    var link: Int
    var batch: PublishBatch
  }

  private var fixture: RouterFixture
  private var random: SeededGenerator
  private var links = [1, 2, 3]
  private var leader = 0
  private var log: [String] = []
  private var keys: [[UInt8]: Int] = [:]
  private var inFlight: [SentBatch] = []
  private var answers: [Int: PublishResult.Outcome] = [:]
  private var published = 0
  private var nextLink = 4
  var problem: String?

  init(seed: UInt64) {
    fixture = RouterFixture(ShardRouterTests.brokers, seed: seed)
    random = SeededGenerator(seed: seed)
  }

  mutating func run() {
    for _ in 0..<400 where problem == nil { step(isCalm: false) }
    for index in links.indices where links[index] == 0 { connect(index) }
    for _ in 0..<4000 where problem == nil { step(isCalm: true) }
    for number in 1...max(1, published) where problem == nil && answers[number] == nil {
      problem = "\(number) was never answered"
    }
    checkOutcomes()
  }

  private mutating func step(isCalm: Bool) {
    switch random.below(isCalm ? 8 : 14) {
    case 0, 1:
      guard !isCalm else { break }
      published += 1
      fixture.publish(published)
    case 2: fixture.flush()
    case 3, 4: fixture.advance(.milliseconds(10 + random.below(60)))
    case 5, 6, 7: deliver()
    case 8: leader = random.below(4) // 3 means that there is no leader.
    case 9:
      let index = random.below(3)
      guard links[index] != 0 else { return connect(index) }
      // Requests in transit may arrive or not. Their replies are lost.
      while let place = inFlight.firstIndex(where: { $0.broker == index && random.below(2) == 0 }) {
        _ = execute(inFlight.remove(at: place))
      }
      inFlight.removeAll { $0.broker == index }
      links[index] = 0
      fixture.router.brokerDisconnected(NodeID(UInt64(index + 1)), at: fixture.now, into: &fixture.output)
    case 10: connect(random.below(3))
    default: deliver()
    }
    if isCalm, leader == 3 { leader = 1 }
    collect()
  }

  private mutating func connect(_ index: Int) {
    guard links[index] == 0 else { return }
    links[index] = nextLink
    nextLink += 1
    fixture.router.brokerConnected(NodeID(UInt64(index + 1)))
  }

  private mutating func deliver() {
    guard !inFlight.isEmpty else { return }
    // Messages stay in order on each link.
    let broker = inFlight[random.below(inFlight.count)].broker
    let sentBatch = inFlight.remove(at: inFlight.firstIndex { $0.broker == broker }!)
    let results = execute(sentBatch)
    fixture.receive(NodeID(UInt64(broker + 1)), .published(ShardID(0), results))
  }

  private mutating func execute(_ sentBatch: SentBatch) -> [PublishResult] {
    sentBatch.batch.entries.map { entry in
      guard sentBatch.broker == leader else {
        let hint = random.below(3) == 0 || leader == 3 ? nil : NodeID(UInt64(leader + 1))
        return PublishResult(ticket: entry.ticket, outcome: .refused(.notLeader(hint)))
      }
      // If a leader loses its role, the messages that it appended may or may not be stored. The publisher cannot know.
      let isKept = random.below(20) > 0
      let name = withUnsafeBytes(of: entry.ticket.value) { [UInt8]($0) }
      if let offset = keys[name] {
        return PublishResult(
          ticket: entry.ticket, outcome: .duplicate(Offset(UInt64(offset)), WallTime(milliseconds: 0)))
      }
      if isKept || random.below(2) == 0 {
        log.append("\(entry.ticket.value)")
        keys[name] = log.count
      }
      let outcome: PublishResult.Outcome =
        isKept ? .accepted(Offset(UInt64(log.count)), WallTime(milliseconds: 0)) : .refused(.unknownOutcome)
      return PublishResult(ticket: entry.ticket, outcome: outcome)
    }
  }

  private mutating func collect() {
    for send in fixture.removeSends() {
      let broker = Int(send.to.value) - 1
      guard links[broker] != 0 else {
        problem = "sent to a broker without a link"
        return
      }
      guard case .publish(let batch) = send.request.operation else { continue }
      inFlight.append(SentBatch(broker: broker, link: links[broker], batch: batch))
    }
    for reply in fixture.takeReplies() {
      guard case .published(_, let results) = reply else { continue }
      for result in results {
        let number = Int(result.ticket.value)
        if answers[number] != nil { problem = "\(number) was answered twice" }
        answers[number] = result.outcome
      }
    }
  }

  private mutating func checkOutcomes() {
    for (number, outcome) in answers where problem == nil {
      let times = log.count { $0 == "\(number)" }
      switch outcome {
      case .accepted(let offset, _):
        if times != 1 || log[Int(offset.value) - 1] != "\(number)" {
          problem = "\(number) is \(times) times in the log"
        }
      case .refused(.noQuorum): if times != 0 { problem = "\(number) was refused and is in the log" }
      case .refused(.unknownOutcome): if times > 1 { problem = "\(number) is \(times) times in the log" }
      case .duplicate, .refused: problem = "\(number) ended with \(outcome)"
      }
    }
  }
}

extension ShardRouterTests {
  static var brokers: [NodeID] { [a, b, c] }
}
