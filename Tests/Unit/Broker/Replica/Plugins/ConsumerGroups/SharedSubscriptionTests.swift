import Core
import FeatureKit
import Journal
import ShardAPI
import ConsumerGroups
import Testing

@testable import Replica
@testable import Shard

extension AddressedReply {
  fileprivate var push: (value: GroupPush, pieces: [Bytes])? { reply.pushed(as: GroupPush.self) }
  fileprivate var gap: ReadGap? { if case .assigned(_, let gap, _) = push?.value { gap } else { nil } }
  fileprivate var repeats: [RepeatedJob] { if case .assigned(_, _, let jobs) = push?.value { jobs } else { [] } }
  fileprivate var finished: [Offset]? { if case .finished(_, let offsets) = push?.value { offsets } else { nil } }
}

extension [AddressedReply] {
  fileprivate func assigned(to edge: EdgeLoopID) -> [Seen] {
    filter { $0.edge == edge }.flatMap { Seen.all($0.push?.pieces ?? []) }
  }
}

extension Harness {
  static let group = GroupName(name: Bytes("g"), filter: try! Filter("a/#"))

  @discardableResult func share(_ operation: GroupOperation, edge: UInt32 = 1) -> Ticket {
    let request = ShardRequest(edge: EdgeLoopID(edge), ticket: ticket(), .group(Harness.group, operation))
    receive(request)
    return request.ticket
  }

  func join(credit: Int = 256, holding: [UInt64] = [], edge: UInt32 = 1) -> Ticket {
    share(
      .join(GroupMembership(members: 1, credit: credit, holding: holding.map { Offset($0) })),
      edge: edge)
  }

  /// The reply to a request: nil if there is none, otherwise the error or a nested nil.
  func answer(_ ticket: Ticket) -> ShardError?? {
    for reply in replies {
      if let answer = FeatureAnswer<GroupAnswer>(reply.reply), answer.ticket == ticket { return answer.result.refusal }
    }
    return nil
  }

  func removeAssigned(edge: UInt32 = 1) -> [Seen] {
    defer { replies.removeAll { $0.edge.value == edge && $0.push != nil } }
    return replies.assigned(to: EdgeLoopID(edge))
  }

  /// Runs several turns, until all committed messages are assigned.
  func settleTurns() { for _ in 0..<4 { settle() } }

  func acknowledge(_ seen: [Seen], edge: UInt32 = 1) -> Ticket {
    share(.acknowledge(seen.map { Offset($0.offset) }), edge: edge)
  }
}

@Suite("Shared subscriptions in replicas") struct SharedSubscriptionTests {
  @Test("A group starts when its first member joins, and each committed message goes to one of its edges")
  func gives() throws {
    let harness = try Harness()
    harness.publish([Draft("a/1", "before")])
    harness.settleTurns()
    let first = harness.join()
    #expect(harness.answer(first) == nil)
    harness.settleTurns()
    let second = harness.join(edge: 2)
    harness.settleTurns()
    #expect(harness.answer(first) == .some(nil) && harness.answer(second) == .some(nil))
    harness.publish((1...10).map { Draft($0 % 5 == 0 ? "b" : "a/\($0)", "\($0)") })
    harness.endTurn()
    #expect(harness.removeAssigned().isEmpty)
    harness.settleTurns()
    let given = [harness.removeAssigned(), harness.removeAssigned(edge: 2)]
    #expect(given.map { $0.map(\.payload) } == [["1", "3", "6", "8"], ["2", "4", "7", "9"]])
    // Joining again has no effect.
    _ = harness.join()
    harness.settleTurns()
    #expect(harness.removeAssigned().isEmpty)
    #expect(harness.replica.gauges[GroupFeature.stored] == 1 && harness.replica.gauges[GroupFeature.members] == 2)
  }

  @Test("A group can start in the past, but only when it is created")
  func startsInThePast() throws {
    let harness = try Harness()
    harness.publish([Draft("a/1", "old")])
    harness.settleTurns()
    for start in [Offset.zero, harness.replica.committed] {
      let ticket = harness.share(.create(after: start))
      harness.settleTurns()
      #expect(harness.answer(ticket) == .some(nil))
    }
    _ = harness.join()
    harness.settleTurns()
    #expect(harness.removeAssigned().map(\.payload) == ["old"])
  }

  @Test("Acknowledgements are written as one entry, confirmed when it is committed, and remain valid after a restart")
  func acknowledges() throws {
    let harness = try Harness()
    _ = harness.join()
    harness.settleTurns()
    harness.publish((1...8).map { Draft("a/x", "\($0)") })
    harness.settleTurns()
    let given = harness.removeAssigned()
    let before = harness.replica.committed
    let tickets = [
      harness.acknowledge([given[0], given[1]]), harness.acknowledge([given[4]]), harness.acknowledge([given[6]]),
    ]
    harness.settleTurns()
    #expect(tickets.allSatisfy { harness.answer($0) == nil })
    harness.tick()
    harness.endTurn()
    #expect(tickets.allSatisfy { harness.answer($0) == nil })
    harness.settleTurns()
    #expect(tickets.allSatisfy { harness.answer($0) == .some(nil) })
    #expect(harness.replica.committed == before.next)
    var random = SeededGenerator(seed: 1)
    try harness.restart(losing: &random)
    harness.settleTurns()
    _ = harness.join(holding: [given[2].offset])
    harness.settleTurns()
    #expect(harness.removeAssigned().map(\.payload) == ["4", "6", "8"])
  }

  @Test("A session's claim is confirmed when it is committed, so a new leader assigns its messages to no one else")
  func claims() throws {
    let harness = try Harness()
    _ = harness.join()
    harness.settleTurns()
    harness.publish((1...3).map { Draft("a/x", "\($0)") })
    harness.settleTurns()
    let given = harness.removeAssigned()
    let ticket = harness.share(.claim(session: 7, [Offset(given[1].offset)]))
    harness.endTurn()
    #expect(harness.answer(ticket) == nil)
    harness.settleTurns()
    #expect(harness.answer(ticket) == .some(nil))
    // The new leader hears nothing from the edge that sent the claim.
    var random = SeededGenerator(seed: 1)
    try harness.restart(losing: &random)
    harness.settleTurns()
    _ = harness.join(edge: 2)
    for _ in 0..<20 { harness.tick() }
    harness.settleTurns()
    #expect(harness.removeAssigned(edge: 2).map(\.payload) == ["1", "3"])
  }

  @Test(
    "A group with a stored session keeps its progress without members, and then receives its backlog from the disk in pages"
  )
  func catchesUp() throws {
    let harness = try Harness { settings in
      settings.recentTailBytes = 2 << 10
      settings.readChunkBytes = 4 << 10
    }
    _ = harness.join()
    harness.share(.extendExpiry(seconds: 3600))
    harness.settleTurns()
    harness.share(.leave(isPermanent: false))
    let payload = String(repeating: "p", count: 200)
    for number in 0..<1500 {
      harness.publish([Draft(number % 3 == 0 ? "b" : "a/\(number % 7)", "\(number) \(payload)")])
      if number % 50 == 49 { harness.settleTurns() }
    }
    harness.settleTurns()
    #expect(harness.removeAssigned().isEmpty)
    _ = harness.join(credit: 40)
    _ = harness.join(credit: 10, edge: 2)
    var all: [Int] = []
    for _ in 0..<200 {
      harness.settleTurns()
      for edge in [1, 2] as [UInt32] {
        let given = harness.removeAssigned(edge: edge)
        #expect(given.count <= (edge == 1 ? 40 : 10))
        all += given.map { Int($0.payload.split(separator: " ")[0])! }
        if !given.isEmpty { _ = harness.acknowledge(given, edge: edge) }
      }
      harness.tick()
    }
    #expect(all.sorted() == (0..<1500).filter { $0 % 3 != 0 })
    harness.tick(after: 1000)
    harness.settleTurns()
    #expect(harness.replica.state.groups[Harness.group]?.doneRanges == [])
  }

  @Test("Retries and new messages that share a push are in the order of the log, as a link demands")
  func orderOfPush() throws {
    let harness = try Harness()
    _ = harness.join(credit: 4)
    harness.settleTurns()
    harness.publish((1...8).map { Draft("a/x", "\($0)") })
    harness.settleTurns()
    let given = harness.removeAssigned()
    let failed = given[..<2].map { Offset($0.offset) }
    harness.share(.countFailure(failed.map { JobAttempt($0, 1) }))
    harness.share(.release(failed))
    _ = harness.acknowledge(Array(given[2...]))
    harness.settleTurns()
    #expect(harness.removeAssigned().map(\.payload) == ["1", "2", "5", "6"])
  }

  @Test("A failure that an edge reports twice does not end the next attempt")
  func repeatedFailure() throws {
    let harness = try Harness()
    _ = harness.join()
    harness.settleTurns()
    harness.publish([Draft("a/x")])
    harness.settleTurns()
    let job = JobAttempt(Offset(try #require(harness.removeAssigned().first).offset), 1)
    for _ in 0..<2 {
      harness.share(.countFailure([job]))
      harness.share(.release([job.offset]))
      harness.settleTurns()
    }
    #expect(harness.replies.flatMap(\.repeats).map(\.job.attempt) == [2, 2])
  }

  @Test(
    "Retries whose messages have expired are forgotten before they are due, and a member is told of the gap",
    arguments: [false, true])
  func expiredRetries(hasMember: Bool) throws {
    let harness = try Harness { $0.cluster.retention = .init(age: .seconds(60), bytes: 20 << 10) }
    var retries: Int? { harness.replica.state.groups[Harness.group]?.retries.count }
    _ = harness.join()
    harness.share(.extendExpiry(seconds: 7200))
    harness.settleTurns()
    harness.publish((1...8).map { Draft("a/x", "\($0)") })
    harness.settleTurns()
    let failed = harness.removeAssigned().map { Offset($0.offset) }
    harness.share(.changeLeases(failed.map { JobAttempt($0, 1) }, .retry(after: .seconds(3600), reason: "")))
    harness.share(.release(failed))
    if !hasMember { harness.share(.leave(isPermanent: false)) }
    harness.tick()
    harness.settleTurns()
    #expect(retries == 8)
    for _ in 0..<150 {
      harness.tick(after: 1100)
      harness.settleTurns()
    }
    #expect(retries == 0)
    _ = harness.join()
    harness.settleTurns()
    #expect(harness.replies.compactMap(\.gap).map(\.reason) == [.expired] && harness.removeAssigned().isEmpty)
  }

  @Test("The jobs that workers name at a new leader stay within their owner's quota, apart from 256 in each group")
  func quotaOfNamedJobs() throws {
    let harness = try Harness()
    let groups = (0..<40).map { GroupName(name: Bytes("user:eve\0\($0)"), filter: Harness.group.filter) }
    func askAll(_ operation: GroupOperation) {
      for group in groups {
        harness.receive(ShardRequest(edge: EdgeLoopID(1), ticket: harness.ticket(), .group(group, operation)))
      }
    }
    askAll(.create(after: .zero))
    harness.publish(Array(repeating: Draft("a/x"), count: 1024))
    harness.settleTurns()
    try harness.reopen()
    harness.replica.use(memoryBytes: 64 << 20)
    harness.settleTurns()
    askAll(.changeLeases((1...1024).map { JobAttempt(Offset($0), 1) }, .extend(.seconds(30))))
    harness.settleTurns()
    let answers = try harness.replies.compactMap { try FeatureAnswer<GroupAnswer>($0.reply)?.result.get() }
    try #require(answers.count == groups.count)
    let accepted = answers.reduce(0) { $0 + 1024 - $1.lost.count }
    #expect(accepted == 32_768 + 8 * 256)
  }

  @Test("The messages of a lost edge go to another one, and so do released messages")
  func reassigns() throws {
    let harness = try Harness()
    _ = harness.join()
    harness.settleTurns()
    harness.publish((1...6).map { Draft("a/x", "\($0)") })
    harness.settleTurns()
    let given = harness.removeAssigned()
    _ = harness.acknowledge([given[1]])
    _ = harness.join(edge: 2)
    harness.settleTurns()
    harness.share(.release([Offset(given[4].offset)]))
    harness.share(.leave(isPermanent: false))
    harness.settleTurns()
    #expect(harness.removeAssigned(edge: 2).map(\.payload) == ["5"])
    harness.replica.removeEdge(EdgeLoopID(1))
    for _ in 0..<20 { harness.tick() }
    harness.settleTurns()
    #expect(harness.removeAssigned(edge: 2).map(\.payload) == ["1", "3", "4", "6"])
  }

  @Test(
    "Any edge can acknowledge for a worker, but nothing that is not committed; only a group without members can be deleted"
  )
  func finishesElsewhere() throws {
    let harness = try Harness()
    func ask(_ operation: GroupOperation) -> ShardError?? {
      let ticket = harness.share(operation, edge: 2)
      harness.tick()
      harness.settleTurns()
      return harness.answer(ticket)
    }
    _ = harness.join()
    harness.settleTurns()
    harness.publish([Draft("a/1", "one"), Draft("a/1", "two")])
    harness.settleTurns()
    let given = harness.removeAssigned().map { Offset($0.offset) }
    let future = (1...20).map { Offset(given[1].value + $0) } + [Offset(.max)]
    #expect(ask(.finish([given[1]] + future)) == .some(nil))
    #expect(
      harness.replies.filter { $0.edge == EdgeLoopID(1) }.compactMap(\.finished) == [
        [given[1]]
      ])
    harness.share(.release(given))
    harness.publish([Draft("a/1", "three")])
    harness.settleTurns()
    let again = harness.removeAssigned().map { Offset($0.offset) }
    #expect(again.count == 2 && again.first == given[0] && again.last.map(future.contains) == true)
    #expect(ask(.delete) == .some(.groupHasMembers))
    harness.share(.extendExpiry(seconds: 90))
    harness.settleTurns()
    harness.share(.leave(isPermanent: false))
    #expect(
      [ask(.delete), ask(.delete), ask(.finish(given))] == [.some(nil), .some(.noSuchGroup), .some(.noSuchGroup)])
  }

  @Test("A group ends when its last member leaves permanently, and not before")
  func ends() throws {
    let harness = try Harness()
    _ = harness.join()
    _ = harness.join(edge: 2)
    harness.settleTurns()
    let first = harness.share(.leave(isPermanent: true))
    harness.tick()
    harness.settleTurns()
    #expect(harness.answer(first) == .some(nil) && harness.replica.state.groups.count == 1)
    let second = harness.share(.leave(isPermanent: true), edge: 2)
    harness.tick()
    harness.settleTurns()
    #expect(harness.answer(second) == .some(nil) && harness.replica.state.groups.count == 0)
    harness.publish([Draft("a/x", "nobody's")])
    harness.settleTurns()
    // In the same turn as the end of the group: the new group starts from here.
    _ = harness.join()
    harness.settleTurns()
    harness.share(.leave(isPermanent: true))
    harness.publish([Draft("a/x", "its last")])
    harness.tick()
    _ = harness.join()
    harness.settleTurns()
    harness.publish([Draft("a/x", "new")])
    harness.settleTurns()
    #expect(harness.removeAssigned().map(\.payload) == ["new"])
  }

  @Test(
    "A group ends when its last session leaves, a minute after its last edge is lost, or when all stored sessions have expired"
  )
  func endsWithItsSessions() throws {
    let harness = try Harness()
    var groups: Int { harness.replica.state.groups.count }
    func pass(seconds: Int) {
      for _ in 0..<seconds {
        harness.tick(after: 1000)
        harness.settleTurns()
      }
    }
    _ = harness.join()
    harness.settleTurns()
    harness.share(.leave(isPermanent: false))
    harness.tick()
    harness.settleTurns()
    #expect(groups == 0)
    _ = harness.join()
    harness.settleTurns()
    harness.replica.removeEdge(EdgeLoopID(1))
    for _ in 0..<20 { harness.tick() }
    pass(seconds: 50)
    #expect(groups == 1)
    pass(seconds: 15)
    #expect(groups == 0)
    _ = harness.join()
    harness.share(.extendExpiry(seconds: 90))
    harness.settleTurns()
    harness.share(.leave(isPermanent: false))
    pass(seconds: 80)
    #expect(groups == 1)
    pass(seconds: 15)
    #expect(groups == 0)
  }

  @Test(
    "A group also ends if its last session leaves during a change of the leader, unless that is stored",
    arguments: [false, true])
  func endsAtNewLeader(isStored: Bool) throws {
    let harness = try Harness()
    _ = harness.join()
    if isStored { harness.share(.extendExpiry(seconds: 90)) }
    harness.settleTurns()
    try harness.reopen()
    let leaving = harness.share(.leave(isPermanent: false))
    for _ in 0..<50 { harness.tick() }
    harness.settleTurns()
    #expect(harness.answer(leaving) == .some(nil))
    #expect(harness.replica.state.groups.count == (isStored ? 1 : 0))
  }

  @Test("A new leader waits only a moment for an edge that the old one had lost")
  func lostBefore() throws {
    let harness = try Harness()
    _ = harness.join()
    harness.settleTurns()
    harness.publish([Draft("a/x", "1")])
    harness.replica.removeEdge(EdgeLoopID(1))
    for _ in 0..<25 { harness.tick() }
    harness.settleTurns()
    try harness.reopen()
    _ = harness.join(edge: 2)
    for _ in 0..<5 { harness.tick() }
    harness.settleTurns()
    #expect(harness.removeAssigned(edge: 2).map(\.payload) == ["1"])
  }

  @Test("A group beyond the limit is refused, and nothing is stored about it")
  func noRoom() throws {
    let harness = try Harness()
    for number in 0..<GroupLimits.perShard + 3 {
      let name = GroupName(name: Bytes("\(number)"), filter: Harness.group.filter)
      let membership = GroupMembership(members: 1, credit: 1)
      harness.receive(
        ShardRequest(edge: EdgeLoopID(1), ticket: Ticket(UInt64(number + 1)), .group(name, .join(membership))))
      if number % 500 == 0 { harness.settleTurns() }
    }
    harness.settleTurns()
    for number in 0..<GroupLimits.perShard + 3 {
      #expect(harness.answer(Ticket(UInt64(number + 1))) == .some(number < GroupLimits.perShard ? nil : .quotaExceeded))
    }
    #expect(
      harness.replica.gauges[GroupFeature.stored] == GroupLimits.perShard
        && harness.replica.gauges[GroupFeature.members] == GroupLimits.perShard)
  }

  @Test("A group without members is removed after some time, and one with members is not")
  func idles() throws {
    for isMember in [true, false] {
      let harness = try Harness { settings in
        settings.cluster.retention.age = nil
      }
      _ = harness.join()
      harness.settleTurns()
      harness.share(.extendExpiry(seconds: 3 * 24 * 3600))
      harness.settleTurns()
      if !isMember { harness.share(.leave(isPermanent: false)) }
      for _ in 0..<9 {
        harness.tick(after: 24 * 3600 * 1000)
        harness.settleTurns()
      }
      #expect(harness.replica.state.groups.count == (isMember ? 1 : 0))
    }
  }

  @Test(
    "If retention deletes messages of a group without members, one of the members that return receives a gap notice")
  func gap() throws {
    let harness = try Harness { settings in
      settings.cluster.retention = .init(age: .seconds(60), bytes: 20 << 10)
      settings.smallestErasure = 1 << 10
    }
    _ = harness.join()
    harness.share(.extendExpiry(seconds: 3600))
    harness.settleTurns()
    harness.share(.leave(isPermanent: false))
    let payload = String(repeating: "p", count: 400)
    for number in 0..<400 {
      harness.publish([Draft("a/x", "\(number) \(payload)")])
      harness.settleTurns()
      harness.tick()
    }
    for _ in 0..<30 {
      harness.tick(after: 1100)
      harness.settleTurns()
    }
    let first = harness.replica.state.oldestNeeded
    #expect(first > Offset(10))
    _ = harness.join()
    _ = harness.join(edge: 2)
    harness.settleTurns()
    let gaps = harness.replies.compactMap(\.gap)
    #expect(gaps.map(\.to) == [Offset(first.value - 1)] && gaps.map(\.reason) == [.expired])
    let given = harness.removeAssigned() + harness.removeAssigned(edge: 2)
    #expect(given.map(\.offset).min() == first.value)
  }

  @Test("A quiet group stays within the retention, and receives no gap notice if no matching message was deleted")
  func quiet() throws {
    let harness = try Harness { settings in
      settings.cluster.retention = .init(age: .seconds(60), bytes: 20 << 10)
      settings.smallestErasure = 1 << 10
    }
    _ = harness.join()
    harness.settleTurns()
    let payload = String(repeating: "p", count: 400)
    for number in 0..<400 {
      harness.publish([Draft("b", "\(number) \(payload)")])
      harness.settleTurns()
      harness.tick()
      harness.settleTurns()
    }
    #expect(harness.replica.first > Offset(10))
    try harness.reopen()
    harness.settleTurns()
    _ = harness.join()
    harness.publish([Draft("a/x", "its own")])
    harness.settleTurns()
    #expect(harness.replies.compactMap(\.gap) == [])
    #expect(harness.removeAssigned().map(\.payload) == ["its own"])
  }

  // MARK: Several replicas

  @Test("A new leader waits until the edges have reported their messages, assigns the others, and the edges join again")
  func leaderChanges() throws {
    let harness = try ReplicaGroupHarness(3)
    let old = try harness.elect()
    let other = try #require(harness.members.first { $0 !== old })
    #expect(harness.share(.join(GroupMembership(members: 1, credit: 9)), at: other) == .notLeader(old.node))
    harness.share(.join(GroupMembership(members: 1, credit: 9)), at: old)
    harness.share(.join(GroupMembership(members: 1, credit: 9)), from: EdgeLoopID(2), at: old)
    harness.run(milliseconds: 100)
    for number in 0..<6 { _ = try harness.publishUntilAccepted("\(number)") }
    harness.run(milliseconds: 100)
    let one = harness.given(EdgeLoopID(1), by: old)
    let two = harness.given(EdgeLoopID(2), by: old)
    #expect((one + two).map(\.payload).sorted() == ["0", "1", "2", "3", "4", "5"] && one.count == 3)
    harness.share(.acknowledge([Offset(one[0].offset)]), at: old)
    harness.run { harness.isLevel }
    harness.run(milliseconds: 200)
    harness.cut = [old.node]
    harness.run { harness.leader != nil && !old.isServing }
    #expect(old.replies.detachments.keys.sorted() == [1, 2])
    let new = try #require(harness.leader)
    // The first edge still exists and has one of its two messages. The second one is permanently lost. A third one
    // joins.
    harness.share(.join(GroupMembership(members: 1, credit: 9, holding: [Offset(one[1].offset)])), at: new)
    harness.share(.join(GroupMembership(members: 1, credit: 9)), from: EdgeLoopID(3), at: new)
    harness.run(milliseconds: 1000)
    #expect(harness.given(EdgeLoopID(1), by: new).isEmpty && harness.given(EdgeLoopID(3), by: new).isEmpty)
    harness.run(milliseconds: 1500)
    let again = harness.given(EdgeLoopID(1), by: new) + harness.given(EdgeLoopID(3), by: new)
    #expect(Set(again.map(\.offset)) == Set(two.map(\.offset) + [one[2].offset]))
    #expect(again.count == 4)
  }
}

extension ReplicaGroupHarness {
  private static let group = GroupName(name: Bytes("g"), filter: try! Filter("#"))

  /// The error, if the member refuses immediately.
  @discardableResult func share(
    _ operation: GroupOperation, from edge: EdgeLoopID = EdgeLoopID(1), at member: Member
  ) -> ShardError? {
    let ticket = Ticket(random.next())
    let request = ShardRequest(edge: edge, ticket: ticket, .group(ReplicaGroupHarness.group, operation))
    receive(request, at: member)
    return member.replies.detachments[edge.value]
  }

  func given(_ edge: EdgeLoopID, by member: Member) -> [Seen] { member.replies.assigned(to: edge) }
}
