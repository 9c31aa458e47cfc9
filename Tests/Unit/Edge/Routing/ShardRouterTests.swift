import Core
import Routing
import ShardAPI
import TestSupport
import Testing

@Suite struct ShardRouterTests {
  static let a = NodeID(1), b = NodeID(2), c = NodeID(3)

  @Test("Unstored messages go once to a confirmed leader, wait while its window is full, and are refused without one")
  func unstored() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    var sent: [[String]] = []
    fixture.publishUnstored(1)
    sent.append(fixture.flushUnstored())
    for (broker, refusal) in [(Self.a, ShardError.notLeader(Self.b)), (Self.b, nil)] {
      fixture.receive(broker, .unstoredAnswer(ShardID(0), refusal))
      sent.append(fixture.flushUnstored())
    }
    for number in 2...4 { fixture.publishUnstored(number, bytes: 600_000) }
    sent.append(fixture.flushUnstored())
    fixture.receive(Self.b, .unstoredAnswer(ShardID(0), nil))
    sent.append(fixture.flushUnstored())
    fixture.router.brokerDisconnected(Self.b, at: fixture.now, into: &fixture.output)
    fixture.publishUnstored(5)
    sent.append(fixture.flushUnstored())
    fixture.advance(.seconds(3))
    #expect(sent == [["1?"], ["2?"], ["2"], ["2", "2", "2?"], ["2", "2?"], ["1?"]])
    let accepted = PublishResult.Outcome.accepted(.zero, WallTime(milliseconds: 0))
    let outcomes = (1...5).flatMap { fixture.outcomes(of: $0) }
    #expect(outcomes == [accepted, accepted, accepted, accepted, .refused(.noQuorum)])
  }

  @Test("A stall ends at once with an answer, and outlasts a timeout", arguments: [true, false])
  func stall(isAnswered: Bool) {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.publish(1)
    fixture.flush()
    var stalled: [Int] = []
    for second in 1...10 {
      fixture.advance(.seconds(1))
      if isAnswered, second == 7 { fixture.answer(Self.a, 1, .accepted(Offset(1), WallTime(milliseconds: 0))) }
      if fixture.router.shards(stalledFor: .seconds(5), at: fixture.now) == [ShardID(0)] { stalled.append(second) }
    }
    #expect(stalled == (isAnswered ? [5, 6] : [5, 6, 7, 8]))
  }

  @Test("A shard counts as accepting for a time after the publish was requested, not after its answer")
  func accepting() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.publish(1)
    fixture.flush()
    var seconds: [Int] = []
    for second in 1...8 {
      fixture.advance(.seconds(1))
      if second == 3 { fixture.answer(Self.a, 1, .accepted(Offset(1), WallTime(milliseconds: 0))) }
      let shards = fixture.router.shards(acceptingWithin: .milliseconds(5500), at: fixture.now)
      if shards == [ShardID(0)] { seconds.append(second) }
    }
    #expect(seconds == [3, 4, 5])
  }

  @Test("While a new leader waits for the feeds, only unstored messages wait, and the requests that must follow them")
  func afterUnstored() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    var tickets: [[UInt64]] = []
    fixture.publishUnstored(1)
    fixture.submit(
      ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(7), .feature(FeatureRequest(Ping(), .afterUnstored))))
    for answer in [ShardError.electing, nil] {
      fixture.flush()
      fixture.receive(Self.a, .unstoredAnswer(ShardID(0), answer))
      fixture.submit(
        ShardRequest(
          edge: EdgeLoopID(0), ticket: Ticket(answer == nil ? 9 : 8), .feature(FeatureRequest(Ping(), .repeated))))
      fixture.flush()
      tickets.append(fixture.removeSends().map(\.request.ticket).filter { $0 != .none }.map(\.value))
    }
    #expect(tickets == [[8], [7, 9]])
  }

  @Test("A publish goes to the leader, and its result is reported once")
  func publishes() {
    var fixture = RouterFixture()
    fixture.router.brokerConnected(Self.a)
    fixture.publish(1)
    fixture.flush()
    #expect(fixture.sent(to: Self.a) == [[1]])
    fixture.answer(Self.a, 1, .accepted(Offset(1), WallTime(milliseconds: 5)))
    fixture.answer(Self.a, 1, .accepted(Offset(1), WallTime(milliseconds: 5)))
    #expect(fixture.outcomes(of: 1) == [.accepted(Offset(1), WallTime(milliseconds: 5))])
  }

  @Test("A broker that does not lead names the leader, which is then tried immediately")
  func redirects() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.publish(2)
    fixture.flush()
    fixture.answer(Self.a, 1, .refused(.notLeader(Self.b)))
    fixture.flush()
    #expect(fixture.sent(to: Self.b) == [[1], [2]])
    #expect(fixture.router.leader(of: ShardID(0)) == Self.b)
    fixture.answer(Self.a, 2, .refused(.notLeader(Self.b)))
    fixture.flush()
    #expect(fixture.sent(to: Self.b) == [[1], [2]], "an answer to an older attempt")
  }

  @Test("Each batch names the unanswered one before it, also when they are sent again")
  func predecessors() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    for number in 1...2 { fixture.publish(number) }
    fixture.flush()
    fixture.answer(Self.a, 1, .refused(.electing))
    fixture.advance(.milliseconds(100))
    let attempts = fixture.removeSends().map(\.request.attempt)
    #expect(attempts.map(\.number) == [1, 2, 3, 4] && attempts.map(\.predecessor) == [0, 1, 0, 3])
  }

  @Test("A lost batch and the returned ones behind it are sent again once, and a newer batch waits for them")
  func lostBatch() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    for number in 1...4 { fixture.publish(number) }
    fixture.flush()
    _ = fixture.removeSends()
    fixture.receive(Self.a, .returned(ShardID(0), ReturnedBatch(attempt: 3, missingAfter: 1)))
    fixture.publish(5)
    fixture.answer(Self.a, 1, .accepted(Offset(1), WallTime(milliseconds: 0)))
    fixture.advance(.milliseconds(50))
    #expect(fixture.sent(to: Self.a) == [[2], [3]])
    for attempt in [4, 3] as [UInt64] {
      fixture.receive(Self.a, .returned(ShardID(0), ReturnedBatch(attempt: attempt, missingAfter: 1)))
    }
    fixture.answer(Self.a, 2, .accepted(Offset(2), WallTime(milliseconds: 0)))
    fixture.advance(.milliseconds(50))
    #expect(fixture.sent(to: Self.a) == [[2], [3], [4], [5]])
    #expect(fixture.removeSends().map(\.request.attempt.predecessor) == [0, 5, 6, 7])
  }

  @Test("A publish that finds its link full until its timeout is refused as too much, and is certainly not stored")
  func fullLink() throws {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.publish(1)
    for _ in 0..<170 {
      fixture.advance(.milliseconds(50))
      for send in fixture.removeSends() {
        fixture.receive(Self.a, try #require(send.request.undelivered(to: send.shard)))
      }
    }
    #expect(fixture.outcomes(of: 1) == [.refused(.overloaded)])
  }

  @Test("A change of filters that finds its link full ends the feed, so that the edge opens it again")
  func filtersOnFullLink() throws {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    let change = ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(1), .interest(InterestChange(add: [], remove: [])))
    fixture.submit(change)
    fixture.flush()
    fixture.receive(Self.a, try #require(change.undelivered(to: ShardID(0))))
    #expect(fixture.endings == 1)
  }

  @Test(
    "A router leaves a broker that has not answered for 3 s, also if it only has subscribers", arguments: [true, false])
  func silentBroker(publishes: Bool) {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    let change = ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(1), .interest(InterestChange(add: [], remove: [])))
    if publishes { fixture.publish(1) } else { fixture.submit(change) }
    fixture.flush()
    let leaders = (1...3).map { _ in
      fixture.advance(.seconds(1))
      return fixture.router.leader(of: ShardID(0))
    }
    #expect(leaders == [Self.a, Self.a, Self.b])
  }

  @Test("On a slow network, batches are not sent again while the results of earlier ones arrive")
  func slowNetwork() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    for number in 1...6 { fixture.publish(number) }
    fixture.flush()
    for number in 1...6 {
      fixture.advance(.seconds(1))
      fixture.answer(Self.a, number, .accepted(Offset(UInt64(number)), WallTime(milliseconds: 0)))
    }
    #expect(fixture.sent(to: Self.a) == (1...6).map { [$0] })
  }

  @Test("A leader whose disk is slow says that it still leads, and keeps its requests")
  func slowDisk() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.flush()
    for _ in 1...7 {
      fixture.advance(.seconds(1))
      for _ in fixture.flushUnstored() { fixture.receive(Self.a, .unstoredAnswer(ShardID(0), nil)) }
      #expect(fixture.router.leader(of: ShardID(0)) == Self.a)
    }
  }

  @Test("While batches come back, only the oldest one is sent again")
  func blockedWay() throws {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    for number in 1...5 { fixture.publish(number) }
    let counts = try (1...3).map { _ in
      fixture.advance(.milliseconds(50))
      let sends = fixture.removeSends()
      for send in sends { fixture.receive(Self.a, try #require(send.request.undelivered(to: send.shard))) }
      return sends.count
    }
    #expect(counts == [5, 1, 1])
  }

  @Test("If a leader hangs, its publishes go to the next leader as soon as that one announces itself")
  func silentLeader() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.flush()
    fixture.receive(Self.b, .newLeader(Self.b, of: ShardID(0)))
    fixture.flush()
    #expect(fixture.sent(to: Self.b) == [[1]] && fixture.endings == 0)
  }

  @Test("After a lost link, unanswered publishes go to another broker, in order and before newer ones")
  func brokenLink() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    for number in 1...3 { fixture.publish(number) }
    fixture.flush()
    fixture.answer(Self.a, 1, .accepted(Offset(1), WallTime(milliseconds: 1)))
    fixture.router.brokerDisconnected(Self.a, at: fixture.now, into: &fixture.output)
    fixture.publish(4)
    fixture.flush()
    #expect(fixture.sent(to: Self.b) == [[2], [3], [4]])
  }

  @Test("A repeated attempt of the router is not reported as a duplicate; a key that the publisher repeats is")
  func duplicates() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.publish(2, key: "mine")
    fixture.flush()
    fixture.router.brokerDisconnected(Self.a, at: fixture.now, into: &fixture.output)
    fixture.flush()
    let use = PublishResult.Outcome.duplicate(Offset(9), WallTime(milliseconds: 3))
    fixture.answer(Self.b, 1, use)
    fixture.answer(Self.b, 2, use)
    #expect(fixture.outcomes(of: 1) == [.accepted(Offset(9), WallTime(milliseconds: 3))])
    #expect(fixture.outcomes(of: 2) == [use])
  }

  @Test("A publish without a waiting publisher is also sent again if necessary, and its result is not reported")
  func silent() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1, wantsAnswer: false)
    fixture.flush()
    let ticket = fixture.sent(to: Self.a)[0][0]
    fixture.answer(Self.a, ticket, .refused(.notLeader(Self.b)))
    fixture.flush()
    #expect(fixture.sent(to: Self.b) == [[ticket]])
    fixture.answer(Self.b, ticket, .accepted(Offset(1), WallTime(milliseconds: 1)))
    #expect(fixture.outcomes(of: ticket) == [] && fixture.outcomes(of: 0) == [])
    fixture.router.brokerDisconnected(Self.b, at: fixture.now, into: &fixture.output)
    fixture.flush()
    #expect(fixture.sent(to: Self.a) == [[ticket]], "it is stored, so nothing is sent again")
  }

  @Test("Without a quorum, publishes are refused as soon as all connected brokers have reported it")
  func noQuorum() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.flush()
    fixture.answer(Self.a, 1, .refused(.noQuorum))
    fixture.advance(.milliseconds(50))
    #expect(fixture.sent(to: Self.b) == [[1]] && fixture.outcomes(of: 1) == [])
    fixture.answer(Self.b, 1, .refused(.noQuorum))
    #expect(fixture.outcomes(of: 1) == [.refused(.noQuorum)])
  }

  @Test(
    "Publishes wait for an election; without a leader for longer, they are refused immediately, except for one at a time"
  )
  func elections() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.publish(1)
    for _ in 0..<40 {
      fixture.advance(.milliseconds(50))
      fixture.answer(Self.a, 1, .refused(.notLeader(nil)))
    }
    #expect(fixture.outcomes(of: 1) == [], "an election can take two seconds")
    for _ in 0..<20 {
      fixture.advance(.milliseconds(50))
      fixture.answer(Self.a, 1, .refused(.notLeader(nil)))
    }
    #expect(fixture.outcomes(of: 1) == [.refused(.noQuorum)])
    fixture.publish(2)
    fixture.publish(3)
    #expect(fixture.outcomes(of: 3) == [.refused(.noQuorum)], "one publish is enough to test for a leader")
    fixture.advance(.milliseconds(50))
    fixture.answer(Self.a, 2, .accepted(Offset(1), WallTime(milliseconds: 1)))
    fixture.publish(4)
    fixture.flush()
    #expect(fixture.sent(to: Self.a).last == [4] && fixture.outcomes(of: 4) == [])
  }

  @Test("A slow leader gets the whole time, also if a broker that knew no leader was asked first")
  func slowLeaderAfterWrongGuess() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.flush()
    fixture.answer(Self.a, 1, .refused(.notLeader(nil)))
    for _ in 0..<100 { fixture.advance(.milliseconds(50)) }
    let accepted = PublishResult.Outcome.accepted(Offset(1), WallTime(milliseconds: 1))
    fixture.answer(Self.b, 1, accepted)
    #expect(fixture.outcomes(of: 1) == [accepted])
  }

  @Test("A leader that accepts a publish after its timeout has still shown that it leads")
  func lateAnswerToProbe() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.publish(1)
    for _ in 0..<60 {
      fixture.advance(.milliseconds(50))
      fixture.answer(Self.a, 1, .refused(.notLeader(nil)))
    }
    // From now on, each commit takes a second.
    let accepted = PublishResult.Outcome.accepted(Offset(1), WallTime(milliseconds: 1))
    for number in 2...3 {
      fixture.publish(number)
      for _ in 0..<20 { fixture.advance(.milliseconds(50)) }
      fixture.answer(Self.a, number, accepted)
    }
    #expect(fixture.outcomes(of: 2) == [.refused(.unknownOutcome)])
    #expect(fixture.outcomes(of: 3) == [accepted])
  }

  @Test("If replicas answer reads without a leader, publishes are still refused")
  func readsFromNonLeader() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.publish(1)
    for number in 0..<60 {
      fixture.advance(.milliseconds(50))
      fixture.answer(Self.a, 1, .refused(.notLeader(nil)))
      let ticket = Ticket(UInt64(1000 + number))
      fixture.submit(
        ShardRequest(
          edge: EdgeLoopID(0), ticket: ticket, .read(ReadRequest(filters: [], start: .current, maximumBytes: 1))))
      fixture.flush()
      let page = ReadReply.Page(pieces: [], upTo: .zero, committed: .zero, isBehind: true)
      fixture.receive(Self.a, .read(ReadReply(shard: ShardID(0), ticket: ticket, result: .success(page))))
    }
    #expect(fixture.outcomes(of: 1) == [.refused(.noQuorum)])
  }

  @Test("After a replica has answered without a leader, the next request goes to another broker")
  func leavesSeparatedReplica() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    var asked: Set<NodeID> = []
    for number in 0..<50 {
      let ticket = Ticket(UInt64(1000 + number))
      fixture.submit(
        ShardRequest(
          edge: EdgeLoopID(0), ticket: ticket, .read(ReadRequest(filters: [], start: .current, maximumBytes: 1))))
      fixture.flush()
      for send in fixture.removeSends() {
        asked.insert(send.to)
        let page = ReadReply.Page(pieces: [], upTo: .zero, committed: .zero, isBehind: true)
        fixture.receive(send.to, .read(ReadReply(shard: ShardID(0), ticket: ticket, result: .success(page))))
      }
      fixture.advance(.milliseconds(50))
    }
    #expect(asked == [Self.a, Self.b])
  }

  @Test(
    "Reads for which a broker has no room are asked again, the oldest first and a few at a time",
    arguments: [true, false])
  func pacedReads(recovers: Bool) {
    var settings = RouterSettings()
    settings.reads.pages = 16
    var fixture = RouterFixture(leader: Self.a, [Self.a], settings: settings)
    let page = ReadReply.Page(pieces: [], upTo: .zero, committed: .zero)
    func read(_ numbers: ClosedRange<UInt64>) {
      for number in numbers {
        fixture.submit(
          ShardRequest(
            edge: EdgeLoopID(0), ticket: Ticket(number),
            .read(ReadRequest(filters: [], start: .current, maximumBytes: 1))))
      }
    }
    func answerAll(_ result: Result<ReadReply.Page, ShardError>) -> [UInt64] {
      fixture.flush()
      let tickets = fixture.removeSends().map(\.request.ticket)
      for ticket in tickets {
        fixture.receive(Self.a, .read(ReadReply(shard: ShardID(0), ticket: ticket, result: result)))
      }
      return tickets.map(\.value)
    }
    read(1...4)
    var rounds = [answerAll(.failure(.tooManyReads)), answerAll(.failure(.tooManyReads))]
    guard recovers else {
      fixture.advance(settings.requestTimeout)
      let refused = fixture.takeReplies().count {
        if case .read(let answer) = $0, case .failure(.tooManyReads) = answer.result { true } else { false }
      }
      #expect(refused == 4)
      return
    }
    read(5...5)
    for _ in 0..<3 { rounds.append(answerAll(.success(page))) }
    read(6...8)
    rounds.append(answerAll(.success(page)))
    #expect(rounds == [[1, 2, 3, 4], [], [1, 2], [3, 4], [5], [6, 7, 8]])
    #expect(fixture.readAnswers == Array(1...8))
  }

  @Test("Few histories are in progress at a time, other reads pass them, and a refusal by the shard is final")
  func readWindow() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    let history = HistoryRequest(topic: Topic(trusting: Bytes("t")), before: nil, limit: 1)
    for number in 1...10 {
      fixture.submit(ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(UInt64(number)), .history(history)))
    }
    fixture.submit(
      ShardRequest(
        edge: EdgeLoopID(0), ticket: Ticket(11), .read(ReadRequest(filters: [], start: .current, maximumBytes: 1))))
    fixture.flush()
    let first = fixture.removeSends().map(\.request.ticket.value)
    fixture.receive(Self.a, .history(HistoryReply(shard: ShardID(0), ticket: Ticket(3), result: .failure(.overloaded))))
    fixture.flush()
    let next = fixture.removeSends().map(\.request.ticket.value)
    let replies = fixture.takeReplies().count
    #expect(first == [1, 2, 3, 4, 5, 6, 7, 8, 11])
    #expect(next == [9] && replies == 1)
  }

  @Test("A withdrawn read gets no reply and frees its place. A broker that has it is told")
  func withdrawn() {
    var settings = RouterSettings()
    settings.reads.pages = 2
    var fixture = RouterFixture(leader: Self.a, [Self.a], settings: settings)
    let read = ReadRequest(filters: Filter.allTopics, start: .earliest, maximumBytes: 1)
    for number in UInt64(1)...4 {
      fixture.submit(ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(number), .read(read)))
    }
    fixture.flush()
    _ = fixture.removeSends()
    var output = RouterOutput()
    fixture.router.withdrawReads(into: &output) { $0 == Ticket(1) || $0 == Ticket(3) }
    fixture.receive(Self.a, .read(ReadReply(shard: ShardID(0), ticket: Ticket(1), result: .failure(.overloaded))))
    fixture.flush()
    let next = fixture.removeSends().map(\.request.ticket.value)
    let replies = fixture.takeReplies().count
    #expect(output.sends.map(\.request.ticket.value) == [1] && next == [4] && replies == 0)
  }

  @Test("An account that fills the window and the queue leaves a place for each other one")
  func accounts() {
    var settings = RouterSettings()
    settings.maximumRequests = 32
    var fixture = RouterFixture(leader: Self.a, [Self.a], settings: settings)
    let history = HistoryRequest(topic: Topic(trusting: Bytes("t")), before: nil, limit: 1)
    for number in UInt64(1)...35 {
      fixture.submit(
        ShardRequest(
          edge: EdgeLoopID(0), ticket: Ticket(number), account: AccountID(number <= 33 ? 1 : 2), .history(history)))
      if number == 33 { fixture.flush() }
    }
    fixture.flush()
    let first = fixture.removeSends().map(\.request.ticket.value)
    let refused = fixture.takeReplies().count
    fixture.receive(Self.a, .history(HistoryReply(shard: ShardID(0), ticket: Ticket(34), result: .success([]))))
    fixture.flush()
    let next = fixture.removeSends().map(\.request.ticket.value)
    #expect(first == [1, 2, 3, 4, 5, 6, 7, 8, 34])
    #expect(refused == 1 && next == [35])
  }

  @Test("While pages are paused, reads wait and other requests do not")
  func pausedPages() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    fixture.router.pausePages(true)
    let history = HistoryRequest(topic: Topic(trusting: Bytes("t")), before: nil, limit: 1)
    fixture.submit(
      ShardRequest(
        edge: EdgeLoopID(0), ticket: Ticket(1), .read(ReadRequest(filters: [], start: .earliest, maximumBytes: 1))))
    fixture.submit(ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(2), .history(history)))
    fixture.flush()
    let first = fixture.removeSends().map(\.request.ticket.value)
    fixture.router.pausePages(false)
    fixture.flush()
    let next = fixture.removeSends().map(\.request.ticket.value)
    #expect(first == [2] && next == [1])
  }

  @Test("Without a broker, publishes wait for one until they time out")
  func noBroker() {
    var fixture = RouterFixture()
    fixture.publish(1)
    for _ in 0..<20 { fixture.advance(.milliseconds(100)) }
    #expect(fixture.outcomes(of: 1) == [])
    fixture.router.brokerConnected(Self.c)
    fixture.flush()
    #expect(fixture.sent(to: Self.c) == [[1]])
    fixture.router.brokerDisconnected(Self.c, at: fixture.now, into: &fixture.output)
    for _ in 0..<80 { fixture.advance(.milliseconds(100)) }
    #expect(fixture.outcomes(of: 1) == [.refused(.unknownOutcome)], "it may have been stored")
  }

  @Test("If a leader's disk is full after an attempt at another broker, the outcome of the publish is unknown")
  func fullElsewhere() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.flush()
    #expect(fixture.sent(to: Self.a) == [[1]])
    fixture.router.brokerDisconnected(Self.a, at: fixture.now, into: &fixture.output)
    fixture.advance(.milliseconds(100))
    #expect(fixture.sent(to: Self.b) == [[1]])
    fixture.answer(Self.b, 1, .refused(.diskFull))
    #expect(fixture.outcomes(of: 1) == [.refused(.unknownOutcome)])
    fixture.publish(2)
    fixture.flush()
    fixture.answer(Self.b, 2, .refused(.diskFull))
    #expect(fixture.outcomes(of: 2) == [.refused(.diskFull)])
  }

  @Test(
    "A refusal is not certain while another attempt can succeed",
    arguments: [ShardError.headMoved(Offset(4)), .topicClosed(Offset(4))])
  func slowLeader(refusal: ShardError) {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.publish(1)
    fixture.flush()
    fixture.advance(.seconds(4))
    #expect(fixture.sent(to: Self.a) == [[1], [1]])
    fixture.answer(Self.a, 1, .refused(refusal))
    #expect(fixture.outcomes(of: 1) == [.refused(.unknownOutcome)])
  }

  @Test("The only broker gets nothing twice, and its refusals are certain, also that of a failed journal")
  func onlyBroker() {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    for (number, refusal) in [(1, ShardError.headMoved(Offset(4))), (2, .journalFailed("x"))] {
      fixture.publish(number)
      fixture.flush()
      fixture.advance(.seconds(4))
      fixture.answer(Self.a, number, .refused(refusal))
      #expect(fixture.outcomes(of: number) == [.refused(refusal)])
    }
    #expect(fixture.sent(to: Self.a) == [[1], [2]])
  }

  @Test("A change that times out has an unknown outcome, unless the broker has refused it", arguments: [true, false])
  func changeTimesOut(isRefused: Bool) {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    let request = ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(5), .feature(FeatureRequest(Ping(), .forClient)))
    fixture.submit(request)
    fixture.flush()
    if isRefused { fixture.receive(Self.a, request.refused(.electing, by: ShardID(0))) }
    fixture.advance(.seconds(8))
    #expect(fixture.takeReplies().map(failure) == [isRefused ? .noQuorum : .unknownOutcome])
  }

  @Test(
    "A change that finds no room has an unknown outcome if an earlier attempt may have been stored",
    arguments: [ShardError.electing, .unknownOutcome], [ShardError.diskFull, .overloaded])
  func changeFindsNoRoom(first: ShardError, second: ShardError) {
    var fixture = RouterFixture(leader: Self.a, [Self.a])
    let request = ShardRequest(edge: EdgeLoopID(0), ticket: Ticket(5), .feature(FeatureRequest(Ping(), .forClient)))
    fixture.submit(request)
    fixture.flush()
    fixture.receive(Self.a, request.refused(first, by: ShardID(0)))
    fixture.advance(.seconds(1))
    fixture.receive(Self.a, request.refused(second, by: ShardID(0)))
    #expect(fixture.takeReplies().map(failure) == [first == .electing ? second : .unknownOutcome])
  }

  private func failure(in reply: ShardReply) -> ShardError? {
    if case .failure(let failure) = FeatureAnswer<Ping>(reply)?.result { failure } else { nil }
  }

  @Test("Publishes beyond the limit of a shard are refused")
  func bounded() {
    var settings = RouterSettings()
    settings.maximumHeldBytes = 1000
    var fixture = RouterFixture(settings: settings)
    for number in 1...20 { fixture.publish(number) }
    let refused = (1...20).count { fixture.outcomes(of: $0) == [.refused(.overloaded)] }
    #expect(refused > 5 && refused < 20)
  }

  @Test("When the leader changes, a feed ends, opens at the new leader, and ignores the old one")
  func feeds() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.submit(
      ShardRequest(
        edge: EdgeLoopID(0), ticket: Ticket(1),
        .interest(InterestChange(add: [try! Filter("t")], remove: [], restarts: false))))
    fixture.flush()
    #expect(fixture.changes(to: Self.a) == [1])
    fixture.receive(Self.a, .interest(InterestReply(shard: ShardID(0), ticket: Ticket(1), liveFrom: Offset(3))))
    fixture.receive(Self.a, .feedEnded(ShardID(0), .notLeader(Self.b)))
    #expect(fixture.endings == 1)
    fixture.receive(Self.a, .push(FeedPush(shard: ShardID(0), pieces: [], upTo: Offset(9))))
    fixture.submit(
      ShardRequest(
        edge: EdgeLoopID(0), ticket: Ticket(2),
        .interest(InterestChange(add: [try! Filter("t")], remove: [], restarts: true))))
    fixture.flush()
    #expect(fixture.changes(to: Self.b) == [2])
    fixture.receive(Self.a, .push(FeedPush(shard: ShardID(0), pieces: [], upTo: Offset(10))))
    #expect(fixture.pushes == [])
    fixture.receive(Self.b, .push(FeedPush(shard: ShardID(0), pieces: [], upTo: Offset(4))))
    #expect(fixture.pushes == [4])
  }

  @Test("A feed also ends if the new leader is found by a guess")
  func feedAfterGuess() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    fixture.submit(
      ShardRequest(
        edge: EdgeLoopID(0), ticket: Ticket(1), .interest(InterestChange(add: [], remove: [], restarts: false))))
    for number in 0..<50 {
      let ticket = Ticket(UInt64(1000 + number))
      fixture.submit(
        ShardRequest(
          edge: EdgeLoopID(0), ticket: ticket, .read(ReadRequest(filters: [], start: .current, maximumBytes: 1))))
      fixture.flush()
      guard let broker = fixture.removeSends().last?.to else { continue }
      let page = ReadReply.Page(pieces: [], upTo: .zero, committed: .zero, isBehind: broker == Self.a)
      fixture.receive(broker, .read(ReadReply(shard: ShardID(0), ticket: ticket, result: .success(page))))
    }
    #expect(fixture.router.leader(of: ShardID(0)) == Self.b && fixture.endings == 1)
  }

  @Test("A read is repeated elsewhere after a temporary refusal, and a permanent refusal is reported")
  func reads() {
    var fixture = RouterFixture(leader: Self.a, [Self.a, Self.b])
    let read = ShardRequest(
      edge: EdgeLoopID(0), ticket: Ticket(5), .read(ReadRequest(filters: [], start: .earliest, maximumBytes: 10)))
    fixture.submit(read)
    fixture.flush()
    fixture.receive(
      Self.a, .read(ReadReply(shard: ShardID(0), ticket: Ticket(5), result: .failure(.notLeader(Self.b)))))
    fixture.flush()
    fixture.receive(Self.b, .read(ReadReply(shard: ShardID(0), ticket: Ticket(5), result: .failure(.damaged("x")))))
    fixture.receive(Self.b, .read(ReadReply(shard: ShardID(0), ticket: Ticket(5), result: .failure(.damaged("x")))))
    #expect(fixture.readAnswers == [5])
  }

  @Test(
    "Despite failures, every publish is answered once, and stored once if it was accepted",
    arguments: seedsToRun(1...200 as ClosedRange<UInt64>))
  func storms(seed: UInt64) {
    var storm = RandomRouterTest(seed: seed)
    storm.run()
    #expect(storm.problem == nil, "seed \(seed): \(storm.problem ?? "")")
  }
}
