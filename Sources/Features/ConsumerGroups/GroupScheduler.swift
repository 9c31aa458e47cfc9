internal import Core
internal import ShardAPI

/// Decides which job of a group gets the next free place, and which pages of the log must be read for that.
///
/// 1. Jobs that edges have returned untried go first, in the order of the log.
/// 2. New jobs and due retries take turns. So a flood of either kind cannot starve the other.
/// 3. Among new jobs, those that may overtake go first (see `Overtaking`).
///
/// A scan whose turn it is may need a page first. The others then wait, but for one read at most.
struct GroupScheduler {
  /// A job that was just assigned, and its message.
  typealias Delivery = (job: GroupJob, record: Bytes)

  var assignments = GroupAssignments()
  private var new = GroupScan()
  private var again = GroupScan()
  private var ahead = GroupScan()
  private var isTurnOfRetries = true
  /// Retries go round the log, and continue after this offset. Neighbours then share a page, and a job that fails
  /// without a delay does not come before all later ones each time.
  private var lastRetry = Offset.zero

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

  mutating func beginTurn(at now: Instant, _ progress: GroupProgress, committed: Offset) {
    assignments.beginTurn(at: now, progress)
    if assignments.overtaking.hasFailures, assignments.scanned >= committed,
      !assignments.jobs.all.contains(where: { $0.attempt > 1 })
    {
      endOvertaking()
    }
  }

  /// False if there is nothing to read or to assign, until the group or the log changes or a job's timer ends.
  func mayHaveWork(_ progress: GroupProgress, committed: Offset) -> Bool {
    // No event says that pushes reach an edge again.
    if assignments.edges.contains(where: { !$0.isAttached }) { return true }
    let searchesEarly = assignments.overtaking.isActive || !assignments.jobs.retries.isEmpty
    guard assignments.hasCredit || (searchesEarly && assignments.members > 0) else { return false }
    return GroupScan.Kind.allCases.contains {
      !self[$0].isIdle || position(of: $0, progress, committed: committed) != nil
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
  func nextRead(_ kind: GroupScan.Kind, _ progress: GroupProgress, committed: Offset) -> Offset? {
    guard self[kind].isIdle, let start = position(of: kind, progress, committed: committed) else { return nil }
    // A scan that competes with another one searches while the workers are busy, to be ready when its turn comes.
    let searchesEarly = kind == .ahead || (kind == .new && !assignments.jobs.retries.isEmpty)
    return assignments.hasCredit || (searchesEarly && assignments.members > 0) ? start : nil
  }

  /// Where the scan continues; nil if it cannot find a job that may be assigned.
  private func position(of kind: GroupScan.Kind, _ progress: GroupProgress, committed: Offset) -> Offset? {
    switch kind {
    case .new: return assignments.scanned < committed && !assignments.isFull ? assignments.scanned : nil
    case .again: return (firstReturned ?? nextRetry).map { Offset($0.value - 1) }
    case .ahead:
      let start = max(assignments.overtaking.position, assignments.scanned)
      return assignments.overtaking.isActive && start < committed && assignments.hasRoomAhead(progress) ? start : nil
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

  /// Ends a read with its page. Returns whether jobs that waited for an attempt are missing in the log.
  @discardableResult
  mutating func store(_ page: GroupScan.Page, of kind: GroupScan.Kind, after start: Offset, hasGap: Bool) -> Bool {
    self[kind].finishRead(page)
    switch kind {
    case .new: if page.messages.isEmpty { assignments.advance(to: page.end) }
    case .again: again.passesTurn = page.end <= start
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
    ahead.passesTurn = false
  }

  // MARK: Assigning

  /// Assigns the messages of the pages, as far as the edges have credit.
  mutating func assign(_ progress: GroupProgress, committed: Offset, isDeleted: (Bytes) -> Bool) -> [(
    edge: EdgeIdentity, items: [Delivery]
  )] {
    var deliveries: [(edge: EdgeIdentity, items: [Delivery])] = []
    while true {
      skipToCandidates(progress)
      guard assignments.hasCredit, let kind = nextScan(progress, committed: committed), let message = self[kind].first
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
    case .new: assignments.overtaking.assignedInRow = 0
    case .ahead: assignments.overtaking.assignedInRow += 1
    case .again: if firstReturned == nil { lastRetry = message.offset }
    }
    isTurnOfRetries = kind != .again || (isTurnOfRetries && firstReturned != nil)
    // The scan ahead searches in the background, and gets its turn back only when it has found a job.
    (new.passesTurn, again.passesTurn) = (false, false)
    if kind == .ahead { ahead.passesTurn = false }
    let job = assignments.assign(message, rangeStart: kind == .ahead ? assignments.overtaking.lastMessage.next : nil)
    pass(message, of: kind)
    return job
  }

  /// The scan whose turn it is. It has a job, or its next page is worth waiting for.
  private func nextScan(_ progress: GroupProgress, committed: Offset) -> GroupScan.Kind? {
    func ifReady(_ kind: GroupScan.Kind) -> GroupScan.Kind? {
      let mayHaveJob = self[kind].first != nil || !self[kind].passesTurn
      return mayHaveJob && position(of: kind, progress, committed: committed) != nil ? kind : nil
    }
    if isTurnOfRetries || firstReturned != nil, let kind = ifReady(.again) { return kind }
    let mayOvertake = assignments.overtaking.assignedInRow < Overtaking.maximumInRow
    return (mayOvertake ? ifReady(.ahead) ?? ifReady(.new) : ifReady(.new) ?? ifReady(.ahead)) ?? ifReady(.again)
  }

  /// Passes over the messages of each page that its scan does not assign.
  private mutating func skipToCandidates(_ progress: GroupProgress) {
    while let message = new.first, !assignments.isNew(message.offset, progress) { pass(message, of: .new) }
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
