internal import Core
internal import FeatureKit
internal import ShardAPI

/// Which edge has which job of one consumer group in one shard. Only the leader has this state, in memory.
///
/// ```
///   cursor ···························· scanned ··································· committed
///          done, unless it is in `jobs`          new, unless it is in `jobs`,
///                                                in `doneAhead` or in a done range
/// ```
///
/// This type applies what edges and workers say about jobs. `GroupScheduler` decides which job comes next.
struct GroupAssignments {
  /// An edge that has members or jobs.
  struct Edge {
    let edge: EdgeIdentity
    var members: Int
    var credit: Int
    /// The edge has attached again, and has not said yet which jobs it still has.
    var isOutdated = false
    /// Whether pushes would reach it.
    var isAttached = true
    /// The edge's score in a weighted round-robin; the highest gets the next job. The weight is the number of members,
    /// so that each member gets the same share.
    var turn = 0
  }

  /// Finished messages that moved between edges, with the session that finished each of them, or 0 for any other
  /// member.
  private struct ReassignedMessages {
    private var sessions: [Offset: UInt64] = [:]
    private var oldest = Queue<Offset>()

    subscript(offset: Offset) -> UInt64? { sessions[offset] }

    mutating func insert(_ offset: Offset, _ session: UInt64) {
      guard sessions[offset] == nil else { return }
      sessions[offset] = session
      oldest.append(offset)
      if oldest.count > GroupLimits.reassigned { sessions[oldest.removeFirst()] = nil }
    }

    mutating func remove(_ offset: Offset) {
      guard sessions.removeValue(forKey: offset) != nil else { return }
      // Its old place in the queue would end its next entry too early.
      oldest.keep { $0 != offset }
    }
  }

  /// The result of a session's claim to a message.
  enum ClaimResult: Equatable {
    case granted
    /// Another member has finished the message.
    case refused
    /// The message is assigned to another edge: either for another member, or for this session, which that edge has
    /// just closed. The result is known when that edge claims, acknowledges or releases the message, or is lost.
    case undecided
  }

  /// What the leader knows when it judges the word of an edge or a worker.
  struct Context {
    let now: Instant
    /// Nil if the group does not exist yet.
    let progress: GroupProgress?
    /// An earlier leader may have assigned the messages up to this offset.
    let inherited: Offset
  }

  /// The outcome of a request about the jobs of workers.
  struct Verdict {
    var lost: [LostJob] = []
    /// The edges that must be told, each with its jobs.
    var affected: [(edge: EdgeIdentity, items: [JobAttempt])] = []
  }

  private(set) var edges: [Edge] = []
  private(set) var jobs: GroupJobs
  private(set) var scanned = Offset.zero
  /// Acknowledged messages that are not in the log yet, in any order.
  private(set) var acknowledged: [Offset] = []
  /// Acknowledged messages after `scanned` that the stored progress may lack, each with its `GroupJob.rangeStart`. For
  /// lookups only.
  private var doneAhead: [Offset: Offset] = [:]
  private var reassigned = ReassignedMessages()
  var overtaking = Overtaking()
  /// At this number of unfinished jobs, the group begins no new one. `GroupMemory` lowers it for an owner that has
  /// used up its quota.
  var jobLimit = GroupLimits.unfinished
  /// The further jobs that `hasRoomAhead` allows. `GroupMemory` lowers this number too.
  var outOfOrderLimit = GroupLimits.outOfOrder

  /// For a leader that does not know any edge yet.
  init(restoring restored: [GroupJob] = []) { jobs = GroupJobs(restoring: restored) }

  var members: Int { edges.reduce(0) { $0 + $1.members } }
  var hasCredit: Bool { edges.contains(where: hasCredit) }
  var isFull: Bool { jobs.count >= jobLimit }
  /// The size of the copies that edges hold.
  var assignedBytes: Int { edges.reduce(0) { $0 + jobs.load(of: $1.edge).bytes } }

  func contains(_ edge: EdgeIdentity) -> Bool { index(of: edge) != nil }

  /// Whether the group has neither begun nor finished the message.
  func isNew(_ offset: Offset, _ progress: GroupProgress?) -> Bool {
    offset > scanned && jobs[offset] == nil && doneAhead[offset] == nil && progress?.isDone(offset) != true
  }

  /// Whether a message may be begun or finished before the scan for new jobs has reached it. Each such message can add
  /// a done range.
  func hasRoomAhead(_ progress: GroupProgress?) -> Bool { jobsInQuota(progress) < jobLimit + outOfOrderLimit }

  /// What `GroupMemory` counts. A new leader has the done ranges before it has found the jobs between them.
  func jobsInQuota(_ progress: GroupProgress?) -> Int {
    max(jobs.count, progress?.doneRanges.count ?? 0) + doneAhead.count
  }

  // MARK: Edges

  /// Starts at the group's cursor, which is now known. The messages after it that edges hold were assigned by an
  /// earlier leader.
  mutating func begin(after cursor: Offset) {
    scanned = max(scanned, cursor)
    for offset in jobs.all[..<jobs.index(from: cursor.next)].reversed().map(\.offset) { jobs.remove(offset) }
  }

  /// Adds an edge or updates it. If it is outdated, the jobs that it does not report are assigned again. The verdict
  /// names the edges from which jobs have moved to this one.
  @discardableResult mutating func join(_ edge: EdgeIdentity, _ membership: GroupMembership, _ context: Context)
    -> Verdict
  {
    let isReport = index(of: edge).map { edges[$0].isOutdated } ?? true
    if !contains(edge) { edges.append(Edge(edge: edge, members: 0, credit: 0)) }
    guard let index = index(of: edge) else { preconditionFailure("the edge was just added") }
    edges[index].members = membership.members
    edges[index].credit = min(max(0, membership.credit), GroupLimits.credit)
    edges[index].isOutdated = false
    if isReport {
      let reported = Set(membership.holding + membership.leases.map(\.job.offset))
      for offset in jobs.offsets(at: edge) where !reported.contains(offset) {
        jobs.update(offset) { $0.takeBack(at: context.now) }
      }
      for offset in membership.holding {
        if isNew(offset, context.progress) { jobs.insert(GroupJob(offset)) }
        // If another edge has the message too, nothing changes: it is done when either of them acknowledges it.
        if let job = jobs[offset], job.edge == nil { jobs.update(offset) { $0.adopt(by: edge) } }
      }
    }
    var verdict = Verdict()
    for lease in membership.leases where isReport || lease.isClaim { accept(lease, at: edge, context, &verdict) }
    removeIdleEdges()
    return verdict
  }

  private mutating func accept(
    _ lease: LeaseReport, at edge: EdgeIdentity, _ context: Context, _ verdict: inout Verdict
  ) {
    // An edge reports only what a leader has given it. A claim is the word of a client.
    if lease.isClaim || jobs[lease.job.offset] != nil {
      inherit(lease.job, context)
    } else if isNew(lease.job.offset, context.progress) {
      jobs.insert(GroupJob(inherited: lease.job))
    }
    guard let job = jobs[lease.job.offset] else { return verdict.lost.append(LostJob(lease.job, .notInProgress)) }
    let isRunning = job.isInAttempt && job.attempt == lease.job.attempt
    // Two edges can report one job to a new leader, if one of them has missed the end of its attempt.
    guard isRunning || (!lease.isClaim && lease.job.attempt > job.attempt) else {
      return verdict.lost.append(LostJob(lease.job, .attemptOver))
    }
    if let other = job.edge, other != edge {
      // The worker has moved, and it is not known in which direction. Its extensions reach either edge.
      if isRunning, !lease.isClaim { return verdict.affected.add(lease.job, for: edge) }
      verdict.affected.add(JobAttempt(job.offset, job.attempt), for: other)
    }
    jobs.update(job.offset) {
      $0.move(to: edge, attempt: lease.job.attempt, keptUntil: lease.keptFor.map { context.now + $0 })
    }
  }

  /// Takes a worker's word that it has a job, if an earlier leader may have assigned that job.
  private mutating func inherit(_ job: JobAttempt, _ context: Context) {
    if case .restored? = jobs[job.offset]?.state { return jobs.update(job.offset) { $0.inherit(attempt: job.attempt) } }
    guard job.offset <= context.inherited, context.progress != nil, isNew(job.offset, context.progress),
      hasRoomAhead(context.progress)
    else { return }
    jobs.insert(GroupJob(inherited: job))
  }

  mutating func leave(_ edge: EdgeIdentity) {
    if let index = index(of: edge) { edges[index].members = 0 }
    removeIdleEdges()
  }

  mutating func handle(_ event: EdgeEvent, at now: Instant) {
    switch event {
    case .attached(let edge): if let index = index(of: edge) { edges[index].isOutdated = true }
    case .reported(let edge): if let index = index(of: edge), edges[index].isOutdated { remove(edge, at: now) }
    case .lost(let edge): remove(edge, at: now)
    case .settled: break
    }
  }

  /// Returns whether jobs can be assigned now. The group waits for a busy edge, so that its members get their share.
  mutating func updateContacts(_ contact: (EdgeIdentity) -> EdgeContact) -> Bool {
    for index in edges.indices {
      let contact = contact(edges[index].edge)
      edges[index].isAttached = contact == .ready || contact == .busy
      if contact == .busy, hasCredit(edges[index]) { return false }
    }
    return true
  }

  mutating func remove(_ edge: EdgeIdentity, at now: Instant) {
    for offset in jobs.offsets(at: edge) { jobs.update(offset) { $0.loseEdge(at: now) } }
    edges.removeAll { $0.edge == edge }
  }

  mutating func release(_ offsets: [Offset], from edge: EdgeIdentity, at now: Instant) {
    for offset in offsets where jobs[offset]?.edge == edge { jobs.update(offset) { $0.takeBack(at: now) } }
    removeIdleEdges()
  }

  mutating func forgetCopies(of offsets: [Offset], at edge: EdgeIdentity) {
    for offset in offsets where jobs[offset]?.edge == edge { jobs.update(offset) { $0.forgetCopy() } }
  }

  /// Ends attempts whose leases have ended at the edge.
  mutating func countFailure(of failed: [JobAttempt], from edge: EdgeIdentity, at now: Instant) {
    for name in failed {
      guard let job = jobs[name.offset], job.edge == edge, job.attempt == name.attempt else { continue }
      if jobs.update(job.offset, { $0.abandon(at: now) }) { overtaking.countFailure(of: job.publisher) }
    }
  }

  /// A client is about to move the job to the dead-letter queue. Its attempt goes on until then, so that it is not
  /// delivered again meanwhile. Returns whether the group has begun and not finished the job.
  @discardableResult mutating func reject(_ offset: Offset) -> Bool {
    guard let job = jobs[offset] else { return false }
    if job.isInAttempt { overtaking.countFailure(of: job.publisher) }
    return true
  }

  /// Extends or ends the attempts of a worker. The verdict names the edges that have the jobs.
  mutating func changeLeases(of named: [JobAttempt], _ change: LeaseChange, _ context: Context) -> Verdict {
    var verdict = Verdict()
    for name in named {
      let isRepeated = jobs[name.offset]?.isRepeatedRelease(change, of: name.attempt) == true
      if !isRepeated { inherit(name, context) }
      guard !isRepeated, let job = jobs[name.offset], job.isInAttempt, job.attempt == name.attempt else {
        // Both halves of a split are asked, and `attemptOver` overrules the other half. So it must be certain.
        verdict.lost.append(LostJob(name, jobs[name.offset]?.wasAtEdge == true ? .attemptOver : .notInProgress))
        continue
      }
      jobs.update(job.offset) { $0.change(change, at: context.now) }
      if case .extend = change {} else { jobs.markUnstored(job.offset) }
      if case .retry = change { overtaking.countFailure(of: job.publisher) }
      if let edge = job.edge { verdict.affected.add(name, for: edge) }
    }
    return verdict
  }

  /// Makes a message that was done available again. The group's stored progress must already show it as not done.
  mutating func reopen(_ offset: Offset) {
    acknowledged.removeAll { $0 == offset }
    doneAhead[offset] = nil
    // Otherwise, the session that gets it now would be told after a reconnect that another member has finished it.
    reassigned.remove(offset)
    if offset > .zero, offset <= scanned, jobs[offset] == nil { jobs.insert(GroupJob(reopened: offset)) }
  }

  // MARK: Stored retries

  mutating func removeUnstoredRetries(at now: Instant, time: WallTime) -> [StoredRetry] {
    jobs.removeUnstored(at: now, time: time)
  }

  /// The log has refused these retries.
  mutating func markUnstored(_ retries: [StoredRetry]) { for retry in retries { jobs.markUnstored(retry.offset) } }

  /// Makes the retries of messages that have expired due. The scan then misses them, reports the gap and finishes them.
  mutating func endDelays(upTo expired: Offset) { jobs.endDelays(upTo: expired) }

  // MARK: For the scheduler

  /// Ends the delays that are over, and forgets what is no longer needed.
  mutating func beginTurn(at now: Instant, _ progress: GroupProgress) {
    jobs.endTimers(at: now)
    jobs.shrink()
    if !doneAhead.isEmpty { doneAhead = doneAhead.filter { $0.key > scanned && !progress.isDone($0.key) } }
  }

  /// The scan for new jobs has examined everything up to this offset.
  mutating func advance(to offset: Offset) { scanned = max(scanned, offset) }

  /// Gives a message that is new or due to one of the edges that have credit, and returns its job.
  mutating func assign(_ message: GroupScan.Message, rangeStart: Offset? = nil) -> GroupJob {
    let known = jobs[message.offset]
    var job = known ?? GroupJob(message.offset, rangeStart: rangeStart)
    let edge = job.isSuspect ? leastBusyEdge() : nextEdge()
    job.assign(to: edge, bytes: message.record.count, publisher: message.publisher)
    if known == nil { jobs.insert(job) } else { jobs.update(job.offset) { $0 = job } }
    return job
  }

  /// Finishes the jobs that nobody runs and that a page lacks, because they have expired or were deleted. Returns
  /// whether there were any.
  mutating func finishMissingJobs(after start: Offset, in page: GroupScan.Page) -> Bool {
    guard start < page.end else { return false }
    let missing = jobs.all[jobs.index(from: start.next)..<jobs.index(from: page.end.next)].filter {
      ($0.isDue || ($0.edge == nil && !$0.isInAttempt)) && !page.contains($0.offset)
    }
    // The later jobs move up when one is removed, so thousands are removed from the last to the first.
    acknowledge(missing.reversed().map(\.offset))
    return !missing.isEmpty
  }

  private func hasCredit(_ edge: Edge) -> Bool {
    let load = jobs.load(of: edge.edge)
    return edge.isAttached && edge.members > 0 && load.count < edge.credit && load.bytes < GroupLimits.creditBytes
  }

  /// The edges take turns in proportion to the number of their members.
  private mutating func nextEdge() -> EdgeIdentity {
    var best: Int?
    var shares = 0
    for index in edges.indices where hasCredit(edges[index]) {
      edges[index].turn += edges[index].members
      shares += edges[index].members
      if best.map({ edges[index].turn > edges[$0].turn }) ?? true { best = index }
    }
    guard let best else { preconditionFailure("no edge has credit") }
    edges[best].turn -= shares
    return edges[best].edge
  }

  /// The last attempt of a job that may crash its worker needs an empty worker, and this edge is most likely to have
  /// one.
  private func leastBusyEdge() -> EdgeIdentity {
    let best = edges.filter(hasCredit).min {
      jobs.load(of: $0.edge).count * $1.members < jobs.load(of: $1.edge).count * $0.members
    }
    guard let best else { preconditionFailure("no edge has credit") }
    return best.edge
  }

  // MARK: Finished jobs

  /// Marks messages as done, regardless of which edge has them now.
  mutating func acknowledge(_ offsets: [Offset]) {
    for offset in offsets {
      let job = jobs.remove(offset)
      acknowledged.append(offset)
      if offset > scanned, doneAhead[offset] == nil { doneAhead[offset] = job?.rangeStart ?? offset }
      if job?.wasReassigned == true { reassigned.insert(offset, 0) }
    }
    removeIdleEdges()
  }

  /// Acknowledges offsets that a client has named, and returns them grouped by the edge that held them.
  ///
  /// An offset that no scan has reached may have been assigned by an earlier leader. Only a limited number of these is
  /// accepted. The other messages are delivered again.
  mutating func finish(_ offsets: [Offset], _ progress: GroupProgress, committed: Offset) -> [(
    edge: EdgeIdentity, items: [Offset]
  )] {
    var holders: [(edge: EdgeIdentity, items: [Offset])] = []
    for offset in offsets {
      let job = jobs[offset]
      guard job != nil || (offset <= committed && isNew(offset, progress) && hasRoomAhead(progress)) else { continue }
      if let edge = job?.edge { holders.add(offset, for: edge) }
      acknowledge([offset])
    }
    return holders
  }

  /// Decides on the claim of an MQTT session that has the message in progress. The message may come from an earlier
  /// edge, which failed after the session was saved and before the group was informed. The session keeps the message
  /// unless another member has received it since.
  ///
  /// `owner` is the session that has the message according to the log. It decides, because this leader may not have
  /// seen that claim.
  mutating func claim(_ offset: Offset, by session: UInt64, at edge: EdgeIdentity, owner: UInt64? = nil) -> ClaimResult
  {
    if let owner {
      acknowledge([offset])
      return owner == session ? .granted : .refused
    } else if let job = jobs[offset] {
      guard job.edge == nil || job.edge == edge || !job.wasReassigned else { return .undecided }
      if job.wasReassigned { reassigned.insert(offset, session) }
    } else if let owner = reassigned[offset], owner != session {
      return .refused
    }
    acknowledge([offset])
    return .granted
  }

  /// Takes the acknowledgements that are not in the log yet, in order, as many as fit into one command. Each is widened
  /// to the surrounding range in which no job is unfinished.
  mutating func removeDone(cursor: Offset) -> [OffsetRange] {
    acknowledged.sort()
    var ranges: [OffsetRange] = []
    for (index, offset) in acknowledged.enumerated() where offset > cursor {
      if let last = ranges.last, last.last >= offset { continue }
      guard ranges.count < GroupLimits.rangesPerCommand else {
        acknowledged.removeFirst(index)
        return ranges
      }
      let range = doneRange(around: offset, cursor: cursor)
      ranges.append(OffsetRange(first: max(range.first, ranges.last?.last.next ?? .zero), last: range.last))
    }
    acknowledged.removeAll(keepingCapacity: true)
    return ranges
  }

  /// The range up to `scanned`, or up to the first unfinished job.
  func idleRange(cursor: Offset) -> OffsetRange? {
    let end = min(scanned, jobs.all.first.map { Offset($0.offset.value - 1) } ?? scanned)
    return end > cursor ? OffsetRange(first: cursor.next, last: end) : nil
  }

  private func doneRange(around offset: Offset, cursor: Offset) -> OffsetRange {
    // The message was acknowledged before the scan for new jobs found it, so little is known about its neighbours.
    guard offset <= scanned, jobs[offset] == nil else {
      return OffsetRange(first: doneAhead[offset] ?? offset, last: offset)
    }
    let index = jobs.index(from: offset)
    let first = index == 0 ? cursor.next : max(jobs.all[index - 1].offset.next, cursor.next)
    let last = index == jobs.count ? scanned : min(scanned, Offset(jobs.all[index].offset.value - 1))
    return OffsetRange(first: first, last: last)
  }

  // MARK: Helpers

  private func index(of edge: EdgeIdentity) -> Int? { edges.firstIndex { $0.edge == edge } }

  private mutating func removeIdleEdges() {
    edges.removeAll { [jobs] in $0.members == 0 && jobs.load(of: $0.edge).count == 0 }
  }
}

extension Array {
  /// Collects items by edge, in the order in which the edges first appear.
  mutating func add<Item>(_ item: Item, for edge: EdgeIdentity) where Element == (edge: EdgeIdentity, items: [Item]) {
    guard let index = firstIndex(where: { $0.edge == edge }) else { return append((edge, [item])) }
    self[index].items.append(item)
  }
}
