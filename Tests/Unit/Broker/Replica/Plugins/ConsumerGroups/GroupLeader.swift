import Core
import FeatureKit
import ShardAPI
import Testing

@testable import ConsumerGroups

/// The real scheduler and table of one group, with a model of the log. Edges and offsets are plain numbers.
final class GroupLeader {
  private static let name = GroupName(name: Bytes("g"), filter: try! Filter("#"))
  private static let messagesPerPage = 16

  var scheduler = GroupScheduler()
  var inherited = Offset.zero
  /// Which entries of the log are messages of the group, and who has published them.
  var isMessage: (UInt64) -> Bool = { _ in true }
  var publisher: (UInt64) -> UInt64? = { _ in nil }
  var record = Bytes("job")
  private(set) var now = Instant(nanoseconds: 0)
  private(set) var pagesRead = 0
  /// The jobs of the last call of `assign`, in the order in which each edge gets them.
  private(set) var delivered: [GroupJob] = []
  private var table = GroupTable()

  init() { _ = table.apply(.open(Self.name), at: .zero, time: .blank) }

  var assignments: GroupAssignments {
    _read { yield scheduler.assignments }
    _modify { yield &scheduler.assignments }
  }

  var progress: GroupProgress { table[Self.name]! }
  var attempts: [Int] { delivered.map(\.attempt) }
  private var context: GroupAssignments.Context { .init(now: now, progress: progress, inherited: inherited) }

  func wait(_ time: TimeSpan) { now = now + time }

  @discardableResult
  func join(_ edge: UInt64, members: Int = 1, credit: Int = 256, holding: [UInt64] = [], leases: [LeaseReport] = [])
    -> GroupAssignments.Verdict
  {
    let membership = GroupMembership(
      members: members, credit: credit, holding: holding.map { Offset($0) }, leases: leases)
    let context = context
    return assignments.join(EdgeIdentity(edge), membership, context)
  }

  func remove(_ edge: UInt64) { assignments.remove(EdgeIdentity(edge), at: now) }
  func attach(_ edge: UInt64) { assignments.handle(.attached(EdgeIdentity(edge)), at: now) }
  func acknowledge(_ offsets: [UInt64]) { assignments.acknowledge(offsets.map { Offset($0) }) }

  func release(_ offsets: [UInt64], from edge: UInt64) {
    assignments.release(offsets.map { Offset($0) }, from: EdgeIdentity(edge), at: now)
  }

  /// The lease ends at the edge.
  func abandon(_ offset: UInt64, at edge: UInt64) {
    let job = JobAttempt(Offset(offset), assignments.jobs[Offset(offset)]?.attempt ?? 1)
    assignments.countFailure(of: [job], from: EdgeIdentity(edge), at: now)
    release([offset], from: edge)
  }

  func change(_ offset: UInt64, attempt: Int, _ change: LeaseChange) -> LostJob.Reason? {
    let context = context
    return assignments.changeLeases(of: [JobAttempt(Offset(offset), attempt)], change, context).lost.first?.reason
  }

  /// The worker asks for a retry, and its edge returns the job.
  func retry(_ job: GroupJob, after delay: TimeSpan) {
    #expect(change(job.offset.value, attempt: job.attempt, .retry(after: delay, reason: "")) == nil)
    release([job.offset.value], from: job.edge!.value)
  }

  func claim(_ offset: UInt64, by session: UInt64, at edge: UInt64 = 3, owner: UInt64? = nil)
    -> GroupAssignments.ClaimResult
  {
    assignments.claim(Offset(offset), by: session, at: EdgeIdentity(edge), owner: owner)
  }

  /// Stores the acknowledgements, and returns their ranges.
  @discardableResult func write() -> [ClosedRange<UInt64>] {
    let cursor = progress.cursor
    let ranges = assignments.removeDone(cursor: cursor)
    store(ranges)
    return ranges.map { $0.first.value...$0.last.value }
  }

  func store(_ ranges: [OffsetRange]) {
    #expect(table.apply(.markDone(Self.name, ranges), at: .zero, time: .blank).refusal == nil)
  }

  private var time: WallTime { WallTime(milliseconds: now.nanoseconds / 1_000_000) }

  /// Returns how many retries were stored.
  @discardableResult func writeRetries() -> Int {
    var count = 0
    while assignments.jobs.hasUnstored {
      let (now, time) = (now, time)
      let retries = assignments.removeUnstoredRetries(at: now, time: time)
      #expect(table.apply(.storeRetries(Self.name, retries), at: .zero, time: .blank).refusal == nil)
      count += retries.count
    }
    return count
  }

  /// Continues as a new leader, which knows only the table. Its shard's clock is `clockJump` ahead.
  func failOver(clockJump: TimeSpan = .zero) {
    let jumped = WallTime(milliseconds: time.milliseconds + Int64(clockJump.milliseconds))
    scheduler = GroupScheduler(restoring: progress.retries.map { GroupJob(restoring: $0, at: now, time: jumped) })
  }

  func reopen(_ offset: UInt64) {
    #expect(table.apply(.markUndone(Self.name, Offset(offset)), at: .zero, time: .blank).refusal == nil)
    assignments.reopen(Offset(offset))
  }

  /// Reads and assigns until nothing more happens, or for a number of rounds with one read for each scan. Returns the
  /// offsets by edge.
  @discardableResult func assign(upTo end: UInt64, rounds: Int = .max) -> [UInt64: [UInt64]] {
    let (progress, committed) = (progress, Offset(end))
    scheduler.beginTurn(at: now, progress, end: committed)
    delivered = []
    guard scheduler.mayHaveWork(progress, end: committed) else { return [:] }
    var round = 0
    repeat {
      for (_, deliveries) in scheduler.assign(progress, end: committed, isDeleted: { _ in false }) {
        delivered += deliveries.map(\.job)
      }
      round += 1
    } while round <= rounds && GroupScan.Kind.allCases.count(where: { read($0, progress, committed) }) > 0
    return Dictionary(grouping: delivered) { $0.edge!.value }.mapValues { $0.map(\.offset.value) }
  }

  private func read(_ kind: GroupScan.Kind, _ progress: GroupProgress, _ committed: Offset) -> Bool {
    guard let start = scheduler.nextRead(kind, progress, end: committed) else { return false }
    var page = GroupScan.Page(messages: [], end: start)
    while page.end < committed, page.messages.count < Self.messagesPerPage {
      page.end = page.end.next
      guard isMessage(page.end.value) else { continue }
      page.messages.append(GroupScan.Message(offset: page.end, publisher: publisher(page.end.value), record: record))
    }
    pagesRead += 1
    scheduler.beginRead(kind, after: start)
    scheduler.store(page, of: kind, after: start, hasGap: false)
    return true
  }
}
