import Core
import FeatureKit
import ShardAPI
import TestSupport
import Testing

@testable import ConsumerGroups

private func lease(_ offset: UInt64, attempt: Int, isClaim: Bool = false) -> LeaseReport {
  LeaseReport(JobAttempt(Offset(offset), attempt), keptFor: isClaim ? .seconds(30) : nil, isClaim: isClaim)
}

@Suite("Assignment of a group's messages") struct GroupAssignmentsTests {
  private let leader = GroupLeader()

  // MARK: Retries

  @Test("A job that waits for its retry holds up no other, and comes back as the next attempt")
  func retry() {
    leader.join(1, credit: 1)
    #expect(leader.assign(upTo: 3) == [1: [1]])
    #expect(leader.change(1, attempt: 1, .retry(after: .seconds(5), reason: "")) == nil)
    // The lease has ended at the edge at the same moment.
    leader.abandon(1, at: 1)
    #expect(leader.assign(upTo: 3) == [1: [2]])
    leader.acknowledge([2])
    leader.wait(.seconds(4))
    #expect(leader.assign(upTo: 3) == [1: [3]])
    leader.acknowledge([3])
    #expect(leader.write() == [2...3])
    leader.wait(.seconds(1))
    #expect(leader.assign(upTo: 3) == [1: [1]] && leader.attempts == [2] && !leader.delivered[0].isSuspect)
  }

  @Test("New jobs and due retries take turns, and each retry gets its turn although the first ones fail again at once")
  func turnsOfRetries() {
    leader.join(1, credit: 1)
    for _ in 1...3 {
      leader.assign(upTo: 3)
      leader.retry(leader.delivered[0], after: .seconds(1))
    }
    leader.wait(.seconds(1))
    var order: [UInt64] = []
    for _ in 0..<8 {
      order += leader.assign(upTo: 100)[1] ?? []
      let job = leader.delivered[0]
      if job.attempt > 1 { leader.retry(job, after: .zero) } else { leader.acknowledge([job.offset.value]) }
    }
    #expect(order == [1, 4, 2, 5, 3, 6, 1, 7])
  }

  @Test("With 20,000 jobs that wait between finished ones, a new job costs one page, and a failover repeats none")
  func manyRetries() {
    leader.join(1)
    while !leader.assign(upTo: 40_000).isEmpty {
      for job in leader.delivered {
        if job.offset.value % 2 == 1 {
          leader.retry(job, after: .seconds(60))
        } else {
          leader.acknowledge([job.offset.value])
        }
      }
      leader.write()
    }
    #expect(leader.assignments.jobs.count == 20_000 && leader.progress.doneRanges.count == 20_000)
    #expect(leader.scheduler.heldBytes == 0)
    let pagesBefore = leader.pagesRead
    #expect(leader.assign(upTo: 40_001) == [1: [40_001]] && leader.pagesRead == pagesBefore + 1)
    leader.acknowledge([40_001])
    #expect(leader.write() == [40_000...40_001])
    leader.scheduler = GroupScheduler()
    leader.join(1)
    var again: [UInt64] = []
    while let offsets = leader.assign(upTo: 40_001)[1] {
      again += offsets
      leader.acknowledge(offsets)
    }
    #expect(again == Array(stride(from: 1, to: 40_000, by: 2)))
  }

  @Test("A retry reads its own page, and not the log between it and the new jobs")
  func readsOfRetries() {
    leader.join(1)
    while let offsets = leader.assign(upTo: 9000)[1] { leader.acknowledge(offsets.filter { $0 != 1 && $0 != 5000 }) }
    let pagesBefore = leader.pagesRead
    for offset in [1, 5000] as [UInt64] { leader.abandon(offset, at: 1) }
    #expect(leader.assign(upTo: 9000) == [1: [1, 5000]] && leader.pagesRead == pagesBefore + 2)
    #expect(leader.delivered.allSatisfy { $0.isSuspect })
  }

  @Test("At its limit, a group begins no new jobs, and still repeats the others")
  func limit() {
    leader.assignments.jobLimit = 3
    leader.join(1)
    #expect(leader.assign(upTo: 9) == [1: [1, 2, 3]] && leader.assignments.isFull)
    leader.abandon(2, at: 1)
    #expect(leader.assign(upTo: 9) == [1: [2]])
    leader.acknowledge([2])
    #expect(leader.assign(upTo: 9) == [1: [4]])
  }

  @Test("The unfinished jobs of all groups of a user stay within the user's share, and leave room for other users")
  func quota() throws {
    let (eve, ann) = (try #require(Owner("user:eve")), try #require(Owner("user:ann")))
    var memory = GroupMemory(ShardMemory(bytes: 64 << 20))
    var limits: [(inOrder: Int, outOfOrder: Int)] = []
    for owner in [eve, eve, eve, ann] {
      limits.append(memory.jobLimits(ofGroupWith: 0, of: owner))
      memory.add(jobs: limits[limits.count - 1].inOrder, for: owner)
    }
    #expect(limits.map(\.inOrder) == [25_000, 4696, 256, 25_000])
    #expect(limits.map(\.outOfOrder) == [3072, 3072, 2816, 3072])
    let stored = MemoryLayout<OffsetRange>.stride + MemoryLayout<StoredRetry>.stride
    #expect(MemoryLayout<GroupJob>.stride + MemoryLayout<OffsetRange>.stride + stored <= GroupMemory.bytesPerJob)
  }

  // MARK: Stored retries

  /// Lets the jobs up to `last` fail once, and continues at a new leader.
  private func failOver(afterFailing last: UInt64, delay: TimeSpan, clockJump: TimeSpan = .zero) {
    leader.join(1)
    leader.assign(upTo: last)
    leader.delivered.forEach { leader.retry($0, after: delay) }
    #expect(leader.writeRetries() == Int(last))
    leader.failOver(clockJump: clockJump)
  }

  @Test("A new leader keeps the delay and the attempt of a failed job, and a job that succeeds stores no retry")
  func retryAtNewLeader() {
    failOver(afterFailing: 2, delay: .seconds(60))
    leader.join(2)
    leader.wait(.seconds(59))
    #expect(leader.assign(upTo: 3) == [2: [3]])
    leader.acknowledge([3])
    leader.wait(.seconds(2))
    #expect(leader.assign(upTo: 3) == [2: [1, 2]] && leader.attempts == [2, 2] && !leader.delivered[0].isSuspect)
    #expect(leader.writeRetries() == 0)
    leader.acknowledge([1])
    leader.write()
    #expect(leader.progress.retries.map(\.offset) == [Offset(2)])
  }

  @Test("At a new leader, new jobs take turns with the retries that are due")
  func turnsAtNewLeader() {
    failOver(afterFailing: 100, delay: .zero)
    leader.join(2, credit: 1)
    var order: [UInt64] = []
    for _ in 0..<8 {
      order += leader.assign(upTo: 200)[2] ?? []
      leader.acknowledge(order.suffix(1))
    }
    #expect(order == [1, 101, 2, 102, 3, 103, 4, 104])
  }

  @Test("A new leader believes that a stored retry is running, but not that the failed attempt is")
  func runningRetryAtNewLeader() {
    failOver(afterFailing: 3, delay: .zero)
    let verdict = leader.join(2, leases: [lease(1, attempt: 2), lease(2, attempt: 1)])
    #expect(verdict.lost.map(\.job.offset) == [Offset(2)])
    #expect(leader.change(3, attempt: 2, .extend(.seconds(30))) == nil)
    #expect(leader.assign(upTo: 3) == [2: [2]] && leader.attempts == [2])
  }

  @Test("A clock that was set back by a year delays a stored retry by 12 hours at most")
  func clockSetBack() {
    failOver(afterFailing: 1, delay: .seconds(5), clockJump: .seconds(-365 * 24 * 3600))
    leader.join(2)
    leader.wait(.seconds(GroupLimits.waitSeconds))
    #expect(leader.assign(upTo: 1) == [2: [1]])
  }

  @Test("A job that is sent again from the dead-letter queue begins with attempt 1, also at the next leader")
  func reopenedRetry() {
    failOver(afterFailing: 1, delay: .zero)
    leader.acknowledge([1])
    leader.reopen(1)
    leader.failOver()
    leader.join(2)
    #expect(leader.assign(upTo: 1) == [2: [1]] && leader.attempts == [1])
  }

  // MARK: Leases

  @Test("A release that arrives twice does not take the job from its next worker", arguments: [false, true])
  func repeatedRelease(atNewLeader: Bool) {
    leader.join(1)
    leader.assign(upTo: 1)
    #expect(leader.change(1, attempt: 1, .release(earlier: 0)) == nil)
    leader.release([1], from: 1)
    if atNewLeader {
      leader.writeRetries()
      leader.failOver()
      leader.join(1)
    }
    #expect(leader.change(1, attempt: 1, .release(earlier: 0)) != nil)
    #expect(leader.assign(upTo: 1) == [1: [1]] && leader.attempts == [1] && leader.delivered[0].releases == 1)
    #expect(leader.change(1, attempt: 1, .release(earlier: 0)) == .attemptOver)
    #expect(leader.change(1, attempt: 1, .release(earlier: 1)) == nil)
  }

  @Test("An extended job outlives its edge, and its attempt counts when the extension ends")
  func extendedWithoutEdge() {
    leader.join(1)
    #expect(leader.assign(upTo: 1) == [1: [1]])
    #expect(leader.change(1, attempt: 1, .extend(.seconds(5))) == nil)
    leader.remove(1)
    leader.join(2)
    for _ in 0..<3 {
      leader.wait(.seconds(4))
      #expect(leader.assign(upTo: 1).isEmpty && leader.change(1, attempt: 1, .extend(.seconds(5))) == nil)
    }
    leader.wait(.seconds(5))
    #expect(leader.assign(upTo: 1) == [2: [1]] && leader.attempts == [2])
  }

  @Test(
    "Only the running attempt of an unfinished job can be changed",
    arguments: [LeaseChange.extend(.seconds(9)), .retry(after: .seconds(9), reason: ""), .release(earlier: 0)])
  func staleChanges(change: LeaseChange) {
    leader.join(1)
    #expect(leader.assign(upTo: 2) == [1: [1, 2]])
    leader.acknowledge([1])
    leader.abandon(2, at: 1)
    #expect(leader.change(2, attempt: 1, change) == .attemptOver)
    #expect(leader.assign(upTo: 2) == [1: [2]])
    #expect([1, 3].map { leader.change(2, attempt: $0, change) } == [.attemptOver, .attemptOver])
    #expect([1, 3].map { leader.change($0, attempt: 1, change) } == [.notInProgress, .notInProgress])
    #expect(leader.change(2, attempt: 2, change) == nil)
  }

  @Test(
    "A new leader takes a worker's word for a job that its predecessor may have assigned", arguments: [false, true])
  func inheritedLease(isClaim: Bool) {
    leader.inherited = Offset(3)
    if isClaim {
      #expect(leader.join(1, leases: [lease(2, attempt: 4, isClaim: true)]).lost == [])
    } else {
      #expect(leader.change(2, attempt: 4, .extend(.seconds(5))) == nil)
      leader.join(1)
    }
    #expect(leader.assign(upTo: 3) == [1: [1, 3]])
    #expect(leader.change(2, attempt: 4, .release(earlier: 0)) == nil)
    leader.release([2], from: 1)
    #expect(leader.assign(upTo: 3) == [1: [2]] && leader.attempts == [4])
  }

  @Test("A job moves with its worker: it uses the credit of the new edge, and the old edge no longer ends it")
  func takeOver() {
    leader.join(1, credit: 1)
    #expect(leader.assign(upTo: 2) == [1: [1]])
    leader.assignments.leave(EdgeIdentity(1))
    let verdict = leader.join(2, credit: 1, leases: [lease(1, attempt: 1, isClaim: true)])
    #expect(verdict.lost == [] && verdict.affected.map(\.edge) == [EdgeIdentity(1)])
    leader.abandon(1, at: 1)
    #expect(leader.assign(upTo: 2).isEmpty)
    leader.acknowledge([1])
    #expect(leader.assign(upTo: 2) == [2: [2]])
  }

  @Test("A worker gains nothing by naming jobs that are finished, not delivered, or in another attempt")
  func falseClaims() {
    leader.join(1, credit: 3)
    #expect(leader.assign(upTo: 9) == [1: [1, 2, 3]])
    leader.acknowledge([1])
    leader.abandon(2, at: 1)
    let named: [(UInt64, Int)] = [(1, 1), (2, 1), (2, 2), (3, 2), (8, 1), (99, 1)]
    let verdict = leader.join(2, credit: 0, leases: named.map { lease($0, attempt: $1, isClaim: true) })
    #expect(
      verdict.lost.map(\.reason) == [
        .notInProgress, .attemptOver, .attemptOver, .attemptOver, .notInProgress, .notInProgress,
      ])
    #expect(verdict.affected.isEmpty && leader.assign(upTo: 9) == [1: [2, 4]])
  }

  @Test("If two edges report a job to a new leader, the later attempt counts", arguments: [[1, 2], [2, 1]])
  func rivalReports(attempts: [Int]) {
    for attempt in attempts { leader.join(UInt64(attempt), leases: [lease(1, attempt: attempt)]) }
    #expect(leader.assignments.jobs[Offset(1)]?.edge == EdgeIdentity(2))
    leader.abandon(1, at: 2)
    #expect(leader.assign(upTo: 1).count == 1 && leader.attempts == [3])
  }

  @Test(
    "A job that its worker is moving to the dead-letter queue stays with the worker, also if its edge reports again")
  func rejected() {
    leader.join(1)
    #expect(leader.assign(upTo: 1) == [1: [1]])
    leader.assignments.reject(Offset(1))
    leader.attach(1)
    #expect(leader.join(1, leases: [lease(1, attempt: 1)]).lost == [])
  }

  // MARK: Edges

  @Test("Edges take turns, in proportion to the number of their members")
  func turns() {
    leader.join(1)
    leader.join(2)
    leader.join(3, members: 2)
    let given = leader.assign(upTo: 40)
    #expect(given.mapValues(\.count) == [1: 10, 2: 10, 3: 20])
    #expect(zip(given[1]!, given[1]!.dropFirst()).allSatisfy { $1 - $0 <= 5 })
    #expect(leader.assignments.members == 4)
  }

  @Test("An edge receives messages up to its limits of number and size, and more after an acknowledgement")
  func credit() {
    leader.join(1, credit: 3)
    #expect(leader.assign(upTo: 3) == [1: [1, 2, 3]] && !leader.assignments.hasCredit)
    leader.acknowledge([2])
    #expect(leader.assign(upTo: 4) == [1: [4]])
    leader.join(2)
    leader.record = Bytes([UInt8](repeating: 0, count: GroupLimits.creditBytes))
    #expect(leader.assign(upTo: 10) == [2: [5]])
    leader.acknowledge([5])
    #expect(leader.assign(upTo: 10) == [2: [6]])
    // A message that only a worker has does not count.
    leader.assignments.forgetCopies(of: [Offset(6)], at: EdgeIdentity(2))
    #expect(leader.assign(upTo: 10) == [2: [7]])
    // An edge that accepts nothing now has no credit, but it still has members.
    leader.acknowledge([7])
    leader.join(2, credit: 0)
    #expect(!leader.assignments.hasCredit && leader.assignments.members == 2)
  }

  @Test("The messages of a lost edge go to the others first and in order, except for acknowledged ones")
  func lostEdge() {
    leader.join(1, credit: 3)
    leader.join(2)
    #expect(leader.assign(upTo: 6) == [1: [1, 3, 5], 2: [2, 4, 6]])
    leader.acknowledge([3])
    leader.remove(1)
    #expect(leader.assign(upTo: 8) == [2: [1, 5, 7, 8]] && leader.attempts == [2, 2, 1, 1])
  }

  @Test("Only released messages are assigned again, and a release by another edge has no effect")
  func release() {
    leader.join(1)
    #expect(leader.assign(upTo: 4) == [1: [1, 2, 3, 4]])
    leader.release([2], from: 9)
    #expect(leader.assign(upTo: 4).isEmpty)
    leader.join(2)
    leader.release([2, 3], from: 1)
    leader.assignments.leave(EdgeIdentity(1))
    #expect(leader.assign(upTo: 5) == [2: [2, 3, 5]] && leader.attempts == [1, 1, 1])
    leader.acknowledge([1, 4])
    #expect(leader.assignments.edges.map(\.edge) == [EdgeIdentity(2)])
  }

  @Test("An edge that joins again keeps the messages that it reports, and the others are assigned again")
  func rejoin() {
    leader.join(1)
    #expect(leader.assign(upTo: 4) == [1: [1, 2, 3, 4]])
    leader.attach(1)
    leader.join(1, holding: [3])
    #expect(leader.assign(upTo: 5) == [1: [1, 2, 4, 5]])
    leader.join(1, members: 3)
    #expect(leader.assign(upTo: 5).isEmpty)
    #expect(leader.assignments.jobs.load(of: EdgeIdentity(1)).count == 5 && leader.assignments.members == 3)
  }

  @Test("A new leader does not assign messages that are done or that edges have, and accepts early acknowledgements")
  func newLeader() {
    leader.acknowledge([12])
    leader.join(1, holding: [4, 11, 15])
    leader.store([OffsetRange(first: Offset(1), last: Offset(10)), OffsetRange(first: Offset(13), last: Offset(13))])
    leader.assignments.begin(after: Offset(10))
    #expect(leader.assignments.jobs.all.map(\.offset) == [Offset(11), Offset(15)])
    #expect(leader.assign(upTo: 16) == [1: [14, 16]])
    leader.acknowledge([15, 14])
    #expect(leader.write() == [12...15])
  }

  // MARK: Finished messages

  @Test("A finished message completes the range around it, up to the next unfinished message")
  func doneRanges() {
    leader.isMessage = { $0 % 10 == 5 }
    leader.join(1)
    leader.assign(upTo: 50)
    leader.acknowledge([25, 35])
    #expect(leader.write() == [16...44])
    leader.acknowledge([45])
    #expect(leader.write() == [16...50])
    #expect(leader.assignments.idleRange(cursor: .zero) == OffsetRange(first: Offset(1), last: Offset(4)))
    leader.acknowledge([5, 15])
    #expect(leader.write() == [1...50] && leader.write().isEmpty)
  }

  @Test("A message that expires before it is assigned again is done")
  func expired() {
    leader.join(1)
    leader.assign(upTo: 4)
    leader.remove(1)
    leader.join(2)
    leader.isMessage = { $0 == 3 }
    #expect(leader.assign(upTo: 9) == [2: [3]] && leader.write() == [1...2, 4...9])
  }

  // MARK: MQTT sessions

  @Test(
    "A session keeps the message that it has claimed, also if a session that lost it claims it afterwards",
    arguments: [false, true])
  func lateClaim(byNewLeader: Bool) {
    leader.join(1, holding: [5])
    leader.release([5], from: 1)
    let owner: UInt64? = byNewLeader ? 20 : nil
    if !byNewLeader {
      leader.join(2, holding: [5])
      #expect(leader.claim(5, by: 20, at: 2) == .granted)
    }
    #expect(leader.claim(5, by: 10, at: 1, owner: owner) == .refused)
    #expect(leader.claim(5, by: 20, at: 2, owner: owner) == .granted)
  }

  @Test("A message that was given up and sent again stays with the session that claims it, also after a reconnect")
  func claimOfReopened() {
    leader.join(1)
    #expect(leader.assign(upTo: 1) == [1: [1]])
    leader.release([1], from: 1)
    #expect(leader.assign(upTo: 1) == [1: [1]])
    leader.acknowledge([1])
    leader.reopen(1)
    #expect(leader.assign(upTo: 1) == [1: [1]])
    #expect(leader.claim(1, by: 7, at: 1) == .granted)
    #expect(leader.claim(1, by: 7, at: 2) == .granted && leader.claim(1, by: 8) == .refused)
  }

  @Test("A session keeps its messages after the loss of its edge, unless another member has received them since")
  func claims() {
    leader.join(1)
    #expect(leader.assign(upTo: 4) == [1: [1, 2, 3, 4]])
    // The loss of the edge is not known yet.
    #expect(leader.claim(4, by: 7) == .granted)
    leader.remove(1)
    leader.join(2)
    #expect(leader.claim(1, by: 7) == .granted)
    #expect(leader.assign(upTo: 4) == [2: [2, 3]])
    #expect(leader.claim(2, by: 7) == .undecided)
    // The member that has received the message since then keeps it.
    #expect(leader.claim(3, by: 9, at: 2) == .granted && leader.claim(3, by: 7) == .refused)
    leader.acknowledge([2])
    #expect(leader.claim(2, by: 7) == .refused)
    // A session may resume several times. Other sessions have no claim.
    #expect(leader.claim(1, by: 7) == .granted && leader.claim(1, by: 8) == .refused)
    #expect(leader.write() == [1...4])
  }

  @Test("A message that a session has claimed is done, even if its edge reports it later")
  func claimBeforeJoin() {
    #expect(leader.claim(3, by: 7, at: 1) == .granted)
    leader.join(1, holding: [3])
    leader.assignments.begin(after: Offset(2))
    leader.remove(1)
    leader.join(2)
    #expect(leader.assign(upTo: 4) == [2: [4]])
  }

  @Test("A session gets its messages even if it resumes before its old edge reports them")
  func claimOvertakesHandOver() {
    leader.join(1)
    #expect(leader.assign(upTo: 1) == [1: [1]])
    leader.remove(1)
    leader.join(2)
    #expect(leader.assign(upTo: 1) == [2: [1]])
    #expect(leader.claim(1, by: 7, at: 3) == .undecided)
    #expect(leader.claim(1, by: 7, at: 2) == .granted)
    #expect(leader.claim(1, by: 7, at: 3) == .granted)
  }

  @Test(
    "Despite changes of edges and leaders, no message is lost or assigned twice, and each has the right attempt",
    arguments: seedsToRun(1...150 as ClosedRange<UInt64>))
  func storm(seed: UInt64) { GroupStorm(seed: seed).run() }
}

/// Random edges, workers, leaders and log entries.
private final class GroupStorm {
  let seed: UInt64
  var random: SeededGenerator
  let leader = GroupLeader()
  /// The messages of each edge.
  var edges: [UInt64: Set<UInt64>] = [:]
  var wanted: Set<UInt64> = []
  var done: Set<UInt64> = []
  /// The running or next attempt of each message, if that is not the first.
  var attempts: [UInt64: Int] = [:]
  var end: UInt64 = 0
  var lastEdge: UInt64 = 0
  /// The messages that sessions of lost edges have in progress, since the leader started.
  var left: Set<UInt64> = []

  init(seed: UInt64) {
    self.seed = seed
    random = SeededGenerator(seed: seed)
    leader.isMessage = { [unowned self] in wanted.contains($0) }
    leader.publisher = { seed % 2 == 0 ? nil : $0 % 7 }
  }

  func run() {
    for _ in 0..<400 { step() }
    // All remaining edges acknowledge all their messages.
    join()
    for _ in 0..<1000 where done != wanted {
      leader.wait(.seconds(1))
      giveOut()
      for number in edges.keys.sorted() { acknowledge(number, edges[number]!.sorted()) }
    }
    giveOut()
    write()
    #expect(done == wanted, "seed \(seed): lost \(wanted.subtracting(done).sorted())")
    #expect(leader.progress.cursor == Offset(end), "seed \(seed)")
  }

  private func step() {
    leader.wait(.milliseconds(100))
    let numbers = edges.keys.sorted()
    guard !numbers.isEmpty else { return join() }
    let number = numbers[random.below(numbers.count)]
    let some = edges[number]!.sorted().filter { _ in random.below(2) == 0 }
    switch random.below(16) {
    case 0, 1, 2:
      for _ in 0..<random.below(6) {
        end += 1
        if random.below(3) > 0 { wanted.insert(end) }
      }
    case 3: if edges.count < 4 { join() }
    case 4:
      left.formUnion(some)
      for offset in edges.removeValue(forKey: number)! { attempts[offset, default: 1] += 1 }
      leader.remove(number)
    case 5:
      edges[number]!.subtract(some)
      leader.release(some, from: number)
    case 6, 7: acknowledge(number, some)
    case 8: write()
    case 9 where random.below(4) == 0: changeLeader()
    case 10:
      leader.attach(number)
      join(number)
    case 11 where !left.isEmpty: resumeSession()
    case 12: for offset in some { fail(offset, at: number) }
    case 13: move(some, from: number, to: numbers[random.below(numbers.count)])
    default: giveOut(rounds: random.below(3))
    }
  }

  private func lease(_ offset: UInt64, isClaim: Bool = false) -> LeaseReport {
    LeaseReport(JobAttempt(Offset(offset), attempts[offset] ?? 1), isClaim: isClaim)
  }

  private func join() {
    lastEdge += 1
    edges[lastEdge] = []
    join(lastEdge)
  }

  private func join(_ number: UInt64, claiming claims: [UInt64] = []) {
    let leases = edges[number]!.sorted().map { lease($0, isClaim: claims.contains($0)) }
    let verdict = leader.join(number, members: 1 + random.below(3), credit: 1 + random.below(12), leases: leases)
    #expect(verdict.lost == [], "seed \(seed)")
  }

  private func move(_ offsets: [UInt64], from old: UInt64, to new: UInt64) {
    edges[old]!.subtract(offsets)
    edges[new]!.formUnion(offsets)
    join(new, claiming: offsets)
    if old != new { leader.release(offsets, from: old) }
  }

  private func fail(_ offset: UInt64, at number: UInt64) {
    if random.below(2) == 0 {
      let retry = LeaseChange.retry(after: .milliseconds(random.below(3000)), reason: "")
      #expect(leader.change(offset, attempt: attempts[offset] ?? 1, retry) == nil, "seed \(seed)")
    }
    leader.abandon(offset, at: number)
    edges[number]!.remove(offset)
    attempts[offset, default: 1] += 1
  }

  private func resumeSession() {
    let offset = left.sorted()[random.below(left.count)]
    left.remove(offset)
    guard !done.contains(offset), leader.claim(offset, by: 1, at: 0) == .granted else { return }
    #expect(!edges.values.contains { $0.contains(offset) }, "seed \(seed): \(offset) is at an edge")
    done.insert(offset)
  }

  private func giveOut(rounds: Int = .max) {
    leader.assign(upTo: end, rounds: rounds)
    for job in leader.delivered {
      let offset = job.offset.value
      #expect(!done.contains(offset), "seed \(seed): \(offset) was done")
      #expect(!edges.values.contains { $0.contains(offset) }, "seed \(seed): \(offset) is at an edge")
      #expect(job.attempt == attempts[offset] ?? 1, "seed \(seed): the attempt of \(offset)")
      edges[job.edge!.value]!.insert(offset)
    }
  }

  private func acknowledge(_ number: UInt64, _ offsets: [UInt64]) {
    edges[number]!.subtract(offsets)
    done.formUnion(offsets)
    leader.acknowledge(offsets)
  }

  private func write() {
    leader.write()
    leader.assignments.idleRange(cursor: leader.progress.cursor).map { leader.store([$0]) }
    let progress = leader.progress
    #expect(wanted.subtracting(done).allSatisfy { !progress.isDone(Offset($0)) }, "seed \(seed): a message is not done")
  }

  /// The edges repeat acknowledgements that were not written. The new leader receives them before it assigns anything.
  /// The attempt of a lost edge counts only when the job is assigned again, so the new leader does not know of it.
  private func changeLeader() {
    let (unwritten, cursor) = (leader.assignments.acknowledged, leader.progress.cursor)
    left.removeAll()
    for job in leader.assignments.jobs.all where job.edge == nil && job.isInAttempt {
      attempts[job.offset.value, default: 1] -= 1
    }
    leader.writeRetries()
    leader.failOver()
    if random.below(2) == 0 { leader.assignments.begin(after: cursor) }
    leader.assignments.acknowledge(unwritten)
    for number in edges.keys.sorted() { join(number) }
    leader.assignments.begin(after: cursor)
  }
}
