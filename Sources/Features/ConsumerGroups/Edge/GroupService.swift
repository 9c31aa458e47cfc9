internal import Clocks
public import Core
public import EdgeKit
internal import Failures
internal import Reading
public import ShardAPI

public struct GroupPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(GroupService(registry.edge, registry.service()))
    registry.requests.append(Registry.Batch(isDue: { !service.scheduled.isEmpty }, flush: service.flush))
    registry.receive[.groups] = service.receive
    registry.leaders.services.append(service)
    registry.shardSplit.append(service.split)
    registry.everySecond.append(service.runMaintenance)
    registry.reports.append(service.report)
    service.queueTimer.key = registry.addTimer(service.checkQueues)
  }
}

/// A client in a group, as its protocol serves it.
public protocol GroupMember: AnyObject {
  /// How many messages of the group it can have at the same time, besides those for which it has leases.
  func credit(in group: SharedGroup) -> Int
  func deliver(_ message: SharedGroup.Message, _ record: RecordView, of group: SharedGroup, to client: Client)
    -> GroupDelivery
  func handle(_ event: GroupEvent, of group: SharedGroup, _ client: Client)
}

/// What a member has done with a message.
public enum GroupDelivery {
  /// It accepts none now. When that changes, it calls `GroupService.resume`.
  case refused
  /// It has the message until it acknowledges, releases or requeues it.
  case held
  /// It has a `WorkerLease` for the message.
  case leased
  case done
}

public enum GroupEvent {
  /// From now on, a member will receive each published message. Only for `waitingMembers`, like `refused`.
  case live
  /// A shard is overloaded, or accepts no more groups of this owner. The member must leave.
  case refused(ShardError)
  /// Messages have expired before a member has received them. Only one member is told.
  case gap(ReadGap, ShardID)
}

/// The groups that have members at one event loop, whatever protocol they speak. It distributes their messages, and
/// keeps the shards informed.
public final class GroupService: AttachedService {
  private struct PendingRequest {
    let group: SharedGroup
    let shardIndex: Int
    let operation: GroupOperation
    let then: ((Result<GroupAnswer, ShardError>) -> Void)?
  }

  /// A job that has waited this long for a busy worker goes back to its shard.
  private static let longestQueueTime = TimeSpan.milliseconds(250)
  /// How long the status names a group after its leader has last said that it is at its limit.
  private static let limitNoticeTime = TimeSpan.seconds(3)
  /// The most groups that one event loop names in the status and the metrics.
  private static let namedGroups = 10

  unowned let edge: EdgeContext
  let failures: FailureService
  private var byName: [GroupName: SharedGroup] = [:]
  /// All groups, in the order in which they were created.
  public private(set) var all: [SharedGroup] = []
  /// For each owner, the number of its groups, once for each of their shards.
  private var memberships: [Owner: Int] = [:]
  /// The groups that have messages to distribute or operations to send.
  fileprivate var scheduled: [SharedGroup] = []
  private var pendingRequests: [Ticket: PendingRequest] = [:]
  private var lastRequest: UInt32 = 0
  /// By shard: the number of unanswered requests to join, and the groups that wait to send one.
  private var joins: [(count: Int, waiting: FairQueue<Owner, SharedGroup>)]
  /// It runs while jobs wait for workers.
  fileprivate var queueTimer: (key: TimerKey?, isRunning: Bool) = (nil, false)
  private var groupsAtLimit: [(name: GroupName, jobs: Int, since: Instant)] = []

  init(_ edge: EdgeContext, _ failures: FailureService) {
    self.edge = edge
    self.failures = failures
    joins = Array(repeating: (0, FairQueue()), count: edge.shardMap.count)
  }

  // MARK: Members

  /// Adds the client to a group of its owner, unless it is a member already. The group outlives its members by at least
  /// `expiry` seconds.
  public func join(_ name: GroupName, as member: any GroupMember, expiry: UInt32, _ client: Client) throws(Problem)
    -> SharedGroup
  {
    try client.requireAccess(to: [name.filter])
    guard byName[name] != nil || hasRoom(for: Owner(of: name.name), client.account.tier) else {
      throw client.recorded(Problem(ofGroup: .quotaExceeded), topic: name.filter.bytes)
    }
    client.noteOwnership(of: "a consumer group")
    let group = group(name)
    group.join(client.key, as: member)
    group.account = client.account
    group.expiry = max(group.expiry, expiry)
    schedule(group)
    return group
  }

  /// A group ends if its last member leaves permanently.
  public func leave(_ group: SharedGroup, _ client: SlotKey, isPermanent: Bool) {
    group.leave(client, isPermanent: isPermanent)
    schedule(group)
  }

  /// A member accepts messages again.
  public func resume(_ group: SharedGroup) {
    guard !group.queue.isEmpty || !group.lastAttempts.isEmpty || group.isStalled else { return }
    group.isStalled = false
    schedule(group)
  }

  /// Call this after changing a group. Its messages are then distributed, and its shards informed, at the end of this
  /// turn.
  public func schedule(_ group: SharedGroup) {
    guard !group.isScheduled else { return }
    group.isScheduled = true
    scheduled.append(group)
  }

  /// The shards would refuse further groups, but thousands of such joins make a long turn. The factor leaves room for
  /// groups that are ending.
  private func hasRoom(for owner: Owner, _ tier: Quota.Tier) -> Bool {
    let share = Quota.share(of: GroupLimits.perShard, total: 0, for: tier)
    return memberships[owner, default: 0] < 2 * share * edge.shardMap.count
  }

  private func group(_ name: GroupName) -> SharedGroup {
    if let group = byName[name] { return group }
    let group = SharedGroup(name, in: edge.shardMap)
    byName[name] = group
    memberships[Owner(of: name.name), default: 0] += group.memberships.count
    all.append(group)
    return group
  }

  private func notifyWaitingMembers(of group: SharedGroup, _ event: GroupEvent) {
    guard !group.waitingMembers.isEmpty else { return }
    let waiting = exchange(&group.waitingMembers, with: [])
    for (key, member) in group.members where waiting.contains(key) {
      if let client = edge.client(key) { member.handle(event, of: group, client) }
    }
  }

  // MARK: Distribution

  private func distribute(_ group: SharedGroup) {
    if !group.gaps.isEmpty, let first = group.members.first(where: { !group.waitingMembers.contains($0.key) }),
      let client = edge.client(first.key)
    {
      for (shard, gap) in exchange(&group.gaps, with: []) { first.member.handle(.gap(gap, shard), of: group, client) }
    }
    func isDelivered(_ message: SharedGroup.Message) -> Bool {
      message.record.withRecord { deliver(message, $0, of: group) }
    }
    for message in exchange(&group.lastAttempts, with: []) where !isDelivered(message) {
      group.lastAttempts.append(message)
    }
    group.chooseWorkerToEmpty()
    group.distribute { message in
      if isDelivered(message) { return true }
      guard message.isSuspect, group.workers.contains(where: { $0.mustRunAlone(message) }) else { return false }
      group.lastAttempts.append(message)
      group.chooseWorkerToEmpty()
      return true
    }
    if !group.queue.isEmpty, !group.workers.isEmpty { startQueueTimer() }
  }

  private func startQueueTimer() {
    guard let key = queueTimer.key, !exchange(&queueTimer.isRunning, with: true) else { return }
    edge.schedule(key, after: Self.longestQueueTime)
  }

  fileprivate func checkQueues() {
    queueTimer.isRunning = false
    for group in all where !group.workers.isEmpty {
      guard let first = group.queue.first else { continue }
      if edge.now - first.arrival >= Self.longestQueueTime { group.releaseQueueIfWorkersAreBusy() }
      schedule(group)
    }
  }

  /// Offers a message to the members in turn. Returns false if none accepts it now.
  private func deliver(_ message: SharedGroup.Message, _ record: RecordView, of group: SharedGroup) -> Bool {
    var delivery = record.isExpired(at: edge.time(of: record, group.shard(of: message))) ? GroupDelivery.done : .refused
    var remaining = group.members.count
    // A member can leave while it is served.
    while delivery == .refused, remaining > 0, !group.members.isEmpty {
      remaining -= 1
      group.nextMember = group.nextMember + 1 < group.members.count ? group.nextMember + 1 : 0
      let (key, member) = group.members[group.nextMember]
      if let client = edge.client(key) { delivery = member.deliver(message, record, of: group, to: client) }
    }
    if delivery == .held { group.hold(message) }
    if delivery == .done { group.acknowledge(message) }
    return delivery != .refused
  }

  /// The number of messages that the members without leases can have together; nil if they accept none.
  private func credit(of group: SharedGroup) -> Int? {
    guard !group.isStalled else { return nil }
    var credit = 0
    for (_, member) in group.members where credit < GroupLimits.memberCredit { credit += member.credit(in: group) }
    return credit
  }

  // MARK: Shards

  /// Claims up to `GroupLimits.offsets` messages for a stored session. `then` gets the refusal, or nil.
  public func claim(
    _ messages: [SharedGroup.Message], of name: GroupName, for session: UInt64, then: @escaping (ShardError?) -> Void
  ) {
    edge.gather { map in
      Set(messages.map { $0.shard(in: map) }).sorted()
    } asking: { [self] (shard, reply: @escaping (Result<Void, ShardError>) -> Void) in
      let group = group(name)
      guard let shardIndex = group.shardIndex(of: shard) else { preconditionFailure("they are for another filter") }
      let offsets = messages.filter { $0.shard(in: edge.shardMap) == shard }.map(\.offset)
      send(.claim(session: session, offsets), group, shardIndex) { reply($0.map { _ in }) }
    } then: { results in
      let refusals = results.compactMap(\.result.refusal)
      // A shard that has not examined its part must be asked again.
      then(refusals.first { $0 != .claimedByOther && $0 != .claimUndecided } ?? refusals.first)
    }
  }

  /// Sends an operation to one of the group's shards.
  func send(
    _ operation: GroupOperation, _ group: SharedGroup, _ shardIndex: Int,
    then: ((Result<GroupAnswer, ShardError>) -> Void)? = nil
  ) {
    lastRequest &+= 1
    let ticket = Ticket(.groups, lastRequest)
    pendingRequests[ticket] = PendingRequest(group: group, shardIndex: shardIndex, operation: operation, then: then)
    group.memberships[shardIndex].pendingRequests += 1
    edge.ask(group.memberships[shardIndex].shard, ticket, .group(group.name, operation), paidBy: group.account)
  }

  private func sendOperations(of group: SharedGroup, _ shardIndex: Int, credit: Int?, freePlaces: Int?) {
    let shard = group.memberships[shardIndex].shard.index
    let wasWaiting = group.memberships[shardIndex].isWaitingToJoin
    let mayJoin = joins[shard].count < GroupLimits.joins
    let operations = group.nextOperations(
      for: shardIndex, credit: credit, freePlaces: freePlaces, mayJoin: mayJoin, at: edge.now)
    for operation in operations {
      if case .join = operation { joins[shard].count += 1 }
      send(operation, group, shardIndex)
    }
    if group.memberships[shardIndex].isWaitingToJoin, !wasWaiting {
      joins[shard].waiting.append(group, for: Owner(of: group.name.name))
    }
  }

  private func finishJoin(at shard: ShardID) {
    joins[shard.index].count -= 1
    while joins[shard.index].count < GroupLimits.joins, let group = joins[shard.index].waiting.popFirst() {
      guard let shardIndex = group.shardIndex(of: shard) else { preconditionFailure("it waits for another shard") }
      group.memberships[shardIndex].isWaitingToJoin = false
      sendOperations(of: group, shardIndex, credit: credit(of: group), freePlaces: group.freePlaces)
    }
  }

  fileprivate func flush() {
    guard !scheduled.isEmpty else { return }
    let groups = exchange(&scheduled, with: [])
    for group in groups { group.isScheduled = false }
    var finished: Set<ObjectIdentifier> = []
    for group in groups {
      if !group.waitingMembers.isEmpty, group.isLive { notifyWaitingMembers(of: group, .live) }
      distribute(group)
      let (credit, freePlaces) = (credit(of: group), group.freePlaces)
      for shardIndex in group.memberships.indices {
        sendOperations(of: group, shardIndex, credit: credit, freePlaces: freePlaces)
      }
      guard group.isFinished, byName[group.name] === group else { continue }
      byName[group.name] = nil
      let owner = Owner(of: group.name.name)
      memberships[owner] = memberships[owner].flatMap {
        $0 > group.memberships.count ? $0 - group.memberships.count : nil
      }
      finished.insert(ObjectIdentifier(group))
    }
    if !finished.isEmpty { all.removeAll { finished.contains(ObjectIdentifier($0)) } }
  }

  fileprivate func receive(_ message: ShardReply) -> Bool {
    let shard = message.shard
    if let answer = FeatureAnswer<GroupAnswer>(message) {
      guard let request = pendingRequests.removeValue(forKey: answer.ticket) else { return true }
      complete(request, answer.result, from: shard)
      if case .join = request.operation { finishJoin(at: shard) }
      return true
    }
    guard let (push, pieces) = message.pushed(as: GroupPush.self) else { return false }
    switch push {
    case .assigned(let name, let gap, let repeats):
      let group = group(name)
      group.receive(pieces, gap: gap, repeats: repeats, from: shard, at: edge.now)
      edge.counters.pushes += 1
      schedule(group)
    case .finished(let name, let offsets):
      guard let group = byName[name] else { break }
      let positions = offsets.map { edge.shardMap.position(shard, $0) }
      for position in positions { endLease(of: position, in: group, .finishedElsewhere) }
      if !group.removeQueued(at: Set(positions)).isEmpty { schedule(group) }
    case .ended(let name):
      guard let group = byName[name], let shardIndex = group.shardIndex(of: shard) else { break }
      group.detach(shardIndex)
      group.reportAgain(shardIndex)
      schedule(group)
    case .leasesChanged(let name, let jobs, let change):
      guard let group = byName[name] else { break }
      for job in jobs {
        apply(change, at: edge.shardMap.position(shard, job.offset), attempt: job.attempt, in: group)
      }
    case .dismissed(let name, let id):
      for worker in byName[name]?.workers ?? [] where worker.options.id == id { worker.dismiss() }
    case .limitReached(let name, let jobs):
      groupsAtLimit.removeAll { $0.name == name || edge.now - $0.since >= Self.limitNoticeTime }
      if groupsAtLimit.count < Self.namedGroups { groupsAtLimit.append((name, jobs, edge.now)) }
    }
    return true
  }

  fileprivate func split(_ parent: ShardID, _ child: ShardID) {
    joins[parent.index].waiting = FairQueue()
    joins.append((0, FairQueue()))
    let open = pendingRequests.filter { $0.value.group.memberships[$0.value.shardIndex].shard == parent }
    let byGroup = Dictionary(grouping: open.sorted { $0.key.number < $1.key.number }.map(\.value), by: \.group.name)
    for group in all {
      schedule(group)
      guard let added = group.split(parent, child, in: edge.shardMap) else { continue }
      memberships[Owner(of: group.name.name), default: 0] += 1
      // The router refuses these requests next, so the parent gets them again. The child needs them too.
      for request in byGroup[group.name] ?? [] { _ = group.handleReply(request.operation, added, .split) }
    }
  }

  public func detached(from shard: ShardID) {
    for group in all { group.shardIndex(of: shard).map(group.detach) }
  }

  public func reportAgain(to shard: ShardID) {
    for group in all {
      guard let shardIndex = group.shardIndex(of: shard) else { continue }
      group.reportAgain(shardIndex)
      schedule(group)
    }
  }

  public func isReporting(to shard: ShardID) -> Bool {
    all.contains { group in group.memberships.contains { $0.shard == shard && $0.dueReport == .jobs } }
  }

  private func complete(_ request: PendingRequest, _ result: Result<GroupAnswer, ShardError>, from shard: ShardID) {
    let (group, refusal) = (request.group, result.refusal)
    group.memberships[request.shardIndex].pendingRequests -= 1
    request.then?(result)
    if case .join(let membership) = request.operation, case .success(let answer) = result {
      settle(membership.leases, lost: answer.lost, at: shard, in: group)
    }
    switch group.handleReply(request.operation, request.shardIndex, refusal) {
    case .nothing: break
    case .live: notifyWaitingMembers(of: group, .live)
    case .refused(let refusal): notifyWaitingMembers(of: group, .refused(refusal))
    }
    if refusal == nil { schedule(group) }
  }

  /// Returns messages that no member accepts or acknowledges to their shards, and repeats requests that failed.
  fileprivate func runMaintenance() {
    for group in all {
      maintainWorkers(of: group)
      if group.runMaintenance() { schedule(group) }
    }
    if !scheduled.isEmpty { edge.requestImmediateTurn() }
  }

  fileprivate func report(into report: inout PluginReport) {
    let groups = groupsAtLimit.filter { edge.now - $0.since < Self.limitNoticeTime }
    report.list(
      "tidings_group_at_limit", "1 for a consumer group that begins no new jobs, because too many are unfinished.",
      label: "group", groups.map(\.name.description))
    report.notices += groups.map {
      "the consumer group \($0.name) begins no new jobs in a shard, because \($0.jobs) are running or waiting for a"
        + " retry; repair what makes them fail, or give its workers fewer attempts"
    }
  }
}

extension ClientCommands {
  /// Whether the connection is free for another message of a group.
  public var hasRoomForGroupMessage: Bool { !isBlocked && output.pendingBytes < context.settings.reading.window }
}
