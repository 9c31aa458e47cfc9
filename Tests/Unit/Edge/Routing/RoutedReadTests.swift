import Core
import Routing
import ShardAPI
import Testing

@Suite("Reads in a router")
struct RoutedReadTests {
  private static let a = NodeID(1), b = NodeID(2)

  private func fixture(pages: Int) -> RouterFixture {
    var settings = RouterSettings()
    (settings.reads.pages, settings.reads.spare) = (pages, 0)
    return RouterFixture(leader: Self.a, [Self.a], settings: settings)
  }

  private func read(_ start: ReadStart, _ ticket: Ticket) -> ShardRequest {
    let read = ReadRequest(filters: [], start: start, maximumBytes: 1)
    return ShardRequest(edge: EdgeLoopID(0), ticket: ticket, account: AccountID(ticket.number), .read(read))
  }

  private func page(_ ticket: Ticket, _ text: String = "", upTo: UInt64 = 0, _ progress: BackwardProgress? = nil)
    -> ShardReply
  {
    let page = ReadReply.Page(pieces: [Bytes(text)], upTo: Offset(upTo), committed: Offset(upTo))
    var reply = ReadReply(shard: ShardID(0), ticket: ticket, result: .success(page))
    reply.progress = progress
    return .read(reply)
  }

  private func texts(_ replies: [ShardReply]) -> [String] {
    replies.map { reply in
      if case .history(let history) = reply, case .success(let all) = history.result { return all.map(\.text).joined() }
      guard case .read(let read) = reply, case .success(let page) = read.result else { return "refused" }
      return page.pieces.map(\.text).joined() + "\(page.upTo.value)"
    }
  }

  @Test("A crowd waits for as long as its shard returns pages, also if the shard is overloaded or loses a read")
  func crowd() {
    var fixture = fixture(pages: 16)
    for number in UInt64(1)...100 { fixture.submit(read(.after(.zero), Ticket(number))) }
    fixture.flush()
    for send in fixture.removeSends().dropFirst() {
      fixture.receive(Self.a, send.request.refused(.overloaded, by: ShardID(0)))
    }
    for _ in 0..<30 {
      fixture.advance(.seconds(1))
      for send in fixture.removeSends() { fixture.receive(Self.a, page(send.request.ticket)) }
    }
    let (wait, answered) = (fixture.router.readerWait(at: fixture.now), fixture.readAnswers)
    let served = texts(fixture.takeReplies())
    #expect(wait == .seconds(30) && answered.contains(1) && !served.contains("refused"))
    fixture.advance(.seconds(8))
    let rest = texts(fixture.takeReplies())
    #expect(rest == Array(repeating: "refused", count: 100 - served.count))
  }

  @Test("A read that keeps failing is refused in time, although others get their pages")
  func failing() {
    var fixture = fixture(pages: 16)
    for number in UInt64(1)...9 {
      fixture.submit(read(.earliest, Ticket(number)))
      fixture.advance(.seconds(1))
      for request in fixture.removeSends().map(\.request) {
        let refusal = request.refused(.electing, by: ShardID(0))
        fixture.receive(Self.a, request.ticket == Ticket(1) ? refusal : page(request.ticket))
      }
    }
    let answered = fixture.readAnswers
    #expect(answered == [2, 3, 4, 5, 6, 7, 1, 8, 9])
  }

  @Test("A crowd sends few of its reads to brokers that elect a leader")
  func election() {
    var fixture = fixture(pages: 16)
    for number in UInt64(1)...100 { fixture.submit(read(.earliest, Ticket(number))) }
    fixture.flush()
    for send in fixture.removeSends() { fixture.receive(Self.a, send.request.refused(.notLeader(nil), by: ShardID(0))) }
    fixture.advance(.milliseconds(100))
    let repeated = fixture.removeSends().count
    #expect(repeated == 2)
  }

  @Test("A read that has failed only during an election waits like the others")
  func failedOnce() {
    var fixture = fixture(pages: 16)
    for number in UInt64(1)...12 {
      fixture.submit(read(.earliest, Ticket(number)))
      fixture.advance(.seconds(1))
      for request in fixture.removeSends().map(\.request) where number == 1 || request.ticket != Ticket(1) {
        fixture.receive(Self.a, number == 1 ? request.refused(.electing, by: ShardID(0)) : page(request.ticket))
      }
    }
    let answered = fixture.readAnswers
    #expect(answered.count == 11 && !answered.contains(1))
  }

  @Test("A read waits for one read of each other account, however many these have sent before it")
  func fairness() {
    var fixture = fixture(pages: 1)
    for number in UInt64(1)...301 {
      var request = read(.earliest, Ticket(number))
      request.account = AccountID(number == 301 ? 99 : UInt32(number % 30))
      fixture.submit(request)
    }
    var order: [UInt64] = []
    for _ in 0..<31 {
      fixture.flush()
      for send in fixture.removeSends() {
        order.append(send.request.ticket.value)
        fixture.receive(Self.a, page(send.request.ticket))
      }
    }
    #expect(order.last == 301)
  }

  @Test("Feeds and the last messages overtake a crowd that catches up")
  func overtaking() {
    var fixture = fixture(pages: 8)
    for number in UInt64(1)...100 { fixture.submit(read(.after(.zero), Ticket(number))) }
    for number in UInt64(101)...102 { fixture.submit(read(.last(50), Ticket(number))) }
    fixture.submit(read(.after(.zero), Ticket(.feed, 103)))
    fixture.flush()
    let sent = fixture.removeSends().map(\.request.ticket.number)
    #expect(sent == [1, 2, 3, 4, 5, 6, 7, 8, 101, 103])
  }

  @Test(
    "A withdrawn read keeps its place until its broker has stopped, and is never sent again", arguments: [false, true])
  func withdrawn(isLinkLost: Bool) {
    var fixture = fixture(pages: 1)
    for number in UInt64(1)...2 { fixture.submit(read(.earliest, Ticket(number))) }
    fixture.flush()
    fixture.router.withdrawReads(into: &fixture.output) { $0 == Ticket(1) }
    fixture.advance(.seconds(1))
    let before = fixture.removeSends().map(\.request.ticket.value)
    if isLinkLost {
      fixture.router.brokerDisconnected(Self.a, at: fixture.now, into: &fixture.output)
      fixture.router.brokerConnected(Self.b)
    } else {
      fixture.receive(Self.a, page(Ticket(1)))
    }
    fixture.flush()
    let after = fixture.removeSends().map(\.request.ticket.value)
    let answered = fixture.readAnswers
    #expect(before == [1, 1] && after == [2] && answered.isEmpty)
  }

  @Test(
    "The pages of a backward read become one reply, and each counts once", arguments: [false, true])
  func backwards(isHistory: Bool) {
    var fixture = fixture(pages: 1)
    var request = read(.last(3), Ticket(1))
    if isHistory {
      request.operation = .history(HistoryRequest(topic: Topic(trusting: Bytes("t")), before: nil, limit: 3))
    }
    fixture.submit(request)
    var progress = BackwardProgress()
    for text in ["c", "", "b", "a"] {
      fixture.advance(.seconds(5))
      let asked = fixture.removeSends().map(\.request.operation.progress)
      #expect(asked == [progress])
      progress.pages += 1
      progress.steps = text == "a" ? [] : [BackwardProgress.Step(offset: Offset(9), remaining: 1)]
      var history = HistoryReply(shard: ShardID(0), ticket: Ticket(1), result: .success([Bytes(text)]))
      history.progress = progress
      let reply = isHistory ? .history(history) : page(Ticket(1), text, upTo: UInt64(progress.pages), history.progress)
      for _ in 0..<2 { fixture.receive(Self.a, reply) }
    }
    let replies = texts(fixture.takeReplies())
    #expect(replies == [isHistory ? "cba" : "abc1"])
  }
}
