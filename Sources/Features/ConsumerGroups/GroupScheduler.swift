internal import Core
internal import ShardAPI

/// Decides which job of a group gets the next free place, and which pages of the log must be read for that.
///
/// 1. Jobs that edges have returned untried go first, in the order of the log.
/// 2. New jobs and due retries take turns. So a flood of either kind cannot starve the other.
/// 3. Among new jobs, those that may overtake go first (see `Overtaking`).
///
/// A scan whose turn it is may need a page first. The others then wait, but for one read at most. See `ScanTurn`.
///
/// The parameter `end` is an offset after which the log has no message of the group.
struct GroupScheduler {
  /// A job that was just assigned, and its message.
  typealias Delivery = (job: GroupJob, record: Bytes)

  var assignments: GroupAssignments
  private var new = GroupScan()
  private var again = GroupScan()
  private var ahead = GroupScan()
  private var turn = ScanTurn()
  /// Retries go round the log, and continue after this offset. Neighbours then share a page, and a job that fails
  /// without a delay does not come before all later ones each time.
  private var lastRetry = Offset.zero

  init(restoring jobs: [GroupJob] = []) { assignments = GroupAssignments(restoring: jobs) }

  subscript(kind: GroupScan.Kind) -> GroupScan {
    get {
      switch kind {
      case .new: new
      case .again: again
      case .ahead: ahead
      }
    }
    _modify {
      switch kind {
      case .new: yield &new
      case .again: yield &again
      case .ahead: yield &ahead
      }
    }
  }

  /// The size of the pages here, and of the copies at the edges.
  var heldBytes: Int { new.heldBytes + again.heldBytes + ahead.heldBytes + assignments.assignedBytes }

  mutating func beginTurn(at now: Instant, _ progress: GroupProgress, end: Offset) {
    assignments.beginTurn(at: now, progress)
    if assignments.overtaking.hasFailures, assignments.scanned >= end,
      !assignments.jobs.all.contains(where: { $0.attempt > 1 })
    {
      endOvertaking()
    }
  }

  /// False if there is nothing to read or to assign, until the group or the log changes or a job's timer ends.
  func mayHaveWork(_ progress: GroupProgress, end: Offset) -> Bool {
    // No event says that pushes reach an edge again.
    if assignments.edges.contains(where: { !$0.isAttached }) { return true }
    let searchesEarly = assignments.overtaking.isActive || !assignments.jobs.retries.isEmpty
    guard assignments.hasCredit || (searchesEarly && assignments.members > 0) else { return false }
    return GroupScan.Kind.allCases.contains {
      !self[$0].isIdle || position(of: $0, progress, end: end) != nil
    }
  }

  /// Frees the pages that cannot be used now.
  mutating func dropWaitingPages(_ progress: GroupProgress) {
    let hasCredit = assignments.hasCredit
    if !hasCredit || assignments.isFull { new.dropPage() }
    if !hasCredit || !assignments.hasRoomAhead(progress) { ahead.dropPage() }
    if !hasCredit { again.dropPage() }
  }

  // MARK: Reading

  /// The offset after which this scan wants to read now, or nil.
  func nextRead(_ kind: GroupScan.Kind, _ progress: GroupProgress, end: Offset) -> Offset? {
    guard self[kind].isIdle, let start = position(of: kind, progress, end: end) else { return nil }
    // A scan that competes with another one searches while the workers are busy, to be ready when its turn comes.
    let searchesEarly = kind == .ahead || (kind == .new && !assignments.jobs.retries.isEmpty)
    return assignments.hasCredit || (searchesEarly && assignments.members > 0) ? start : nil
  }

  /// Where the scan continues; nil if it cannot find a job that may be assigned.
  private func position(of kind: GroupScan.Kind, _ progress: GroupProgress, end: Offset) -> Offset? {
    switch kind {
    case .new: return assignments.scanned < end && !assignments.isFull ? assignments.scanned : nil
    case .again: return (firstReturned ?? nextRetry).map { Offset($0.value - 1) }
    case .ahead:
      let start = max(assignments.overtaking.position, assignments.scanned)
      return assignments.overtaking.isActive && start < end && assignments.hasRoomAhead(progress) ? start : nil
    }
  }

  /// A new leader can get a job back before its scans have come that far. The job then waits for the earlier ones,
  /// unless the group cannot begin these.
  private var firstReturned: Offset? {
    guard let first = assignments.jobs.returned.first else { return nil }
    return first <= max(assignments.scanned, assignments.overtaking.position) || assignments.isFull ? first : nil
  }

  private var nextRetry: Offset? {
    let retries = assignments.jobs.retries
    let index = retries.lowerBound { $0 <= lastRetry }
    return index < retries.count ? retries[index] : retries.first
  }

  mutating func beginRead(_ kind: GroupScan.Kind, after start: Offset) {
    self[kind].beginRead()
    if kind == .ahead, assignments.overtaking.position < start { assignments.overtaking.move(to: start) }
  }

  /// The scan wants to read, but there is no memory for its page.
  mutating func postponeRead(_ kind: GroupScan.Kind) { turn.stopWaiting(for: kind) }

  /// Ends a read that has failed, or for whose page there is no memory.
  mutating func abandonRead(_ kind: GroupScan.Kind) {
    self[kind].finishRead(nil)
    turn.stopWaiting(for: kind)
  }

  /// Ends a read with its page. Returns whether jobs that waited for an attempt are missing in the log.
  @discardableResult
  mutating func store(_ page: GroupScan.Page, of kind: GroupScan.Kind, after start: Offset, hasGap: Bool) -> Bool {
    self[kind].finishRead(page)
    turn.stopWaiting(for: kind)
    switch kind {
    case .new: if page.messages.isEmpty { assignments.advance(to: page.end) }
    case .again: if page.end > start { turn.waitForRetries() }
    case .ahead:
      // No message may overtake the notice of a gap, which the scan for new jobs sends.
      if hasGap { endOvertaking() }
      if !assignments.overtaking.isActive || assignments.overtaking.position != start {
        ahead.dropPage()
      } else if page.messages.isEmpty {
        assignments.overtaking.finishPage(at: page.end)
      }
      return false
    }
    return assignments.finishMissingJobs(after: start, in: page)
  }

  private mutating func endOvertaking() {
    assignments.overtaking = Overtaking()
    ahead.dropPage()
    turn.endOvertaking()
  }

  // MARK: Assigning

  /// Assigns the messages of the pages, as far as the edges have credit.
  mutating func assign(_ progress: GroupProgress, end: Offset, isDeleted: (Bytes) -> Bool) -> [(
    edge: EdgeIdentity, items: [Delivery]
  )] {
    var deliveries: [(edge: EdgeIdentity, items: [Delivery])] = []
    while true {
      skipToCandidates(progress)
      guard assignments.hasCredit, let kind = nextScan(progress, end: end), let message = self[kind].first
      else { return deliveries }
      guard !isDeleted(message.record) else {
        // The next read leaves the message out, and has the gap if there is one.
        self[kind].dropPage()
        continue
      }
      let job = assign(message, of: kind)
      guard let edge = job.edge else { preconditionFailure("the job was just assigned") }
      deliveries.add((job, message.record), for: edge)
    }
  }

  private mutating func assign(_ message: GroupScan.Message, of kind: GroupScan.Kind) -> GroupJob {
    switch kind {
    case .new: turn.advance(after: .new)
    case .ahead: turn.advance(after: .overtaking)
    case .again where firstReturned != nil: turn.advance(after: .returned)
    case .again:
      turn.advance(after: .retry)
      lastRetry = message.offset
    }
    let job = assignments.assign(message, rangeStart: kind == .ahead ? assignments.overtaking.lastMessage.next : nil)
    pass(message, of: kind)
    return job
  }

  /// The scan whose turn it is. It has a job, or its next page is worth waiting for.
  private func nextScan(_ progress: GroupProgress, end: Offset) -> GroupScan.Kind? {
    turn.first(hasReturnedJob: firstReturned != nil) { kind in
      (self[kind].first != nil || turn.waits(for: kind)) && position(of: kind, progress, end: end) != nil
    }
  }

  /// Passes over the messages of each page that its scan does not assign.
  private mutating func skipToCandidates(_ progress: GroupProgress) {
    while let message = new.first, !assignments.isNew(message.offset, progress) { pass(message, of: .new) }
    // A new leader need not read the gigabytes that can be done between two retries.
    if new.isIdle, let last = progress.endOfDoneRange(around: assignments.scanned.next) {
      assignments.advance(to: last)
    }
    while let message = ahead.first,
      !assignments.isNew(message.offset, progress) || assignments.overtaking.isDeprioritized(message.publisher)
    {
      pass(message, of: .ahead)
    }
    let returned = firstReturned
    while let message = again.first {
      if let returned {
        if message.offset > returned { again.dropPage() }
        guard message.offset < returned else { return }
      } else if assignments.jobs.retries.isEmpty {
        return again.dropPage()
      } else if assignments.jobs[message.offset]?.place == .retries {
        return
      }
      pass(message, of: .again)
    }
  }

  private mutating func pass(_ message: GroupScan.Message, of kind: GroupScan.Kind) {
    let end = self[kind].removeFirst() ?? message.offset
    switch kind {
    case .new: assignments.advance(to: end)
    case .again: break
    case .ahead:
      assignments.overtaking.move(to: message.offset)
      assignments.overtaking.finishPage(at: end)
    }
  }
}
