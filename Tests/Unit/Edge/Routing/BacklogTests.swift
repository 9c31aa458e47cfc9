import Core
import Routing
import ShardAPI
import TestSupport
import Testing

@Suite("What a router with a large backlog costs")
struct BacklogTests {
  enum Situation: CaseIterable {
    case overloadedShard, fullDisk, newLeader, lateResults
  }

  private static let broker = NodeID(1)
  private static let size = 30_000

  private func tickets(of batch: Int) -> [Ticket] {
    (0..<Self.size).map { Ticket(.connection(UInt32(batch)), UInt32($0)) }
  }

  private func results(_ tickets: [Ticket], _ outcome: PublishResult.Outcome) -> ShardReply {
    .published(ShardID(0), tickets.map { PublishResult(ticket: $0, outcome: outcome) })
  }

  private func publish(_ tickets: [Ticket], _ fixture: inout RouterFixture) {
    let batch = PublishBatch()
    for ticket in tickets {
      let before = batch.records.count
      RecordDraft().encode(topic: "t\(ticket.number)", payload: [UInt8](), into: &batch.records)
      batch.entries.append(PublishEntry(ticket: ticket, length: batch.records.count - before))
    }
    fixture.submit(.publish(batch, from: EdgeLoopID(0)))
    fixture.flush()
  }

  private func processorTime(of work: () -> Void) -> Int {
    let began = threadTime()
    work()
    return threadTime() - began
  }

  @Test("Results that are not for the oldest publishes cost about as much as publishing", arguments: Situation.allCases)
  func unexpectedOrder(situation: Situation) {
    var fixture = RouterFixture(leader: Self.broker, [Self.broker])
    let publishing = processorTime { for batch in 0..<3 { publish(tickets(of: batch), &fixture) } }
    let (reply, answered) =
      switch situation {
      case .overloadedShard: (results(tickets(of: 2), .refused(.overloaded)), Self.size)
      case .fullDisk: (results(Array(tickets(of: 2).dropFirst()), .refused(.diskFull)), Self.size - 1)
      case .newLeader: (results(tickets(of: 2), .refused(.electing)), 0)
      case .lateResults: (results(tickets(of: 3), .accepted(.zero, .blank)), 0)
      }
    let receiving = processorTime {
      fixture.router.receive(reply, from: Self.broker, at: fixture.now, into: &fixture.output)
    }
    #expect(receiving < 4 * publishing)
    let topics = fixture.output.refusedTopics
    #expect(topics.count { $0.value == Bytes("t\($0.key.number)") } == answered)
  }

  @Test(
    "A reply for each of many small batches costs about as much as publishing",
    arguments: [ShardError.electing, .diskFull])
  func smallBatches(refusal: ShardError) {
    var fixture = RouterFixture(leader: Self.broker, [Self.broker])
    let publishing = processorTime { for number in 1...Self.size { fixture.publish(number) } }
    fixture.flush()
    let receiving = processorTime {
      for number in 1...Self.size { fixture.answer(Self.broker, number, .refused(refusal)) }
    }
    #expect(receiving < 4 * publishing)
    #expect(fixture.takeReplies().count == (refusal == .diskFull ? Self.size : 0))
  }

  @Test("While the most requests wait for an election, each refusal costs about as much as a request")
  func requests() {
    var fixture = RouterFixture(leader: Self.broker, [Self.broker])
    let requests = (1...RouterSettings().maximumRequests).map {
      ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(UInt64($0)), .feature(FeatureRequest(Ping(), .repeated)))
    }
    let submitting = processorTime { for request in requests { fixture.submit(request) } }
    fixture.flush()
    let receiving = processorTime {
      for request in requests { fixture.receive(Self.broker, request.refused(.electing, by: ShardID(0))) }
    }
    let refusing = processorTime { for request in requests { fixture.submit(request) } }
    #expect(max(receiving, refusing) < 10 * submitting)
    #expect(fixture.takeReplies().count == requests.count)
  }

  @Test("A reply that overtakes thousands of requests does not pay for each of them")
  func overtakingReplies() {
    var fixture = RouterFixture(leader: Self.broker, [Self.broker])
    let requests = (1...RouterSettings().maximumRequests / 2).map {
      ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(UInt64($0)), .feature(FeatureRequest(Ping(), .repeated)))
    }
    let submitting = processorTime { for request in requests { fixture.submit(request) } }
    fixture.flush()
    let receiving = processorTime {
      for request in requests.reversed() { fixture.receive(Self.broker, request.refused(.diskFull, by: ShardID(0))) }
    }
    #expect(receiving < 30 * submitting)
    #expect(fixture.takeReplies().count == requests.count)
  }
}
