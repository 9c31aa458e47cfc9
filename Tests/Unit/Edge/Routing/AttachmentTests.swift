import Core
import Routing
import ShardAPI
import Testing

/// The request and the answer of a feature.
struct Ping: FeatureValue {
  static let feature = FeatureTag(9)
  static let blanks = [Ping()]

  func coded(by c: Coder) -> Ping { self }
}

private let a = NodeID(1)
private let b = NodeID(2)

private func stamp(_ generation: UInt64, _ number: UInt64 = 0) -> ShardAPI.Attachment.Stamp {
  ShardAPI.Attachment.Stamp(edge: EdgeIdentity(1), generation: generation, number: number)
}

extension RouterFixture {
  /// Attached to `a`, which has received the requests 1 and 2.
  fileprivate static func attached() -> RouterFixture {
    var fixture = RouterFixture(leader: a, [a, b])
    fixture.ask(1)
    fixture.ask(2)
    #expect(fixture.sent(to: a) == ["0.0 attach"])
    fixture.confirm(0, by: a)
    #expect(fixture.sent(to: a) == ["0.1 1", "0.2 2"])
    #expect(fixture.told() == ["attached"])
    return fixture
  }

  fileprivate mutating func ask(_ ticket: UInt64) {
    submit(ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(ticket), .feature(FeatureRequest(Ping(), .attached))))
  }

  fileprivate mutating func confirm(_ generation: UInt64, by broker: NodeID) {
    receive(broker, .push(ShardAPI.Attachment.Signal.attach, from: ShardID(0), stamp: stamp(generation)))
  }

  fileprivate mutating func wait(_ span: TimeSpan) {
    now = now + span
    router.tick(at: now, into: &output)
  }

  /// Generation and number of each request, and its signal or ticket.
  fileprivate mutating func sent(to broker: NodeID) -> [String] {
    flush()
    return removeSends().filter { $0.request.feature != nil }.map { send in
      #expect(send.to == broker)
      let request = send.request.feature!
      let signal = try? request.message.decode(as: ShardAPI.Attachment.Signal.self)
      return
        "\(request.stamp!.generation).\(request.stamp!.number) \(signal.map { "\($0)" } ?? "\(send.request.ticket.value)")"
    }
  }

  fileprivate mutating func told() -> [String] {
    takeReplies().map { reply in
      if reply.pushed(as: ShardAPI.Attachment.Signal.self) != nil { return "attached" }
      if reply.pushed(as: Ping.self) != nil { return "push" }
      return FeatureAnswer<Ping>(reply) == nil ? "detached" : "answer"
    }
  }
}

@Suite("The attachment at the router") struct AttachmentTests {
  @Test("Unanswered requests go to the next leader in order, and pushes of the old one are dropped")
  func moves() {
    var fixture = RouterFixture.attached()
    fixture.receive(b, .newLeader(b, of: ShardID(0)))
    fixture.ask(3)
    fixture.submit(ShardRequest(.reportEnds, stamp(0), from: EdgeLoopID(0)))
    fixture.receive(a, .push(Ping(), from: ShardID(0), stamp: stamp(0, 1)))
    #expect(fixture.sent(to: b) == ["1.0 attach"])
    fixture.confirm(1, by: b)
    fixture.submit(ShardRequest(.reportBegins, stamp(1), from: EdgeLoopID(0)))
    fixture.receive(a, .detached(stamp(0), .notLeader(nil), from: ShardID(0)))
    #expect(fixture.sent(to: b) == ["1.1 1", "1.2 2", "1.3 3", "1.4 reportBegins"])
    #expect(fixture.told() == ["detached", "attached"])
  }

  @Test("A missing or repeated push ends the attachment", arguments: [1, 3] as [UInt64])
  func brokenOrder(next: UInt64) {
    var fixture = RouterFixture.attached()
    for number in [1, next] { fixture.receive(a, .push(Ping(), from: ShardID(0), stamp: stamp(0, number))) }
    #expect(fixture.told() == ["push", "detached"])
    #expect(fixture.sent(to: a) == ["1.0 attach"])
  }

  @Test("A request that must be repeated does not follow later ones")
  func refused() {
    var fixture = RouterFixture.attached()
    fixture.receive(a, .answer(FeatureAnswer<Ping>(shard: ShardID(0), ticket: Ticket(1), result: .failure(.electing))))
    fixture.wait(.milliseconds(50))
    fixture.confirm(1, by: a)
    #expect(fixture.sent(to: a) == ["1.0 attach", "1.1 1", "1.2 2"])
  }

  @Test("A slow leader gets heartbeats and no request twice, and many records are confirmed at once")
  func heartbeats() {
    var fixture = RouterFixture.attached()
    fixture.wait(.seconds(4))
    let question = ShardAPI.Attachment.Signal.heartbeat(receivedBytes: 200_000)
    fixture.receive(a, .push(question, from: ShardID(0), stamp: stamp(0, 1)))
    #expect(fixture.sent(to: a) == ["0.3 heartbeat(receivedBytes: 0)", "0.4 heartbeat(receivedBytes: 200000)"])
  }
}
