public import Core
public import EdgeKit
public import Feeds
internal import Reading

public struct GroupPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(GroupService(registry.edge))
    registry.requests.append(Registry.Batch(isDue: { !service.scheduled.isEmpty }, flush: service.flush))
    registry.receive[.groups] = service.receive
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
public final class GroupService {
  private struct PendingRequest {
    let group: SharedGroup
    let shardIndex: Int
    let operation: GroupOperation
    let then: ((ShardError?) -> Void)?
  }

  unowned(unsafe) let edge: EdgeContext
  private var byName: [GroupName: SharedGroup] = [:]
  /// All groups, in the order in which they were created.
  public private(set) var all: [SharedGroup] = []
  /// For each owner, the number of its groups, once for each of their shards.
  private var memberships: [Owner: Int] = [:]
  /// The groups that have messages to distribute or operations to send.
  fileprivate var scheduled: [SharedGroup] = []
  private var pendingRequests: [Ticket: PendingRequest] = [:]
  private var lastRequest: UInt32 = 0
  private var unconfirmedBytes: [ShardID: Int] = [:]

  init(_ edge: EdgeContext) { self.edge = edge }

  // MARK: Members

  /// Adds the client to a group of its owner, unless it is a member already. The group outlives its members by at least
  /// `expiry` seconds.
  public func join(_ name: GroupName, as member: any GroupMember, expiry: UInt32, _ client: Client) throws(Problem)
    -> SharedGroup
  {
    if let problem = client.refusal(of: [name.filter]) { throw problem }
    guard byName[name] != nil || hasRoom(for: Owner(of: name.name)) else {
      throw client.recorded(Problem(.quotaExceeded), topic: name.filter.bytes)
    }
    let group = group(name)
    group.join(client.key, as: member)
    group.payer = client.access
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

  func shards(of name: GroupName) -> [ShardID] { edge.settings.shardMap.shards(of: [name.filter]) }

  /// The shards would refuse further groups, but thousands of such joins make a long turn. The factor leaves room for
  /// groups that are ending.
  private func hasRoom(for owner: Owner) -> Bool {
    let share = owner.isImplicit ? GroupLimits.perShard : Quota.share(of: GroupLimits.perShard, total: 0)
    return memberships[owner, default: 0] < 2 * share * edge.settings.shardMap.count
  }

  private func group(_ name: GroupName) -> SharedGroup {
    if let group = byName[name] { return group }
    let group = SharedGroup(name, shards: shards(of: name))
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
    group.distribute { message in
      message.record.withUnsafeBytes {
        deliver(message, RecordView(trusting: $0.baseAddress.unsafelyUnwrapped), of: group)
      }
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
    if delivery == .held { group.memberships[message.shardIndex].held.insert(message.offset) }
    if delivery == .done { group.acknowledge(message) }
    return delivery != .refused
  }

  /// The number of messages that all members together can have.
  private func credit(of group: SharedGroup) -> Int {
    var credit = 0
    for (_, member) in group.members where credit < GroupLimits.credit { credit += member.credit(in: group) }
    return credit
  }

  // MARK: Shards

  /// Sends an operation to one of the group's shards. `then` gets the refusal, or nil.
  public func send(
    _ operation: GroupOperation, _ group: SharedGroup, _ shardIndex: Int, then: ((ShardError?) -> Void)? = nil
  ) {
    lastRequest &+= 1
    let ticket = Ticket(.groups, lastRequest)
    pendingRequests[ticket] = PendingRequest(group: group, shardIndex: shardIndex, operation: operation, then: then)
    group.memberships[shardIndex].pendingRequests += 1
    edge.ask(group.memberships[shardIndex].shard, ticket, .group(group.name, operation), paidBy: group.payer)
  }

  fileprivate func flush() {
    guard !scheduled.isEmpty else { return }
    let groups = exchange(&scheduled, with: [])
    for group in groups { group.isScheduled = false }
    var finished: Set<ObjectIdentifier> = []
    for group in groups {
      if !group.waitingMembers.isEmpty, group.isLive { notifyWaitingMembers(of: group, .live) }
      distribute(group)
      let credit = group.isStalled ? nil : credit(of: group)
      for shardIndex in group.memberships.indices {
        if group.memberships[shardIndex].opening == 0 {
          group.memberships[shardIndex].opening = edge.randomNumber() | 1
        }
        for operation in group.nextOperations(for: shardIndex, credit: credit) { send(operation, group, shardIndex) }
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
    guard let reply = GroupReply(message) else { return false }
    switch reply.content {
    case .answer(let ticket, let refusal):
      if let request = pendingRequests.removeValue(forKey: ticket) { complete(request, refusal) }
    case .push(let push) where !push.finished.isEmpty:
      guard let group = byName[push.group] else { break }
      for offset in push.finished { endLease(of: Position(reply.shard, offset), in: group, .finishedElsewhere) }
      let finished = Set(push.finished)
      group.queue = group.queue.filter { !finished.contains($0.offset) || group.shard(of: $0) != reply.shard }
    case .push(let push):
      let group = group(push.group)
      group.receive(push, from: reply.shard)
      confirm(push, of: group, from: reply.shard)
      edge.counters.pushes += 1
      schedule(group)
    case .ended:
      for group in all {
        guard let shardIndex = group.shardIndex(of: reply.shard) else { continue }
        group.handleLeaderChange(shardIndex, opening: edge.randomNumber())
        schedule(group)
      }
    }
    return true
  }

  private func confirm(_ push: GroupPush, of group: SharedGroup, from shard: ShardID) {
    let bytes = push.pieces.reduce(unconfirmedBytes[shard] ?? 0) { $0 + $1.count }
    unconfirmedBytes[shard] = bytes
    guard bytes >= PushWindows.receiptBytes, let shardIndex = group.shardIndex(of: shard) else { return }
    unconfirmedBytes[shard] = nil
    send(.confirm(bytes: UInt32(clamping: bytes)), group, shardIndex)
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
