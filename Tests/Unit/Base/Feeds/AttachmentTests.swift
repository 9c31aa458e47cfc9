import Core
import Feeds
import Testing

/// The request and the answer of a feature.
struct Ping: FeatureValue {
  static let feature = FeatureTag(9)
  static let blanks = [Ping()]

  func coded(by c: Coder) -> Ping { self }
}

@Suite("Routing of requests after which the leader remembers the edge") struct AttachmentTests {
  private static let (a, b) = (NodeID(1), NodeID(2))
  private static let shard = ShardID(0)

  private func request(_ ticket: UInt64) -> ShardRequest {
    ShardRequest(edge: EdgeReactorID(0), ticket: Ticket(ticket), .feature(FeatureRequest(Ping(), .attaching)))
  }

  private func reply(_ content: FeatureReply.Content) -> ShardReply {
    .feature(FeatureReply(shard: Self.shard, feature: Ping.feature, content))
  }

  private func tickets(_ sends: [RoutedSend], to broker: NodeID) -> [UInt64] {
    sends.filter { $0.to == broker }.compactMap {
      if case .feature = $0.request.operation { $0.request.ticket.value } else { nil }
    }
  }

  /// The tickets of the answered requests, and 0 each time the edge must join again.
  private func answers(_ replies: [ShardReply]) -> [UInt64] {
    replies.compactMap { reply in
      guard case .feature(let feature) = reply else { return nil }
      return switch feature.content {
      case .answer(let ticket, _): ticket.value
      case .ended: 0
      case .push: nil
      }
    }
  }

  @Test(
    "Unanswered requests go to the next leader in order, and the edge joins again if the old leader knew its members")
  func moves() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.submit(request(1))
    fixture.flush()
    #expect(tickets(fixture.removeSends(), to: Self.a) == [1])
    // The first broker does not know any members yet, so there is nothing to join again.
    fixture.receive(Self.a, reply(.answer(Ticket(1), .failure(.notLeader(Self.b)))))
    fixture.flush()
    #expect(tickets(fixture.removeSends(), to: Self.b) == [1] && answers(fixture.takeReplies()) == [])
    fixture.receive(Self.b, reply(.answer(Ticket(1), .success(.value(Ping())))))
    fixture.submit(request(2))
    fixture.submit(request(3))
    fixture.flush()
    fixture.router.brokerDisconnected(Self.b, at: fixture.now, into: &fixture.output)
    fixture.router.setLeader(Self.a, of: Self.shard, at: fixture.now, into: &fixture.output)
    fixture.submit(request(4))
    fixture.flush()
    #expect(answers(fixture.takeReplies()) == [1, 0])
    #expect(tickets(fixture.removeSends(), to: Self.a) == [2, 3, 4])
  }

  @Test("If a broker accepts a request that may not lead any more, the edge joins again at the next leader")
  func lateAnswer() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.submit(request(1))
    fixture.flush()
    fixture.router.setLeader(Self.b, of: Self.shard, at: fixture.now, into: &fixture.output)
    // The new leader knows nothing of a member that the earlier one has accepted.
    fixture.receive(Self.a, reply(.answer(Ticket(1), .success(.value(Ping())))))
    #expect(answers(fixture.takeReplies()) == [1, 0])
    fixture.receive(Self.a, reply(.answer(Ticket(1), .success(.value(Ping())))))
    #expect(answers(fixture.takeReplies()) == [], "no request waits for this answer")
  }

  @Test("If a leader forgets the edge before it has answered, the edge joins again")
  func endsBeforeAnswer() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.submit(request(1))
    fixture.flush()
    fixture.receive(Self.a, reply(.ended(.notLeader(nil))))
    fixture.receive(Self.a, reply(.answer(Ticket(1), .success(.value(Ping())))))
    #expect(answers(fixture.takeReplies()) == [0, 1])
  }

  @Test("Only the broker that knows the members can end their membership")
  func ends() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.receive(Self.a, reply(.ended(.notLeader(Self.b))))
    #expect(answers(fixture.takeReplies()) == [])
    fixture.submit(request(1))
    fixture.flush()
    fixture.receive(Self.a, reply(.answer(Ticket(1), .success(.value(Ping())))))
    fixture.receive(Self.b, reply(.ended(.notLeader(nil))))
    #expect(answers(fixture.takeReplies()) == [1])
    fixture.receive(Self.a, reply(.ended(.notLeader(Self.b))))
    #expect(answers(fixture.takeReplies()) == [0])
    fixture.submit(request(2))
    fixture.flush()
    #expect(tickets(fixture.removeSends(), to: Self.b) == [2])
  }
}
