public import Core
public import FeatureKit
internal import ShardAPI

/// Runs consumer groups on a shard's leader. Each group's progress and retries are stored in the log; which edge holds
/// which message is kept only in the leader's memory.
public final class GroupFeature: ShardFeature {
  public typealias Shard = ShardContext<GroupTable>
  public typealias Answer = GroupAnswer
  public typealias Push = GroupPush

  public static let requirement = ShardRequirement.leading
  public static let stored = FeatureGauge(
    "tidings_shard_groups", "Groups of shared subscriptions that have a cursor in the shard.")
  public static let members = FeatureGauge(
    "tidings_group_members", "Members of groups of shared subscriptions; only on the leader.")
  public static let gauges = [stored, members]
  /// After this time, the messages of a lost edge are assigned to other edges. An edge that is alive reconnects sooner,
  /// so its messages are not delivered twice.
  public static let grace: TimeSpan? = GroupLimits.reconnectTime
  /// How many stored groups one round of maintenance visits. With 1,000 groups, each is visited every 10 seconds.
  private static let groupsPerMaintenance = 100

  private var groups = GroupCoordinator()
  /// The row of the table with which the next round of maintenance begins.
  private var nextMaintained = 0
  /// Resets that wait until a new leader knows the groups' members.
  private var resets: [(name: GroupName, cursor: Offset, requester: Requester)] = []
  /// The groups with a `reopen` that is not applied yet. Their acknowledgements wait, because a done range proposed
  /// after the `reopen` would close the message again.
  private var reopening: Set<GroupName> = []
  /// No earlier leader has assigned a message after this offset. Nil until this leader is settled.
  private var inherited: Offset?

  public init() {}

  public func handle(_ event: EdgeEvent, _ shard: Shard) {
    if case .settled = event { inherited = shard.committed }
    groups.handle(event, at: shard.now)
  }

  public func handle(_ event: ShardEvent, _ shard: Shard) {
    switch event {
    // The edges join again at the next leader.
    case .steppedDown(let reason):
      for ended in groups.end() { answerWaiting(of: ended, reason, shard) }
      for reset in exchange(&resets, with: []) { answer(reset.requester, reason, shard) }
      reopening = []
      inherited = nil
    case .turnEnded: distribute(shard)
    case .tick:
      runResets(shard)
      tick(shard)
    case .maintenance: maintain(shard)
    case .leads, .applied: break
    }
  }

  public func handle(committed entries: Bytes, _ shard: Shard) { groups.wake(for: entries, upTo: shard.committed) }

  public func isIdle(_ shard: Shard) -> Bool { groups.entries.isEmpty && resets.isEmpty }

  public func members(of name: GroupName) -> Int { groups.index(of: name).map { groups[$0].assignments.members } ?? 0 }

  /// Whether the group is known to have finished every message, without a read of the log.
  public func hasFinishedAll(_ name: GroupName) -> Bool {
    guard let index = groups.index(of: name), groups[index].isStarted else { return false }
    return groups[index].assignments.jobs.count == 0 && groups[index].assignments.scanned >= groups[index].end
  }

  /// Edges with members of a removed group join again, which creates a new group.
  public func removed(_ names: [GroupName], _ shard: Shard) {
    for name in names {
      if let index = groups.index(of: name) {
        answerWaiting(of: groups[index], nil, shard)
        for holder in groups[index].assignments.edges { shard.push(GroupPush.ended(name), to: holder.edge) }
      }
      groups.remove(name)
    }
  }

  public func measure(_ shard: Shard) -> [FeatureGauge: Int] {
    [Self.stored: shard.table.count, Self.members: groups.members]
  }

  // MARK: Requests

  public func handle(_ request: GroupRequest, from requester: Requester, _ shard: Shard) {
    let name = request.group
    shard.observeTurns(true)
    switch (request.operation, requester.identity) {
    case (.join, nil), (.leave, nil), (.release, nil), (.claim, nil), (.delivered, nil), (.fetch, nil),
      (.countFailure, nil):
      answer(requester, .notAttached, shard)
    case (.join(let membership), let edge?): join(name, membership, at: edge, requester, shard)
    case (.leave(let isPermanent), let edge?): leave(name, at: edge, isPermanent: isPermanent, requester, shard)
    case (.acknowledge(let offsets), _):
      guard let index = groups.index(of: name) ?? (shard.table[name] == nil ? nil : entry(name, shard)) else {
        return answer(requester, nil, shard)
      }
      groups[index].assignments.acknowledge(offsets)
      groups[index].acknowledging.append(requester)
    case (.release(let offsets), let edge?):
      if let index = groups.index(of: name) { groups[index].assignments.release(offsets, from: edge, at: shard.now) }
      answer(requester, nil, shard)
    case (.delivered(let offsets), let edge?):
      if let index = groups.index(of: name) { groups[index].assignments.forgetCopies(of: offsets, at: edge) }
      answer(requester, nil, shard)
    case (.fetch(let offset), .some): fetch(offset, of: name, requester, shard)
    case (.countFailure(let jobs), let edge?):
      if let index = groups.index(of: name) {
        groups[index].assignments.countFailure(of: jobs, from: edge, at: shard.now)
      }
      answer(requester, nil, shard)
    case (.reject(let offset), _):
      if let index = groups.index(of: name), groups[index].assignments.reject(offset) {
        return answer(requester, nil, shard)
      }
      // A new leader knows which messages the workers have only when their edges have reported.
      answer(requester, shard.isSettled ? .notInProgress : .electing, shard)
    case (.reopen(let offset), _):
      guard reopening.insert(name).inserted else { return answer(requester, .overloaded, shard) }
      shard.propose(.markUndone(name, offset)) { [self] result in
        reopening.remove(name)
        if result.refusal == nil, let index = groups.index(of: name) { groups[index].assignments.reopen(offset) }
        answer(requester, result.refusal, shard)
      }
    case (.claim(let session, let offsets), let edge?):
      // A group that does not exist has no other members.
      guard let progress = shard.table[name] else { return answer(requester, nil, shard) }
      let index = entry(name, shard)
      let claims = offsets.map {
        groups[index].assignments.claim($0, by: session, at: edge, owner: progress.owner(of: $0))
      }
      if claims.contains(.refused) { return answer(requester, .claimedByOther, shard) }
      if claims.contains(.undecided) { return answer(requester, .claimUndecided, shard) }
      // The client receives the messages after this reply. The next leader must know this, however late it hears from
      // this edge.
      propose(.claim(name, session: session, offsets), for: .client, answering: [requester], shard)
      appendAcknowledgements(index, shard)
    case (.extendExpiry(let seconds), _):
      propose(.extendExpiry(name, seconds: seconds), for: .client, answering: [requester], shard)
    case (.finish, _), (.delete, _):
      guard shard.meets(.upToDate) else { return answer(requester, .electing, shard) }
      guard let progress = shard.table[name] else { return answer(requester, .noSuchGroup, shard) }
      let index = entry(name, shard)
      if case .finish(let offsets) = request.operation { return finish(offsets, index, progress, requester, shard) }
      groups[index].leaving.append((requester, .groupHasMembers, true))
      finishLeaving(index, shard)
    case (.reset(let cursor), _):
      guard shard.meets(.upToDate) else { return answer(requester, .electing, shard) }
      resets.append((name, cursor, requester))
      runResets(shard)
    case (.create(let cursor), _): create(name, after: cursor, requester, shard)
    case (.changeLeases(let jobs, let change), _): changeLeases(of: jobs, in: name, change, requester, shard)
    case (.dismiss(let worker), _):
      guard shard.isSettled else { return answer(requester, .electing, shard) }
      for holder in groups.index(of: name).map({ groups[$0].assignments.edges }) ?? [] {
        shard.push(GroupPush.dismissed(name, worker: worker), to: holder.edge)
      }
      answer(requester, nil, shard)
    }
  }

  private func create(_ name: GroupName, after cursor: Offset, _ requester: Requester, _ shard: Shard) {
    guard shard.meets(.upToDate) else { return answer(requester, .electing, shard) }
    guard shard.table[name] == nil else { return answer(requester, nil, shard) }
    shard.propose(.create(name, after: cursor), by: requester) { [self] result in
      if result.refusal == nil, shard.meets(.leading) {
        let index = entry(name, shard)
        groups[index].isNew = true
      }
      answer(requester, result.refusal, shard)
    }
  }

  /// The index of the group's entry, which is added if there is none.
  private func entry(_ name: GroupName, _ shard: Shard) -> Int {
    groups.index(of: name) ?? groups.add(name, shard.table[name], at: shard.now, time: shard.time)
  }

  private func context(of index: Int, _ shard: Shard) -> GroupAssignments.Context {
    GroupAssignments.Context(
      now: shard.now, progress: shard.table[groups[index].group],
      inherited: groups[index].isNew ? .zero : inherited ?? shard.committed)
  }

  private func changeLeases(
    of jobs: [JobAttempt], in name: GroupName, _ change: LeaseChange, _ requester: Requester, _ shard: Shard
  ) {
    // A new leader must hear of a running job before it assigns any. But it can pass on that a message was given back
    // only when it knows which edge has that message.
    let isReady = if case .extend = change { shard.meets(.upToDate) } else { shard.meets(.upToDate) && shard.isSettled }
    guard isReady else { return answer(requester, .electing, shard) }
    guard shard.table[name] != nil else { return answer(requester, .noSuchGroup, shard) }
    let index = entry(name, shard)
    let context = context(of: index, shard)
    let verdict = groups.admitJobs(to: index, within: shard.memory, shard.table) {
      $0.changeLeases(of: jobs, change, context)
    }
    for (edge, jobs) in verdict.affected { shard.push(GroupPush.leasesChanged(name, jobs, change), to: edge) }
    shard.reply(to: requester, .success(GroupAnswer(lost: verdict.lost)))
  }

  private func fetch(_ offset: Offset, of name: GroupName, _ requester: Requester, _ shard: Shard) {
    guard offset > .zero, offset <= shard.committed else { return answer(requester, .notInProgress, shard) }
    shard.read([name.filter], after: Offset(offset.value - 1), maximumBytes: 1) { result in
      let answer = result.flatMap { page -> Result<GroupAnswer, ShardError> in
        guard page.upTo >= offset else { return .failure(.overloaded) }
        let record = page.pieces.first {
          $0.withUnsafeBytes { RecordSequence(trusting: $0).contains { $0.offset == offset } }
        }
        return .success(GroupAnswer(record: record ?? Bytes()))
      }
      shard.reply(to: requester, answer)
    }
  }

  private func join(
    _ name: GroupName, _ membership: GroupMembership, at edge: EdgeIdentity, _ requester: Requester, _ shard: Shard
  ) {
    let progress = shard.table[name]
    // An edge without members only reports the messages that its clients still have.
    guard membership.members > 0 || progress != nil else {
      let lost = membership.leases.map { LostJob($0.job, .notInProgress) }
      return shard.reply(to: requester, .success(GroupAnswer(lost: lost)))
    }
    var membership = membership
    // The acknowledgement of a worker can have reached this leader before the edge that has the message.
    if let progress, membership.holding.contains(where: progress.isDone) {
      shard.push(GroupPush.finished(name, membership.holding.filter(progress.isDone)), to: edge)
      membership.holding.removeAll(where: progress.isDone)
    }
    let index = entry(name, shard)
    let isKnown = groups[index].isStarted && groups[index].assignments.contains(edge)
    if progress == nil, shard.meets(.upToDate) { groups[index].isNew = true }
    let context = context(of: index, shard)
    let verdict = groups.admitJobs(to: index, within: shard.memory, shard.table) { $0.join(edge, membership, context) }
    for (edge, jobs) in verdict.affected {
      shard.push(GroupPush.leasesChanged(name, jobs, .release(earlier: 0)), to: edge)
    }
    let joined = GroupAnswer(lost: verdict.lost)
    if membership.members > 0 { answerLeaving(index, shard) }
    if isKnown || membership.members == 0 { return shard.reply(to: requester, .success(joined)) }
    // A stored group must go on under a new leader, also if its disk is nearly full.
    shard.propose(.open(name), for: progress == nil ? .client : .removal, by: requester) { [self] result in
      finishJoining(name, at: edge, isAccepted: result.refusal == nil, shard)
      shard.reply(to: requester, result.map { joined })
    }
  }

  private func leave(
    _ name: GroupName, at edge: EdgeIdentity, isPermanent: Bool, _ requester: Requester, _ shard: Shard
  ) {
    guard groups.index(of: name) != nil || shard.table[name] != nil else { return answer(requester, nil, shard) }
    if let index = groups.index(of: name) { groups[index].assignments.leave(edge) }
    guard isPermanent || shard.table[name]?.expiry == 0 else { return answer(requester, nil, shard) }
    // A new leader has no entry yet. It will soon learn which other edges have members.
    let index = entry(name, shard)
    groups[index].leaving.append((requester, nil, isPermanent))
    finishLeaving(index, shard)
  }

  private func runResets(_ shard: Shard) {
    guard !resets.isEmpty, shard.isSettled else { return }
    for (name, cursor, requester) in exchange(&resets, with: []) {
      if let refusal = shard.table[name] == nil
        ? ShardError.noSuchGroup : members(of: name) > 0 ? .groupHasMembers : nil
      {
        answer(requester, refusal, shard)
        continue
      }
      // The assignments belong to the old cursor, also those of a member that joins before the command is applied.
      removed([name], shard)
      shard.propose(.reset(name, cursor)) { [self] result in
        removed([name], shard)
        answer(requester, result.refusal, shard)
      }
    }
  }

  /// Acknowledges what a client has named, and tells the edges that have these messages.
  private func finish(
    _ offsets: [Offset], _ index: Int, _ progress: GroupProgress, _ requester: Requester, _ shard: Shard
  ) {
    let committed = shard.committed
    let holders = groups.admitJobs(to: index, within: shard.memory, shard.table) {
      $0.finish(offsets, progress, committed: committed)
    }
    for (edge, finished) in holders { shard.push(GroupPush.finished(progress.group, finished), to: edge) }
    groups[index].acknowledging.append(requester)
    groups[index].isAcknowledgementAwaited = true
    appendAwaitedAcknowledgements(index, shard)
  }

  private func answer(_ requester: Requester, _ refusal: ShardError?, _ shard: Shard) {
    shard.reply(to: requester, refusal.map { .failure($0) } ?? .success(GroupAnswer()))
  }

  private func propose(
    _ command: GroupCommand, for purpose: Proposal.Purpose, answering requesters: [Requester], _ shard: Shard
  ) {
    shard.propose(command, for: purpose) { [self] result in
      for requester in requesters { answer(requester, result.refusal, shard) }
    }
  }

  /// The group exists in the table now, unless it was refused.
  private func finishJoining(_ name: GroupName, at edge: EdgeIdentity, isAccepted: Bool, _ shard: Shard) {
    if let index = groups.index(of: name) {
      if let progress = shard.table[name], isAccepted {
        groups.start(index, progress, committed: shard.committed)
      } else {
        groups[index].assignments.remove(edge, at: shard.now)
        // The group was refused, so nothing is stored about it.
        if groups[index].isEmpty { groups.remove(name) }
      }
    }
  }

  // MARK: Assignment

  /// Assigns committed messages to the edges, as far as their credit allows.
  private func distribute(_ shard: Shard) {
    guard !groups.entries.isEmpty else { return shard.observeTurns(false) }
    guard !groups.isResting(at: shard.now), shard.isSettled else { return }
    for index in groups.beginTurn(with: shard.memory, shard.table, at: shard.now) { serve(index, shard) }
  }

  private func serve(_ index: Int, _ shard: Shard) {
    guard groups[index].isStarted, let progress = shard.table[groups[index].group] else { return }
    sendAssigned(index, progress, shard)
    var hasSkippedRead = false
    for kind in GroupScan.Kind.allCases {
      guard let start = groups[index].scheduler.nextRead(kind, progress, end: groups[index].end) else { continue }
      if groups.beginRead(kind, of: index, after: start) {
        read(kind, of: index, after: start, progress, shard)
      } else {
        hasSkippedRead = true
      }
    }
    if hasSkippedRead { sendAssigned(index, progress, shard) }
  }

  private func read(
    _ kind: GroupScan.Kind, of index: Int, after start: Offset, _ progress: GroupProgress, _ shard: Shard
  ) {
    let (name, number) = (progress.group, groups[index].number)
    // Jobs that are read again may have expired since, and that gap has not been reported.
    let known = max(kind == .again ? .zero : groups[index].known, progress.known)
    shard.read([name.filter], after: start, known: known, maximumBytes: GroupCoordinator.pageBytes) { [self] result in
      guard let index = groups.index(of: name), groups[index].number == number else { return }
      let page = try? result.get()
      // Without progress, the page is read again in the next turn.
      if groups.finishRead(kind, of: index, after: start, page), let page, page.upTo > start { serve(index, shard) }
    }
  }

  private func sendAssigned(_ index: Int, _ progress: GroupProgress, _ shard: Shard) {
    guard groups[index].assignments.updateContacts(shard.contact) else { return }
    let end = groups[index].end
    var given = groups[index].scheduler.assign(progress, end: end) { record in
      record.withUnsafeBytes { shard.contents.isDeleted(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped)) }
    }
    if groups[index].gap != nil, given.isEmpty, let edge = groups[index].edgeWithMembers { given.append((edge, [])) }
    for (edge, items) in given {
      groups.lastServed = index
      // The scans take turns, but a link accepts the records of a push only in the order of the log.
      let deliveries = items.sorted { $0.job.offset < $1.job.offset }
      let repeats = deliveries.lazy.map(\.job).filter { $0.attempt > 1 || $0.releases > 0 }.map {
        RepeatedJob(JobAttempt($0.offset, $0.attempt), isSuspect: $0.isSuspect, releases: Int($0.releases))
      }
      let push = GroupPush.assigned(progress.group, gap: groups[index].gap.take(), repeats: Array(repeats))
      shard.push(push, pieces: deliveries.map(\.record), to: edge)
    }
  }

  // MARK: Log entries

  /// Writes the acknowledgements and the retries since the last tick to the log.
  private func tick(_ shard: Shard) {
    guard !groups.awake.isEmpty, shard.meets(.appending) else { return }
    var count = 0
    // A group that ends gives its index to the last one.
    for index in groups.awake.sorted(by: >) {
      if count > GroupCoordinator.rangesPerEntry { return }
      count += appendAcknowledgements(index, shard) + appendRetries(index, shard)
      if !groups[index].leaving.isEmpty { finishLeaving(index, shard) }
    }
  }

  /// Writes the retries of one group to the log, and returns their number. No request waits for them, and no account
  /// pays for them, so a failing job is retried also when its owner may write nothing more.
  private func appendRetries(_ index: Int, _ shard: Shard) -> Int {
    guard groups[index].assignments.jobs.hasUnstored, shard.mayPropose else { return 0 }
    let (name, number) = (groups[index].group, groups[index].number)
    let retries = groups[index].assignments.removeUnstoredRetries(at: shard.now, time: shard.time)
    shard.propose(.storeRetries(name, retries), for: .upkeep) { [self] result in
      // A table that has no room would refuse them again in every tick.
      guard let refusal = result.refusal, refusal != .overloaded else { return }
      guard let index = groups.index(of: name), groups[index].number == number else { return }
      groups[index].assignments.markUnstored(retries)
    }
    return retries.count
  }

  /// A worker sends its next acknowledgements when it has the answer to its last ones, so these do not wait for the
  /// tick. Those that arrive while a command is being stored share the next one.
  private func appendAwaitedAcknowledgements(_ index: Int, _ shard: Shard) {
    guard groups[index].isAcknowledgementAwaited, groups[index].acknowledgementsInFlight == 0, shard.meets(.appending)
    else { return }
    appendAcknowledgements(index, shard)
  }

  /// Writes the acknowledgements of one group to the log. Without space, they wait for the next tick. Returns the
  /// number of ranges.
  @discardableResult private func appendAcknowledgements(_ index: Int, _ shard: Shard) -> Int {
    guard !groups[index].acknowledging.isEmpty || !groups[index].assignments.acknowledged.isEmpty,
      let progress = shard.table[groups[index].group], shard.mayPropose, !reopening.contains(progress.group)
    else { return 0 }
    let ranges = groups[index].assignments.removeDone(cursor: progress.cursor)
    // If some acknowledgements did not fit into the command, all requests wait for the next one.
    let requesters = groups[index].assignments.acknowledged.isEmpty ? groups[index].removeAcknowledging() : []
    if groups[index].acknowledging.isEmpty { groups[index].isAcknowledgementAwaited = false }
    guard !ranges.isEmpty else {
      for requester in requesters { answer(requester, nil, shard) }
      return 0
    }
    let (name, number) = (progress.group, groups[index].number)
    groups[index].acknowledgementsInFlight += 1
    shard.propose(.markDone(name, ranges), for: .upkeep) { [self] result in
      if let index = groups.index(of: name), groups[index].number == number {
        groups[index].acknowledgementsInFlight -= 1
        appendAwaitedAcknowledgements(index, shard)
      }
      for requester in requesters { answer(requester, result.refusal, shard) }
    }
    return ranges.count
  }

  /// Ends a group that its last member has left, as soon as it is known that there are no other members.
  private func finishLeaving(_ index: Int, _ shard: Shard) {
    if groups[index].assignments.members > 0 { return answerLeaving(index, shard) }
    guard shard.isSettled, shard.mayPropose else { return }
    if !groups[index].leaving.contains(where: \.isPermanent) {
      // A new leader may not have applied the expiry of a stored session when the request arrived.
      guard shard.meets(.upToDate) else { return }
      guard shard.table[groups[index].group]?.expiry == 0 else { return answerLeaving(index, shard) }
    }
    // Later acknowledgements belong to a group that no longer exists.
    propose(
      .close(groups[index].group), for: .upkeep,
      answering: groups[index].leaving.map(\.requester) + groups[index].acknowledging, shard)
    groups.remove(groups[index].group)
  }

  /// Answers the edges that have left, because the group continues.
  private func answerLeaving(_ index: Int, _ shard: Shard) {
    for (requester, refusal, _) in groups[index].leaving { answer(requester, refusal, shard) }
    groups[index].leaving.removeAll()
  }

  // MARK: Maintenance

  private func maintain(_ shard: Shard) {
    guard shard.isSettled, shard.meets(.appending) else { return }
    for index in groups.entries.indices where groups[index].assignments.isFull {
      // The other groups of its owner may have made room.
      groups.wake(index)
      guard let edge = groups[index].edgeWithMembers else { continue }
      shard.push(GroupPush.limitReached(groups[index].group, jobs: groups[index].assignments.jobLimit), to: edge)
    }
    let (table, log) = (shard.table, shard.log)
    groups.countJobsWithoutEntry(in: table)
    for _ in 0..<min(table.count, Self.groupsPerMaintenance) where shard.mayPropose {
      let progress = table.rows.values[nextMaintained % table.count]
      nextMaintained = (nextMaintained + 1) % table.count
      if hasEnded(progress, shard) {
        groups.remove(progress.group)
        shard.propose(.close(progress.group), for: .upkeep)
      } else {
        forgetRetries(of: progress, upTo: log.trimmed, shard)
        storeQuietProgress(progress, expired: log.expired, shard)
      }
    }
  }

  /// Whether all sessions of the group have ended, or nobody has used the group for a week.
  private func hasEnded(_ progress: GroupProgress, _ shard: Shard) -> Bool {
    let members = members(of: progress.group)
    if groups.hasEnded(progress, members: members, at: shard.now) { return true }
    return progress.updated.milliseconds < shard.time.milliseconds - GroupLimits.idleMilliseconds
      && isUnused(progress.group)
  }

  private func isUnused(_ name: GroupName) -> Bool {
    guard let index = groups.index(of: name) else { return true }
    return groups[index].assignments.edges.isEmpty && groups[index].acknowledging.isEmpty
      && groups[index].leaving.isEmpty
  }

  /// Frees the memory of the retries whose messages have expired, which could otherwise wait for 12 hours.
  private func forgetRetries(of progress: GroupProgress, upTo trimmed: Offset, _ shard: Shard) {
    guard let first = progress.retries.first, first.offset <= trimmed else { return }
    if let index = groups.index(of: progress.group) {
      guard isUnused(progress.group), !groups[index].waitsForLog, groups[index].acknowledgementsInFlight == 0,
        groups[index].gap == nil
      else {
        return groups[index].assignments.endDelays(upTo: trimmed)
      }
      // The jobs are not marked as done, so the scan for the next member starts before them and reports the gap.
      groups.remove(progress.group)
    }
    shard.propose(.forgetRetries(progress.group, upTo: trimmed), for: .upkeep)
  }

  /// Writes the progress of a group without messages, so that its cursor stays within the retention.
  private func storeQuietProgress(_ progress: GroupProgress, expired: Offset, _ shard: Shard) {
    guard let index = groups.index(of: progress.group), groups[index].isStarted, !reopening.contains(progress.group)
    else { return }
    let committed = shard.committed
    // Storing progress counts as a use of the group, which would keep a group without members for ever.
    if groups[index].assignments.members > 0 { groups[index].skipOtherTopics(upTo: committed) }
    if let range = groups[index].assignments.idleRange(cursor: progress.cursor),
      progress.cursor < expired || range.last.value - progress.cursor.value >= GroupCoordinator.idleEntries
    {
      shard.propose(.markDone(progress.group, [range]), for: .upkeep)
    } else if groups[index].assignments.members > 0,
      shard.time.milliseconds - progress.updated.milliseconds >= GroupLimits.idleMilliseconds / 7
    {
      shard.propose(.open(progress.group), for: .upkeep)
    }
  }

  private func answerWaiting(of entry: GroupCoordinator.Entry, _ refusal: ShardError?, _ shard: Shard) {
    for requester in entry.acknowledging + entry.leaving.map(\.requester) { answer(requester, refusal, shard) }
  }
}

extension GroupCoordinator.Entry {
  fileprivate var edgeWithMembers: EdgeIdentity? { assignments.edges.first { $0.members > 0 && $0.isAttached }?.edge }

  fileprivate mutating func removeAcknowledging() -> [Requester] {
    defer { acknowledging.removeAll() }
    return acknowledging
  }
}
