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
  }
}

/// A client in a group, as its protocol serves it.
public protocol GroupMember: AnyObject {
  /// How many messages of the group it can have at the same time.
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
  case done
}

public enum GroupEvent {
  /// From now on, a member will receive each published message. Only for `waitingMembers`, like `full`.
  case live
  /// A shard accepts no more groups of this owner. The member must leave.
  case full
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
    let then: ((ShardError?) -> Void)?
  }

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
    guard !group.queue.isEmpty || group.isStalled else { return }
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
    group.distribute { message in message.record.withRecord { deliver(message, $0, of: group) } }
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

  /// The number of messages that all members together can have; nil if they accept none.
  private func credit(of group: SharedGroup) -> Int? {
    guard !group.isStalled else { return nil }
    var credit = 0
    for (_, member) in group.members where credit < GroupLimits.credit { credit += member.credit(in: group) }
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
      send(.claim(session: session, offsets), group, shardIndex) { reply($0.map { .failure($0) } ?? .success(())) }
    } then: { results in
      let refusals = results.compactMap(\.result.refusal)
      // A shard that has not examined its part must be asked again.
      then(refusals.first { $0 != .claimedByOther && $0 != .claimUndecided } ?? refusals.first)
    }
  }

  /// Sends an operation to one of the group's shards. `then` gets the refusal, or nil.
  private func send(
    _ operation: GroupOperation, _ group: SharedGroup, _ shardIndex: Int, then: ((ShardError?) -> Void)? = nil
  ) {
    lastRequest &+= 1
    let ticket = Ticket(.groups, lastRequest)
    pendingRequests[ticket] = PendingRequest(group: group, shardIndex: shardIndex, operation: operation, then: then)
    group.memberships[shardIndex].pendingRequests += 1
    edge.ask(group.memberships[shardIndex].shard, ticket, .group(group.name, operation), paidBy: group.account)
  }

  private func sendOperations(of group: SharedGroup, _ shardIndex: Int, credit: Int?) {
    let shard = group.memberships[shardIndex].shard.index
    let wasWaiting = group.memberships[shardIndex].isWaitingToJoin
    let mayJoin = joins[shard].count < GroupLimits.joins
    for operation in group.nextOperations(for: shardIndex, credit: credit, mayJoin: mayJoin) {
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
      sendOperations(of: group, shardIndex, credit: credit(of: group))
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
      let credit = credit(of: group)
      for shardIndex in group.memberships.indices { sendOperations(of: group, shardIndex, credit: credit) }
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
      complete(request, answer.result.refusal)
      if case .join = request.operation { finishJoin(at: shard) }
      return true
    }
    guard let (push, pieces) = message.pushed(as: GroupPush.self) else { return false }
    switch push {
    case .assigned(let name, let gap, let failures, let retried):
      let group = group(name)
      group.receive(pieces, gap: gap, failures: failures, retried: Set(retried), from: shard)
      edge.counters.pushes += 1
      schedule(group)
    case .finished(let name, let offsets):
      guard let group = byName[name] else { break }
      for offset in offsets { endLease(of: edge.shardMap.position(shard, offset), in: group, .finishedElsewhere) }
      let finished = Set(offsets)
      group.queue = group.queue.filter { !finished.contains($0.offset) || group.shard(of: $0) != shard }
    case .ended(let name):
      guard let group = byName[name], let shardIndex = group.shardIndex(of: shard) else { break }
      group.detach(shardIndex)
      group.reportAgain(shardIndex)
      schedule(group)
    case .leaseChanged(let name, let offset, let attempt, let change):
      guard let group = byName[name] else { break }
      apply(change, toLeaseOf: edge.shardMap.position(shard, offset), attempt: attempt, in: group)
    case .dismissed(let name, let id):
      for case let worker as GroupWorker in byName[name]?.members.map(\.member) ?? [] where worker.options.id == id {
        worker.dismiss()
      }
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
    all.contains { group in group.memberships.contains { $0.shard == shard && $0.mustReport } }
  }

  private func complete(_ request: PendingRequest, _ refusal: ShardError?) {
    let group = request.group
    group.memberships[request.shardIndex].pendingRequests -= 1
    request.then?(refusal)
    switch group.handleReply(request.operation, request.shardIndex, refusal) {
    case .nothing: break
    case .live: notifyWaitingMembers(of: group, .live)
    case .full: notifyWaitingMembers(of: group, .full)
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
}

extension ClientCommands {
  /// Whether the connection is free for another message of a group.
  public var hasRoomForGroupMessage: Bool { !isBlocked && output.pendingBytes < context.settings.reading.window }
}
