import Core
import FeatureKit
import FeatureKit
import ShardAPI
import TestSupport
import Testing

@testable import Shard
@testable import ConsumerGroups

@Suite("Assignment of a group's messages") struct GroupAssignmentsTests {
  private func join(_ members: Int = 1, credit: Int = 256, holding: [UInt64] = []) -> GroupMembership {
    GroupMembership(members: members, credit: credit, holding: holding.map { Offset($0) })
  }

  @Test(
    "A session keeps the message that it has claimed, also if a session that lost it claims it afterwards",
    arguments: [false, true])
  func lateClaim(byNewLeader: Bool) {
    var assignments = GroupAssignments()
    let message = Offset(5)
    let first = EdgeIdentity(1)
    let second = EdgeIdentity(2)
    assignments.join(first, GroupMembership(members: 1, credit: 9, holding: [message]))
    assignments.release(first, [message])
    var owner: UInt64?
    if byNewLeader {
      owner = 20
    } else {
      assignments.join(second, GroupMembership(members: 1, credit: 9, holding: [message]))
      #expect(assignments.claim(message, by: 20, at: second) == .granted)
    }
    #expect(assignments.claim(message, by: 10, at: first, owner: owner) == .refused)
    #expect(assignments.claim(message, by: 20, at: second, owner: owner) == .granted)
  }

  @Test("A message that was given up and sent again stays with the session that claims it, also after a reconnect")
  func claimOfReopened() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 1) == [1: [1]])
    leader.assignments.release(EdgeIdentity(1), [Offset(1)])
    #expect(leader.assign(upTo: 1) == [1: [1]])
    leader.assignments.acknowledge([Offset(1)])
    leader.assignments.reopen(Offset(1))
    #expect(leader.assign(upTo: 1) == [1: [1]])
    #expect(leader.claim(1, by: 7, at: 1) == .granted)
    #expect(leader.claim(1, by: 7, at: 2) == .granted && leader.claim(1, by: 8) == .refused)
  }

  @Test("A message that waits for its retry holds up no other, and comes back as the next attempt")
  func retry() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join(credit: 1))
    #expect(leader.assign(upTo: 3) == [1: [1]])
    #expect(leader.change(1, attempt: 1, .retry(after: .seconds(5), reason: "")) == nil)
    // The lease has ended at the edge at the same moment.
    leader.assignments.countFailure(of: [Offset(1)])
    leader.release(EdgeIdentity(1), [Offset(1)])
    #expect(leader.assign(upTo: 3) == [1: [2]])
    leader.acknowledge([Offset(2)])
    leader.wait(.seconds(4))
    #expect(leader.assign(upTo: 3) == [1: [3]])
    leader.acknowledge([Offset(3)])
    #expect(leader.removeDone(cursor: .zero) == [OffsetRange(first: Offset(2), last: Offset(3))])
    leader.wait(.seconds(1))
    #expect(leader.assign(upTo: 3) == [1: [1]])
    #expect(leader.assignments.failures(at: EdgeIdentity(1)) == [Offset(1): 1])
    #expect(leader.assignments.retried(at: EdgeIdentity(1)) == [Offset(1)])
  }

  @Test("An extended message outlives its edge, and its attempt counts when the extension ends")
  func extendedWithoutEdge() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 1) == [1: [1]])
    #expect(leader.change(1, attempt: 1, .extend(.seconds(5))) == nil)
    leader.remove(EdgeIdentity(1))
    leader.join(EdgeIdentity(2), join())
    for _ in 0..<3 {
      leader.wait(.seconds(4))
      #expect(leader.assign(upTo: 1).isEmpty && leader.change(1, attempt: 1, .extend(.seconds(5))) == nil)
    }
    leader.wait(.seconds(5))
    #expect(leader.assign(upTo: 1) == [2: [1]] && leader.assignments.failures(at: EdgeIdentity(2)) == [Offset(1): 1])
  }

  @Test(
    "Only the running attempt of an unfinished message can be changed",
    arguments: [LeaseChange.extend(.seconds(9)), .retry(after: .seconds(9), reason: ""), .release])
  func staleChanges(change: LeaseChange) {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 2) == [1: [1, 2]])
    leader.acknowledge([Offset(1)])
    leader.assignments.countFailure(of: [Offset(2)])
    leader.release(EdgeIdentity(1), [Offset(2)])
    #expect(leader.change(2, attempt: 1, change) == .attemptIsOver)
    #expect(leader.assign(upTo: 2) == [1: [2]])
    #expect([1, 3].map { leader.change(2, attempt: $0, change) } == [.attemptIsOver, .attemptIsOver])
    #expect([1, 3].map { leader.change($0, attempt: 1, change) } == [.notInProgress, .notInProgress])
    #expect(leader.change(2, attempt: 2, change) == nil)
  }

  @Test("A new leader takes a worker's word for a message that its predecessor may have assigned")
  func inheritedLease() {
    let leader = Leader()
    leader.inherited = Offset(3)
    #expect(leader.change(2, attempt: 4, .extend(.seconds(5))) == nil)
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 3) == [1: [1, 3]])
    #expect(leader.change(2, attempt: 4, .release) == nil)
    leader.wait(.zero)
    #expect(leader.assign(upTo: 3) == [1: [2]] && leader.assignments.failures(at: EdgeIdentity(1)) == [Offset(2): 3])
  }

  @Test("After the retry of an old message, the scan continues where it was, and does not read the log in between")
  func skipsAfterRetry() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 9000) { $0 == 1 || $0 == 5000 } == [1: [1, 5000]])
    leader.release(EdgeIdentity(1), [Offset(1), Offset(5000)])
    for (offset, next) in [(Offset(1), Offset(4999)), (Offset(5000), Offset(9000))] {
      #expect(leader.offer(offset, bytes: 1, isDone: false) == .assign(EdgeIdentity(1)))
      leader.assignments.skipToNextWaiting()
      #expect(leader.assignments.position == next)
    }
  }

  @Test("Edges take turns, in proportion to the number of their members")
  func turns() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    leader.join(EdgeIdentity(2), join())
    leader.join(EdgeIdentity(3), join(2))
    let given = leader.assign(upTo: 40)
    #expect(given.mapValues(\.count) == [1: 10, 2: 10, 3: 20])
    #expect(zip(given[1]!, given[1]!.dropFirst()).allSatisfy { $1 - $0 <= 5 })
    #expect(leader.assignments.members == 4)
  }

  @Test("An edge receives messages up to its limits of number and size, and more after an acknowledgement")
  func credit() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join(credit: 3))
    #expect(leader.assign(upTo: 10) == [1: [1, 2, 3]])
    #expect(!leader.assignments.canAssign)
    leader.acknowledge([Offset(2)])
    #expect(leader.assign(upTo: 10) == [1: [4]])
    leader.join(EdgeIdentity(2), join())
    #expect(leader.offer(Offset(5), bytes: GroupLimits.creditBytes, isDone: false) == .assign(EdgeIdentity(2)))
    #expect(leader.offer(Offset(6), bytes: 1, isDone: false) == .wait)
    leader.acknowledge([Offset(5)])
    #expect(leader.offer(Offset(6), bytes: 1, isDone: false) == .assign(EdgeIdentity(2)))
    // An edge that accepts nothing now has no credit, but it still has members.
    leader.join(EdgeIdentity(2), join(credit: 0))
    #expect(!leader.assignments.canAssign && leader.assignments.members == 2)
  }

  @Test("The assigned messages of a group are limited, even if the edges would accept more")
  func pendingBound() {
    let leader = Leader()
    for edge in 1...8 as ClosedRange<UInt64> { leader.join(EdgeIdentity(edge), join()) }
    let given = leader.assign(upTo: 5000)
    #expect(given.values.reduce(0) { $0 + $1.count } == GroupLimits.pending)
    #expect(!leader.assignments.canAssign)
    leader.remove(EdgeIdentity(1))
    #expect(leader.assignments.canAssign)
    #expect(leader.assign(upTo: 5000).values.reduce(0) { $0 + $1.count } == given[1]!.count)
  }

  @Test("The messages of a lost edge go to the others first and in order, except for acknowledged ones")
  func lostEdge() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join(credit: 3))
    leader.join(EdgeIdentity(2), join())
    let first = leader.assign(upTo: 6)
    #expect(first == [1: [1, 3, 5], 2: [2, 4, 6]])
    leader.acknowledge([Offset(3)])
    leader.remove(EdgeIdentity(1))
    #expect(leader.assign(upTo: 8) == [2: [1, 5, 7, 8]])
  }

  @Test("Only released messages are assigned again, and a release by another edge has no effect")
  func release() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 4) == [1: [1, 2, 3, 4]])
    leader.release(EdgeIdentity(9), [Offset(2)])
    #expect(leader.assign(upTo: 4).isEmpty)
    leader.join(EdgeIdentity(2), join())
    leader.release(EdgeIdentity(1), [Offset(2), Offset(3)])
    leader.leave(EdgeIdentity(1))
    #expect(leader.assign(upTo: 5) == [2: [2, 3, 5]])
    leader.acknowledge([Offset(1), Offset(4)])
    #expect(leader.assignments.edges.map(\.edge) == [EdgeIdentity(2)])
  }

  @Test("An edge that joins again keeps the messages that it reports, and the others are assigned again")
  func rejoin() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 4) == [1: [1, 2, 3, 4]])
    leader.assignments.handle(.attached(EdgeIdentity(1)))
    leader.join(EdgeIdentity(1), join(holding: [3]))
    #expect(leader.assign(upTo: 5) == [1: [1, 2, 4, 5]])
    leader.join(EdgeIdentity(1), join(3))
    #expect(leader.assign(upTo: 5).isEmpty)
    #expect(leader.assignments.edges[0].count == 5 && leader.assignments.members == 3)
  }

  @Test("A new leader does not assign messages that are done or that edges have, and accepts early acknowledgements")
  func newLeader() {
    let leader = Leader()
    leader.acknowledge([Offset(12)])
    leader.join(EdgeIdentity(1), join(holding: [4, 11, 15]))
    leader.begin(after: Offset(10))
    #expect(leader.assignments.pending.map(\.offset) == [Offset(11), Offset(15)])
    var given: [UInt64] = []
    for offset in 11...16 as ClosedRange<UInt64> {
      if leader.offer(Offset(offset), bytes: 1, isDone: offset == 13) == .assign(EdgeIdentity(1)) {
        given.append(offset)
      }
    }
    #expect(given == [14, 16])
    leader.acknowledge([15, 14].map { Offset($0) })
    #expect(leader.removeDone(cursor: Offset(10)) == [OffsetRange(first: Offset(12), last: Offset(15))])
  }

  @Test("A finished message completes the range around it, up to the next unfinished message")
  func doneRanges() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    _ = leader.assign(upTo: 50) { $0 % 10 == 5 }
    leader.acknowledge([Offset(25), Offset(35)])
    #expect(leader.removeDone(cursor: .zero) == [OffsetRange(first: Offset(16), last: Offset(44))])
    leader.acknowledge([Offset(45)])
    #expect(leader.removeDone(cursor: .zero) == [OffsetRange(first: Offset(16), last: Offset(50))])
    #expect(leader.assignments.idleRange(cursor: .zero) == OffsetRange(first: Offset(1), last: Offset(4)))
    leader.acknowledge([Offset(5), Offset(15)])
    #expect(leader.removeDone(cursor: .zero) == [OffsetRange(first: Offset(1), last: Offset(50))])
    #expect(leader.removeDone(cursor: Offset(50)).isEmpty)
  }

  @Test("A message that expires before it is assigned again is done")
  func expired() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    _ = leader.assign(upTo: 4)
    leader.remove(EdgeIdentity(1))
    leader.join(EdgeIdentity(2), join())
    #expect(leader.offer(Offset(3), bytes: 1, isDone: false) == .assign(EdgeIdentity(2)))
    #expect(leader.removeDone(cursor: .zero) == [OffsetRange(first: Offset(1), last: Offset(2))])
    leader.assignments.finishScan(at: Offset(9))
    #expect(leader.assignments.position == Offset(9) && leader.assignments.pending.map(\.offset) == [Offset(3)])
  }

  @Test("A session keeps its messages after the loss of its edge, unless another member has received them since")
  func claims() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 4) == [1: [1, 2, 3, 4]])
    // The loss of the edge is not known yet.
    #expect(leader.claim(4, by: 7) == .granted)
    leader.remove(EdgeIdentity(1))
    leader.join(EdgeIdentity(2), join())
    #expect(leader.claim(1, by: 7) == .granted)
    #expect(leader.assign(upTo: 4) == [2: [2, 3]])
    #expect(leader.claim(2, by: 7) == .undecided)
    // The member that has received the message since then keeps it.
    #expect(leader.claim(3, by: 9, at: 2) == .granted && leader.claim(3, by: 7) == .refused)
    leader.acknowledge([Offset(2)])
    #expect(leader.claim(2, by: 7) == .refused)
    // A session may resume several times. Other sessions have no claim.
    #expect(leader.claim(1, by: 7) == .granted && leader.claim(1, by: 8) == .refused)
    #expect(leader.removeDone(cursor: .zero) == [OffsetRange(first: Offset(1), last: Offset(4))])
  }

  @Test("A message that a session has claimed is done, even if its edge reports it later")
  func claimBeforeJoin() {
    var assignments = GroupAssignments()
    #expect(assignments.claim(Offset(3), by: 7, at: EdgeIdentity(1)) == .granted)
    assignments.join(EdgeIdentity(1), join(holding: [3]))
    assignments.begin(after: Offset(2))
    assignments.remove(EdgeIdentity(1))
    assignments.join(EdgeIdentity(2), join())
    #expect(assignments.offer(Offset(3), bytes: 1, isDone: true) == .skip)
    #expect(assignments.offer(Offset(4), bytes: 1, isDone: false) == .assign(EdgeIdentity(2)))
  }

  @Test("A session gets its messages even if it resumes before its old edge reports them")
  func claimOvertakesHandOver() {
    let leader = Leader()
    leader.join(EdgeIdentity(1), join())
    #expect(leader.assign(upTo: 1) == [1: [1]])
    leader.remove(EdgeIdentity(1))
    leader.join(EdgeIdentity(2), join())
    #expect(leader.assign(upTo: 1) == [2: [1]])
    #expect(leader.claim(1, by: 7, at: 3) == .undecided)
    #expect(leader.claim(1, by: 7, at: 2) == .granted)
    #expect(leader.claim(1, by: 7, at: 3) == .granted)
  }

  @Test(
    "Despite changes of edges and leaders, no message is lost or assigned twice while its edge exists",
    arguments: seedsToRun(1...150 as ClosedRange<UInt64>))
  func storm(seed: UInt64) { GroupStorm(seed: seed).run() }
}

/// The assignments of a leader, and a log in which every offset matches.
private final class Leader {
  var assignments = GroupAssignments()
  var inherited = Offset.zero
  private var now = Instant(nanoseconds: 0)

  func wait(_ time: TimeSpan) {
    now = now + time
    assignments.endReservations(at: now)
  }

  func change(_ offset: UInt64, attempt: Int, _ change: LeaseChange) -> ShardError? {
    assignments.changeLease(of: Offset(offset), attempt: attempt, change, at: now, .blank, inherited: inherited).refusal
  }

  func join(_ edge: EdgeIdentity, _ membership: GroupMembership) { assignments.join(edge, membership) }
  func leave(_ edge: EdgeIdentity) { assignments.leave(edge) }
  func remove(_ edge: EdgeIdentity) { assignments.remove(edge) }
  func release(_ edge: EdgeIdentity, _ offsets: [Offset]) {
    assignments.release(edge, offsets)
  }
  func acknowledge(_ offsets: [Offset]) { assignments.acknowledge(offsets) }
  func begin(after cursor: Offset) { assignments.begin(after: cursor) }
  func offer(_ offset: Offset, bytes: Int, isDone: Bool) -> GroupAssignments.Decision {
    assignments.offer(offset, bytes: bytes, isDone: isDone)
  }
  func claim(_ offset: UInt64, by session: UInt64, at edge: UInt64 = 3) -> GroupAssignments.ClaimResult {
    assignments.claim(Offset(offset), by: session, at: EdgeIdentity(edge))
  }
  func removeDone(cursor: Offset) -> [OffsetRange] { assignments.removeDone(cursor: cursor) }

  /// Assigns all messages that are available.
  func assign(upTo end: UInt64, wanted: (UInt64) -> Bool = { _ in true }) -> [UInt64: [UInt64]] {
    var given: [UInt64: [UInt64]] = [:]
    for offset in assignments.position.value + 1..<end + 1 where wanted(offset) {
      switch offer(Offset(offset), bytes: 100, isDone: false) {
      case .assign(let edge): given[edge.value, default: []].append(offset)
      case .skip: break
      case .wait: return given
      }
    }
    assignments.finishScan(at: Offset(end))
    return given
  }
}

/// Random edges, leaders and log entries. The progress is stored in a table, as in a replica.
private final class GroupStorm {
  struct Edge {
    var holding: Set<UInt64> = []
    var isJoined = true
  }

  let seed: UInt64
  var random: SeededGenerator
  let group = GroupName(name: Bytes("g"), filter: try! Filter("#"))
  var table = GroupTable()
  var assignments = GroupAssignments()
  var edges: [UInt64: Edge] = [:]
  var wanted: Set<UInt64> = []
  var done: Set<UInt64> = []
  var end: UInt64 = 0
  var lastEdge: UInt64 = 0
  var given = 0
  /// The messages that sessions of lost edges have in progress, since the leader started.
  var left: Set<UInt64> = []

  init(seed: UInt64) {
    self.seed = seed
    random = SeededGenerator(seed: seed)
    _ = table.apply(.open(group), at: .zero, time: WallTime(milliseconds: 0))
  }

  func run() {
    for _ in 0..<400 { step() }
    // All remaining edges acknowledge all their messages.
    join()
    for _ in 0..<1000 where done != wanted {
      giveOut()
      for number in edges.keys.sorted() { acknowledge(number, Array(edges[number]!.holding)) }
    }
    write()
    #expect(done == wanted, "seed \(seed): lost \(wanted.subtracting(done).sorted())")
    #expect(table[group]!.cursor == Offset(end) || wanted.isEmpty, "seed \(seed)")
    #expect(given >= wanted.count)
  }

  private func step() {
    let numbers = edges.keys.sorted()
    switch random.below(12) {
    case 0, 1, 2:
      for _ in 0..<random.below(6) {
        end += 1
        if random.below(3) > 0 { wanted.insert(end) }
      }
    case 3: if edges.count < 4 { join() }
    case 4 where !numbers.isEmpty:
      let gone = numbers[random.below(numbers.count)]
      left.formUnion(edges[gone]!.holding.filter { _ in random.below(2) == 0 })
      edges[gone] = nil
      assignments.remove(EdgeIdentity(gone))
    case 5 where !numbers.isEmpty:
      let number = numbers[random.below(numbers.count)]
      let back = edges[number]!.holding.sorted().filter { _ in random.below(2) == 0 }
      edges[number]!.holding.subtract(back)
      assignments.release(EdgeIdentity(number), back.map { Offset($0) })
    case 6 where !numbers.isEmpty, 7 where !numbers.isEmpty:
      let number = numbers[random.below(numbers.count)]
      acknowledge(number, edges[number]!.holding.sorted().filter { _ in random.below(3) > 0 })
    case 8: write()
    case 11 where !left.isEmpty:
      let offset = left.sorted()[random.below(left.count)]
      left.remove(offset)
      guard assignments.claim(Offset(offset), by: 1, at: EdgeIdentity(0)) == .granted else { return }
      #expect(!done.contains(offset), "seed \(seed): \(offset) belonged to another member")
      for (number, other) in edges {
        #expect(!other.holding.contains(offset), "seed \(seed): \(offset) is at \(number)")
      }
      done.insert(offset)
    case 9 where random.below(4) == 0: changeLeader()
    case 10 where !numbers.isEmpty:
      let number = numbers[random.below(numbers.count)]
      assignments.handle(.attached(EdgeIdentity(number)))
      join(number)
    default: giveOut()
    }
  }

  private func join() {
    lastEdge += 1
    edges[lastEdge] = Edge()
    join(lastEdge)
  }

  private func join(_ number: UInt64) {
    let edge = edges[number]!
    let membership = GroupMembership(
      members: 1 + random.below(3), credit: 1 + random.below(12),
      holding: edge.holding.sorted().map { Offset($0) })
    assignments.join(EdgeIdentity(number), membership)
  }

  private func giveOut() {
    let place = table[group]!
    guard assignments.position.value < end else { return }
    for offset in assignments.position.value + 1...end where wanted.contains(offset) {
      switch assignments.offer(Offset(offset), bytes: 1, isDone: place.isDone(Offset(offset))) {
      case .wait: return
      case .skip: continue
      case .assign(let edge):
        given += 1
        #expect(!done.contains(offset), "seed \(seed): \(offset) was done")
        for (number, other) in edges {
          #expect(!other.holding.contains(offset), "seed \(seed): \(offset) is at \(number)")
        }
        edges[edge.value]!.holding.insert(offset)
      }
    }
    assignments.finishScan(at: Offset(end))
  }

  private func acknowledge(_ number: UInt64, _ offsets: [UInt64]) {
    edges[number]!.holding.subtract(offsets)
    done.formUnion(offsets)
    assignments.acknowledge(offsets.map { Offset($0) })
  }

  private func write() {
    let ranges = assignments.removeDone(cursor: table[group]!.cursor)
    for range in ranges {
      for offset in range.first.value...range.last.value where wanted.contains(offset) {
        #expect(done.contains(offset), "seed \(seed): \(offset) is not done")
      }
    }
    #expect(table.apply(.acknowledge(group, ranges), at: .zero, time: WallTime(milliseconds: 0)).refusal == nil)
    if let idle = assignments.idleRange(cursor: table[group]!.cursor) {
      #expect(table.apply(.acknowledge(group, [idle]), at: .zero, time: WallTime(milliseconds: 0)).refusal == nil)
    }
  }

  /// The edges repeat acknowledgements that were not written. The new leader receives them before it assigns anything.
  private func changeLeader() {
    let unwritten = assignments.acknowledged
    left.removeAll()
    assignments = GroupAssignments()
    if random.below(2) == 0 { assignments.begin(after: table[group]!.cursor) }
    assignments.acknowledge(unwritten)
    for number in edges.keys.sorted() {
      assignments.handle(.attached(EdgeIdentity(number)))
      join(number)
    }
    assignments.begin(after: table[group]!.cursor)
  }
}
