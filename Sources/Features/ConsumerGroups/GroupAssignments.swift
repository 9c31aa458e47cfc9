internal import Core
internal import FeatureKit
internal import ShardAPI

/// Tracks which edge holds which message of one consumer group in one shard. Only the leader has this state, in memory.
///
/// ```
///   cursor ········ position ········ scanned ········ committed
///          done, assigned to an edge,        │ not scanned yet
///          or to be assigned again           │
/// ```
///
/// Messages between the group's cursor and `scanned` are done unless they are in `pending`. Messages are assigned in
/// the order of the log. When some are returned, `position` moves back to the first of them, and the scan skips those
/// that are still assigned or done.
///
/// A worker can reserve a message for some time: to go on working on it, or as the delay before a retry. The reservation
/// is kept here, so that it outlives the worker's connection and its edge.
struct GroupAssignments {
  /// An edge, and the messages that are assigned to it.
  struct Edge {
    let edge: EdgeIdentity
    var members: Int
    var credit: Int
    /// The edge has attached again, and has not said yet which messages it still has.
    var isOutdated = false
    /// Whether pushes would reach it.
    var isAttached = true
    var count = 0
    var bytes = 0
    /// The edge's score in a weighted round-robin; the highest gets the next message. The weight is the number of
    /// members, so that each member gets the same share.
    var turn = 0

    var hasCredit: Bool { isAttached && members > 0 && count < credit && bytes < GroupLimits.creditBytes }
  }

  /// The latest delivery of a message.
  enum Attempt: Equatable {
    /// An earlier leader has assigned the message.
    case unknown
    /// It counts as failed if the message is assigned again.
    case running(Int)
    /// It is counted in `failures`, or does not count.
    case over
  }

  struct Pending {
    let offset: Offset
    var bytes: Int
    var edge: EdgeIdentity?
    /// Another edge had the message before, and one of its sessions may still have it.
    var wasReassigned = false
    /// How many deliveries to workers have failed.
    var failures = 0
    /// See `Overtaking.publisher`. Nil if an edge has reported the message.
    var publisher: UInt64?
    var attempt = Attempt.unknown
    /// The message is not assigned again before this time.
    var reservedUntil: Instant?
    /// A worker has reported the last failure itself, so the message has not crashed that worker.
    var wasRetried = false

    /// Whether the message must be assigned again.
    var isWaiting: Bool { edge == nil && reservedUntil == nil }

    fileprivate mutating func beginAttempt() {
      if case .running(let abandoned) = attempt { count(failures: abandoned, isReported: false) }
      attempt = .running(failures + 1)
    }

    fileprivate mutating func count(failures: Int, isReported: Bool) {
      self.failures = min(failures, GroupLimits.attempts)
      wasRetried = isReported
      attempt = .over
    }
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

  /// What to do with a message that a scan has found.
  enum Decision: Equatable {
    case assign(EdgeIdentity)
    /// The message is done or assigned.
    case skip
    /// No edge can accept the message now.
    case wait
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

  private(set) var edges: [Edge] = []
  /// In the order of the log.
  private(set) var pending: [Pending] = []
  private(set) var scanned: Offset
  /// Everything up to here is done or assigned. The next scan starts here.
  private(set) var position: Offset
  /// Acknowledged messages that are not in the log yet, in any order.
  private(set) var acknowledged: [Offset] = []
  /// Acknowledged messages after `scanned`, including those whose acknowledgement is already in the log.
  private var doneAhead: Set<Offset> = []
  private var reassigned = ReassignedMessages()
  /// Messages that an edge has returned before any scan has reached them.
  private var reassignedAhead: Set<Offset> = []
  /// Increases whenever a scan in progress has become useless.
  private(set) var round = 0
  private(set) var overtaking = Overtaking()
  /// For each message that was assigned out of order and whose acknowledgement is not in the log: the offset after the
  /// group's previous message. The message's done range begins there, so that adjacent ranges merge. For lookups only.
  private var rangeStarts: [Offset: Offset] = [:]
  /// No reservation ends earlier.
  private var nextReservationEnd: Instant?

  /// For a leader that does not know any edge yet.
  init(after cursor: Offset = .zero) {
    scanned = cursor
    position = cursor
  }

  var members: Int { edges.reduce(0) { $0 + $1.members } }
  var canAssign: Bool {
    !overtaking.hasPrecedence && edges.contains(where: \.hasCredit)
      && (position < scanned || pending.count < GroupLimits.pending)
  }

  func contains(_ edge: EdgeIdentity) -> Bool { index(of: edge) != nil }

  // MARK: Edges

  /// Starts at the group's cursor, which is now known. The messages after it that edges hold were assigned by an
  /// earlier leader.
  mutating func begin(after cursor: Offset) {
    scanned = max(scanned, cursor)
    position = scanned
    pending.removeAll { $0.offset <= cursor }
    for index in edges.indices { recount(index) }
    doneAhead = doneAhead.filter { $0 > cursor }
    round += 1
  }

  /// Adds an edge or updates it. If it is outdated, the messages that it does not report are assigned again.
  mutating func join(_ edge: EdgeIdentity, _ membership: GroupMembership) {
    let credit = min(max(0, membership.credit), GroupLimits.credit)
    if let index = index(of: edge), !edges[index].isOutdated {
      edges[index].members = membership.members
      edges[index].credit = credit
      return
    }
    var holder = Edge(edge: edge, members: membership.members, credit: credit)
    if let index = index(of: edge) {
      holder.turn = edges[index].turn
      edges.remove(at: index)
    }
    unassign { $0.edge == edge && !membership.holding.contains($0.offset) }
    for offset in membership.holding { keepAssigned(offset, edge) }
    for item in pending where item.edge == edge {
      holder.count += 1
      holder.bytes += item.bytes
    }
    edges.append(holder)
    removeIfDone(edges.count - 1)
  }

  mutating func leave(_ edge: EdgeIdentity) {
    guard let index = index(of: edge) else { return }
    edges[index].members = 0
    removeIfDone(index)
  }

  mutating func handle(_ event: EdgeEvent) {
    switch event {
    case .attached(let edge): if let index = index(of: edge) { edges[index].isOutdated = true }
    case .reported(let edge): if let index = index(of: edge), edges[index].isOutdated { remove(edge) }
    case .lost(let edge): remove(edge)
    case .settled: break
    }
  }

  /// Returns whether messages can be assigned now. The group waits for a busy edge, so that its members get their share.
  mutating func updateContacts(_ contact: (EdgeIdentity) -> EdgeContact) -> Bool {
    for index in edges.indices {
      let contact = contact(edges[index].edge)
      edges[index].isAttached = contact == .ready || contact == .busy
      if contact == .busy, edges[index].hasCredit { return false }
    }
    return true
  }

  /// The edge's workers may still run, and can reserve their messages at another edge until those are assigned again.
  mutating func remove(_ edge: EdgeIdentity) {
    if let index = index(of: edge) { edges.remove(at: index) }
    unassign(endingAttempts: false) { $0.edge == edge }
  }

  mutating func release(_ edge: EdgeIdentity, _ offsets: [Offset]) {
    guard let index = index(of: edge) else { return }
    let released = Set(offsets)
    unassign { $0.edge == edge && released.contains($0.offset) }
    recount(index)
    removeIfDone(index)
  }

  /// Returns whether one of the messages was assigned and is not done.
  @discardableResult mutating func countFailure(of offsets: [Offset]) -> Bool {
    var hasCounted = false
    for offset in offsets {
      let index = pendingIndex(of: offset)
      guard index < pending.count, pending[index].offset == offset else { continue }
      hasCounted = true
      // The worker has changed its lease while that was ending at the edge.
      guard pending[index].reservedUntil == nil, pending[index].attempt != .over else { continue }
      pending[index].count(failures: pending[index].failures + 1, isReported: false)
      if let publisher = pending[index].publisher { overtaking.countFailure(of: publisher) }
    }
    return hasCounted
  }

  /// The failure counts of the messages that the edge holds and that have failed before.
  func failures(at edge: EdgeIdentity) -> [Offset: Int] {
    var counts: [Offset: Int] = [:]
    for item in pending where item.failures > 0 && item.edge == edge && counts.count < GroupLimits.offsets {
      counts[item.offset] = item.failures
    }
    return counts
  }

  /// The messages that the edge holds, and whose last failure a worker has reported.
  func retried(at edge: EdgeIdentity) -> [Offset] {
    Array(pending.lazy.filter { $0.wasRetried && $0.edge == edge }.map(\.offset).prefix(GroupLimits.offsets))
  }

  /// Extends or ends a worker's attempt. Returns the edge that has the message, which must be told.
  ///
  /// An earlier leader may have assigned the messages up to `inherited`. For them, the worker's word is all there is.
  mutating func changeLease(
    of offset: Offset, attempt: Int, _ change: LeaseChange, at now: Instant, _ progress: GroupProgress,
    inherited: Offset
  ) -> Result<EdgeIdentity?, ShardError> {
    let index = pendingIndex(of: offset)
    if index == pending.count || pending[index].offset != offset {
      guard offset > scanned, offset <= inherited || reassignedAhead.contains(offset), !progress.isDone(offset),
        !doneAhead.contains(offset), pending.count < GroupLimits.pending
      else { return .failure(.notInProgress) }
      reassignedAhead.remove(offset)
      pending.insert(Pending(offset: offset, bytes: 0, edge: nil, wasReassigned: true), at: index)
    }
    guard attempt > 0, [.unknown, .running(attempt)].contains(pending[index].attempt) else {
      return .failure(.attemptIsOver)
    }
    pending[index].failures = attempt - 1
    var end = now
    switch change {
    case .extend(let time):
      end = now + time
      pending[index].attempt = .running(attempt)
    case .retry(let delay, _):
      end = now + delay
      pending[index].count(failures: attempt, isReported: true)
      if let publisher = pending[index].publisher { overtaking.countFailure(of: publisher) }
    case .release: pending[index].attempt = .over
    }
    pending[index].reservedUntil = end
    nextReservationEnd = min(nextReservationEnd ?? end, end)
    return .success(pending[index].edge)
  }

  mutating func endReservations(at now: Instant) {
    guard let next = nextReservationEnd, next <= now else { return }
    var first: Offset?
    for index in pending.indices where pending[index].reservedUntil.map({ $0 <= now }) == true {
      pending[index].reservedUntil = nil
      if first == nil, pending[index].isWaiting { first = pending[index].offset }
    }
    nextReservationEnd = pending.lazy.compactMap(\.reservedUntil).min()
    scanAgain(from: first)
  }

  /// Makes a message that was done available again. The group's stored progress must already show it as not done.
  mutating func reopen(_ offset: Offset) {
    acknowledged.removeAll { $0 == offset }
    doneAhead.remove(offset)
    // Otherwise, the session that gets it now would be told after a reconnect that another member has finished it.
    reassigned.remove(offset)
    let index = pendingIndex(of: offset)
    guard offset > .zero, offset <= scanned, index == pending.count || pending[index].offset != offset else { return }
    pending.insert(Pending(offset: offset, bytes: 0, edge: nil, wasReassigned: true, attempt: .over), at: index)
    position = min(position, Offset(offset.value - 1))
    round += 1
  }

  /// Records that an edge has a message. If another edge has it too, nothing changes: the message is done when either
  /// of them acknowledges it.
  private mutating func keepAssigned(_ offset: Offset, _ edge: EdgeIdentity) {
    let index = pendingIndex(of: offset)
    if index < pending.count, pending[index].offset == offset {
      if pending[index].edge == nil { pending[index].edge = edge }
    } else if offset > scanned, !doneAhead.contains(offset) {
      pending.insert(
        Pending(offset: offset, bytes: 0, edge: edge, wasReassigned: reassignedAhead.remove(offset) != nil), at: index)
    }
  }

  private mutating func unassign(endingAttempts: Bool = true, _ isBack: (Pending) -> Bool) {
    var first: Offset?
    for index in pending.indices where pending[index].edge != nil && isBack(pending[index]) {
      pending[index].edge = nil
      pending[index].wasReassigned = true
      guard pending[index].isWaiting else { continue }
      if endingAttempts { pending[index].attempt = .over }
      if first == nil { first = pending[index].offset }
    }
    scanAgain(from: first)
  }

  /// Call this when messages have begun to wait, with the first of them.
  private mutating func scanAgain(from first: Offset?) {
    // A later scan will find these messages.
    for item in pending where item.isWaiting && item.offset > scanned {
      reassignedAhead.insert(item.offset)
      if item.offset <= overtaking.position { overtaking.move(to: Offset(item.offset.value - 1)) }
    }
    pending.removeAll { $0.isWaiting && $0.offset > scanned }
    guard let first, first <= position else { return }
    position = Offset(first.value - 1)
    round += 1
  }

  // MARK: Assignment

  /// Passes over the messages that are assigned or done. After a retry of an old message, the scan would otherwise read
  /// the whole log since then, and new messages would wait for that.
  mutating func skipToNextWaiting() {
    guard position < scanned else { return }
    let next = pending[pendingIndex(of: position.next)...].first(where: \.isWaiting)
    position = next.map { min(scanned, Offset($0.offset.value - 1)) } ?? scanned
  }

  /// Decides on a message that a scan has found. No other message between `position` and this one matches the filter.
  mutating func offer(_ offset: Offset, bytes: Int, publisher: UInt64? = nil, isDone: Bool) -> Decision {
    completeMissing(before: offset)
    let position = pendingIndex(of: offset)
    let isKnown = position < pending.count && pending[position].offset == offset
    if isDone, isKnown, pending[position].edge == nil {
      // An edge reported the message when it joined, and it was acknowledged at the same time.
      pending.remove(at: position)
      advance(to: offset)
      return .skip
    }
    if isKnown ? !pending[position].isWaiting : offset <= scanned || isDone || doneAhead.contains(offset) {
      advance(to: offset)
      return .skip
    }
    guard isKnown || pending.count < GroupLimits.pending, !overtaking.hasPrecedence, let index = nextEdge() else {
      return .wait
    }
    if isKnown {
      pending[position].edge = edges[index].edge
      pending[position].bytes = bytes
    } else {
      let hasMoved = reassignedAhead.remove(offset) != nil
      pending.insert(
        Pending(offset: offset, bytes: bytes, edge: edges[index].edge, wasReassigned: hasMoved), at: position)
    }
    pending[position].publisher = publisher
    pending[position].beginAttempt()
    overtaking.assignedInRow = 0
    edges[index].count += 1
    edges[index].bytes += bytes
    advance(to: offset)
    return .assign(edges[index].edge)
  }

  /// Ends a scan. No message between `position` and this offset matches the filter.
  mutating func finishScan(at offset: Offset) {
    guard offset > position else { return }
    completeMissing(before: offset.next)
    advance(to: offset)
  }

  /// The edges take turns in proportion to the number of their members.
  private mutating func nextEdge() -> Int? {
    var best: Int?
    var shares = 0
    for index in edges.indices where edges[index].hasCredit {
      edges[index].turn += edges[index].members
      shares += edges[index].members
      if best.map({ edges[index].turn > edges[$0].turn }) ?? true { best = index }
    }
    if let best { edges[best].turn -= shares }
    return best
  }

  private mutating func advance(to offset: Offset) {
    position = max(position, offset)
    guard offset > scanned else { return }
    scanned = offset
    if !doneAhead.isEmpty { doneAhead = doneAhead.filter { $0 > offset } }
    if !rangeStarts.isEmpty { rangeStarts = rangeStarts.filter { $0.key > offset } }
  }

  /// Messages that had to be assigned again, and that the scan did not find, have expired. They are done.
  private mutating func completeMissing(before offset: Offset) {
    let from = pendingIndex(of: position.next)
    let to = pendingIndex(of: offset)
    guard from < to else { return }
    for item in pending[from..<to] where item.isWaiting { acknowledged.append(item.offset) }
    pending.removeAll { $0.isWaiting && $0.offset > position && $0.offset < offset }
  }

  // MARK: Overtaking

  /// Returns the offset after which the second scan must read now, or nil.
  mutating func beginOvertaking(_ progress: GroupProgress, committed: Offset) -> Offset? {
    guard overtaking.hasFailures else { return nil }
    if scanned >= committed, !pending.contains(where: { $0.failures > 0 }) { endOvertaking() }
    guard overtaking.isActive else { return nil }
    if overtaking.position < scanned { overtaking.move(to: scanned) }
    if overtaking.state == .waiting, !edges.contains(where: \.hasCredit) { return nil }
    // Drop the offsets that the stored progress already covers.
    doneAhead = doneAhead.filter { !progress.isDone($0) }
    guard overtaking.position < committed, hasRoomToOvertake(progress) else {
      pauseOvertaking()
      return nil
    }
    return overtaking.position
  }

  /// Lets the main scan use all credit until the second scan reads again.
  mutating func pauseOvertaking() { overtaking.state = .idle }
  mutating func endOvertaking() { overtaking = Overtaking() }

  private func hasRoomToOvertake(_ progress: GroupProgress) -> Bool {
    progress.doneRanges.count + doneAhead.count + pending.count < Overtaking.maximumRanges
  }

  /// Like `offer`, for a message that the second scan has found.
  mutating func offerAhead(_ offset: Offset, bytes: Int, publisher: UInt64?, _ progress: GroupProgress) -> Decision {
    guard offset > overtaking.position else { return .skip }
    let position = pendingIndex(of: offset)
    let isKnown = position < pending.count && pending[position].offset == offset
    if offset <= scanned || isKnown || overtaking.isDeprioritized(publisher) || doneAhead.contains(offset)
      || progress.isDone(offset)
    {
      overtaking.move(to: offset)
      return .skip
    }
    guard hasRoomToOvertake(progress), let index = nextEdge() else {
      overtaking.state = .waiting
      return .wait
    }
    let hasMoved = reassignedAhead.remove(offset) != nil
    pending.insert(
      Pending(offset: offset, bytes: bytes, edge: edges[index].edge, wasReassigned: hasMoved, publisher: publisher),
      at: position)
    pending[position].beginAttempt()
    rangeStarts[offset] = overtaking.lastMessage.next
    edges[index].count += 1
    edges[index].bytes += bytes
    overtaking.assignedInRow += 1
    overtaking.move(to: offset)
    return .assign(edges[index].edge)
  }

  /// Ends a page of the second scan. `committed` is where the log ended when the page was requested.
  mutating func finishPageAhead(at offset: Offset, committed: Offset) {
    overtaking.finishPage(at: offset)
    overtaking.state = offset < committed ? .reading : .idle
  }

  // MARK: Finished messages

  /// Marks messages as done, regardless of which edge has them now.
  mutating func acknowledge(_ offsets: [Offset]) {
    for offset in offsets {
      acknowledged.append(offset)
      if offset > scanned { doneAhead.insert(offset) }
      let position = pendingIndex(of: offset)
      guard position < pending.count, pending[position].offset == offset else { continue }
      let item = pending.remove(at: position)
      if item.wasReassigned { reassigned.insert(offset, 0) }
      guard let edge = item.edge, let index = index(of: edge) else { continue }
      edges[index].count -= 1
      edges[index].bytes -= item.bytes
      removeIfDone(index)
    }
  }

  /// Acknowledges offsets that a client has named, and returns them grouped by the edge that held them.
  ///
  /// An offset that no scan has reached may have been assigned by an earlier leader. Each such offset can add a range
  /// to the group's progress, so only a limited number is accepted. The other messages are delivered again.
  mutating func finish(_ offsets: [Offset], _ progress: GroupProgress, committed: Offset) -> [(
    edge: EdgeIdentity, offsets: [Offset]
  )] {
    var holders = edges.map { (edge: $0.edge, offsets: [Offset]()) }
    for offset in offsets {
      let index = pendingIndex(of: offset)
      if index < pending.count, pending[index].offset == offset {
        if let holder = holders.firstIndex(where: { $0.edge == pending[index].edge }) {
          holders[holder].offsets.append(offset)
        }
      } else {
        guard offset > scanned, offset <= committed, !progress.isDone(offset), !doneAhead.contains(offset),
          max(doneAhead.count, progress.doneRanges.count) < GroupLimits.pending
        else { continue }
      }
      acknowledge([offset])
    }
    return holders.filter { !$0.offsets.isEmpty }
  }

  /// Decides on the claim of a session that has the message in progress. The message may come from an earlier edge,
  /// which failed after the session was saved and before the group was informed. The session keeps the message unless
  /// another member has received it since.
  ///
  /// `owner` is the session that has the message according to the log. It decides, because this leader may not have
  /// seen that claim.
  mutating func claim(_ offset: Offset, by session: UInt64, at edge: EdgeIdentity, owner: UInt64? = nil) -> ClaimResult
  {
    let index = pendingIndex(of: offset)
    if let owner {
      acknowledge([offset])
      return owner == session ? .granted : .refused
    } else if index < pending.count, pending[index].offset == offset {
      guard pending[index].edge == nil || pending[index].edge == edge || !pending[index].wasReassigned else {
        return .undecided
      }
      if pending[index].wasReassigned { reassigned.insert(offset, session) }
    } else if let owner = reassigned[offset], owner != session {
      return .refused
    } else if reassignedAhead.remove(offset) != nil {
      reassigned.insert(offset, session)
    }
    acknowledge([offset])
    return .granted
  }

  /// Takes the acknowledgements that are not in the log yet, in order, as many as fit into one command. Each is widened
  /// to the surrounding range in which no message is pending.
  mutating func removeDone(cursor: Offset) -> [OffsetRange] {
    acknowledged.sort()
    var ranges: [OffsetRange] = []
    for (index, offset) in acknowledged.enumerated() where offset > cursor {
      if let last = ranges.last, last.last >= offset { continue }
      guard ranges.count < GroupLimits.doneRanges else {
        acknowledged.removeFirst(index)
        return ranges
      }
      let range = doneRange(around: offset, cursor: cursor)
      ranges.append(OffsetRange(first: max(range.first, ranges.last?.last.next ?? .zero), last: range.last))
      rangeStarts[offset] = nil
    }
    acknowledged.removeAll(keepingCapacity: true)
    return ranges
  }

  /// The range up to `scanned`, or up to the first pending message.
  func idleRange(cursor: Offset) -> OffsetRange? {
    let end = min(scanned, pending.first.map { Offset($0.offset.value - 1) } ?? scanned)
    return end > cursor ? OffsetRange(first: cursor.next, last: end) : nil
  }

  private func doneRange(around offset: Offset, cursor: Offset) -> OffsetRange {
    let index = pendingIndex(of: offset)
    // The message was acknowledged before the first scan found it, so little is known about its neighbours.
    guard offset <= scanned, index == pending.count || pending[index].offset != offset else {
      return OffsetRange(first: rangeStarts[offset] ?? offset, last: offset)
    }
    let first = index == 0 ? cursor.next : max(pending[index - 1].offset.next, cursor.next)
    let last = index == pending.count ? scanned : min(scanned, Offset(pending[index].offset.value - 1))
    return OffsetRange(first: first, last: last)
  }

  // MARK: Helpers

  private func index(of edge: EdgeIdentity) -> Int? { edges.firstIndex { $0.edge == edge } }
  private func pendingIndex(of offset: Offset) -> Int { pending.lowerBound { $0.offset < offset } }

  private mutating func recount(_ index: Int) {
    let edge = edges[index].edge
    edges[index].count = 0
    edges[index].bytes = 0
    for item in pending where item.edge == edge {
      edges[index].count += 1
      edges[index].bytes += item.bytes
    }
  }

  private mutating func removeIfDone(_ index: Int) {
    if edges[index].members == 0, edges[index].count == 0 { edges.remove(at: index) }
  }
}
