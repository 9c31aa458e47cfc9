import Core
import Routing
import ShardAPI
import Testing

@Suite struct RouterSplitTests {
  private let a = NodeID(1)
  private let parent = ShardID(0)
  private let child = ShardID(1)
  private let edge = EdgeLoopID(0)
  /// The child has the topic `t`, which the fixture uses.
  private let map: ShardMap
  private var ended: ShardReply { .epochEnded(parent, Epoch.End(before: Epoch(1), map)) }

  init() throws { map = try ShardMap(1).adding(ShardMap.Split(ShardID(0), by: .filter(Filter("t")), at: Offset(9))) }

  @Test("After the last results of the parent, the rest of a batch is divided in order, and its outcome stays certain")
  func publishes() {
    var fixture = RouterFixture(leader: a, [a])
    let batch = PublishBatch()
    for (number, topic) in ["t", "u", "t", "u", "t"].enumerated() {
      let before = batch.records.count
      RecordDraft().encode(topic: topic, payload: [], into: &batch.records)
      batch.entries.append(PublishEntry(ticket: Ticket(UInt64(number + 1)), length: batch.records.count - before))
    }
    fixture.submit(.publish(batch, from: edge))
    var sent = [fixture.adoptAndFlush()]
    fixture.router.learn(map, at: fixture.now, into: &fixture.output)
    fixture.publish(6)
    sent.append(fixture.adoptAndFlush())
    fixture.answer(a, 1, .accepted(Offset(8), .blank))
    fixture.receive(a, ended)
    sent.append(fixture.adoptAndFlush())
    fixture.receive(a, .newLeader(a, of: child))
    sent.append(fixture.adoptAndFlush())
    #expect(sent == [["0/0 [1, 2, 3, 4, 5]"], ["0/0 awaitsEnd"], ["0/1 [2, 4]"], ["1/1 [3, 5]", "1/1 [6]"]])
    fixture.answer(a, 2, .refused(.headMoved(Offset(3))))
    let outcomes = fixture.outcomes(of: 2)
    #expect(outcomes == [.refused(.headMoved(Offset(3)))])
  }

  @Test("Without the notice, the router moves on after a second, and ignores the old feed")
  func silentLeader() {
    var fixture = RouterFixture(leader: a, [a])
    let change = InterestChange(add: [], remove: [])
    fixture.submit(ShardRequest(edge: edge, ticket: Ticket(7), .interest(change)))
    for number in 1...2 { fixture.publish(number) }
    fixture.flush()
    fixture.router.learn(map.completed(), at: fixture.now, into: &fixture.output)
    _ = fixture.adoptAndFlush()
    fixture.advance(Epoch.answerTimeout)
    var sent = [fixture.adoptAndFlush()]
    fixture.receive(a, .published(child, [PublishResult(ticket: Ticket(1), outcome: .duplicate(Offset(8), .blank))]))
    fixture.submit(ShardRequest(edge: edge, ticket: Ticket(8), .interest(change)))
    sent.append(fixture.adoptAndFlush())
    for number: UInt64 in [7, 8] {
      fixture.receive(a, .interest(InterestReply(shard: parent, ticket: Ticket(number), liveFrom: .zero)))
      fixture.receive(a, .push(FeedPush(shard: parent, pieces: [], upTo: Offset(number))))
    }
    #expect(sent == [["1/1 [1]", "1/1 [2]"], ["0/1 8"]])
    let (outcomes, pushes) = (fixture.outcomes(of: 1), fixture.pushes)
    #expect(outcomes == [.accepted(Offset(8), .blank)])
    #expect(pushes == [8])
  }

  @Test("A history follows its topic through two splits, and a read is returned to its sender")
  func requests() throws {
    var fixture = RouterFixture(leader: a, [a])
    let history = HistoryRequest(topic: Topic(trusting: Bytes("t")), before: nil, limit: 1)
    fixture.submit(ShardRequest(edge: edge, ticket: Ticket(1), .history(history)))
    fixture.submit(
      ShardRequest(edge: edge, ticket: Ticket(2), .read(ReadRequest(filters: [], start: .latest, maximumBytes: 1))))
    _ = fixture.adoptAndFlush()
    let later = try map.adding(ShardMap.Split(child, by: .filter(Filter("+")), at: Offset(20)))
    fixture.receive(a, .newLeader(a, of: ShardID(2)))
    fixture.receive(a, .epochEnded(parent, Epoch.End(before: Epoch(1), later)))
    let (sent, answers) = (fixture.adoptAndFlush(), fixture.readAnswers)
    #expect(sent == ["2/2 1"])
    #expect(answers == [2])
  }

  @Test("A single shard keeps more publishes than it may have in transit")
  func sharedLimit() {
    var settings = RouterSettings()
    settings.maximumHeldBytes = 1
    settings.sharedHeldBytes = 1000
    var fixture = RouterFixture(leader: a, [a], settings: settings)
    for number in 1...2 { fixture.publish(number) }
    var sent = [fixture.adoptAndFlush()]
    fixture.answer(a, 1, .accepted(Offset(1), .blank))
    sent.append(fixture.adoptAndFlush())
    #expect(sent == [["0/0 [1]"], ["0/0 [2]"]])
  }
}

extension RouterFixture {
  /// What was sent, each after its shard and its epoch.
  fileprivate mutating func adoptAndFlush() -> [String] {
    while let parent = router.dueSplit(at: now) {
      router.leave(parent, into: &output)
      _ = router.adoptSplit(at: now, into: &output)
    }
    flush()
    return removeSends().map { send in
      let content =
        switch send.request.operation {
        case .publish(let batch): "\(batch.entries.map(\.ticket.value))"
        case .unstored(let records): records.isEmpty ? "?" : "unstored"
        case .awaitsEndOfEpoch: "awaitsEnd"
        default: "\(send.request.ticket.value)"
        }
      return "\(send.shard.index)/\(send.request.epoch.value) \(content)"
    }
  }
}
