public import Core
public import EdgeKit
public import Reading
public import ShardAPI

/// A member of a consumer group, for protocols without acknowledgements of their own. The worker leases each message
/// for a limited time. An acknowledgement names the message's position, so it can arrive on any connection and at any
/// node.
public final class GroupWorker: GroupMember {
  public struct Options {
    /// The name that the client has chosen.
    public let group: String
    public let filter: Filter
    /// The maximum number of unacknowledged messages.
    public let limit: Int
    /// After this time without an acknowledgement, a message is delivered again.
    public let ackWait: TimeSpan
    /// A message goes to the dead-letter topic after this many deliveries without an acknowledgement. 0 means never.
    public let attempts: Int
    /// Where the group starts if it does not exist yet. Nil means with new messages.
    public let start: ReadQuery.Start?
    /// The name by which `GroupService.dismiss` finds the worker.
    public let id: String?

    public init(
      group: String, filter: Filter, limit: Int, ackWait: TimeSpan, attempts: Int, start: ReadQuery.Start?, id: String?
    ) {
      self.start = start
      self.id = id
      self.attempts = attempts
      self.group = group
      self.filter = filter
      self.limit = min(limit, GroupLimits.credit)
      self.ackWait = ackWait
    }
  }

  public enum Event {
    /// The first event, unless it is `refused`. The group exists now, and keeps each later message for its members.
    case started
    /// The worker has left the group.
    case refused(Problem)
    case message(RecordView, ShardID, attempt: Int)
    case gap(SubscriptionGap)
    /// The worker has left the group at its own request, and keeps its messages.
    case dismissed
  }

  /// When the connection of a worker with an ID breaks, the worker has this long to extend its leases on another one.
  private static let reconnectTime = TimeSpan.seconds(2)

  public let options: Options
  public let name: GroupName
  /// Receives the worker's events. It is released when the worker leaves.
  public var handler: ((Event, Client) -> Void)?
  /// Set it to receive no further messages.
  public var isPaused = false
  private unowned let service: GroupService
  private let key: SlotKey
  /// Nil while the group is being created, and after the worker has left.
  private var group: SharedGroup?
  private var hasStarted = false
  /// The messages that it has leases for.
  fileprivate var positions: Set<Position> = []
  /// A message on its last attempt. While the worker holds it, the worker gets no other message.
  private var lastAttempt: Position?

  /// Joins a group of the client's owner. No event precedes the return. Call `leave` when the client ends or loses the
  /// permission for the filter.
  public init(_ options: Options, _ service: GroupService, _ client: Client, handler: @escaping (Event, Client) -> Void)
    throws(Problem)
  {
    self.options = options
    self.service = service
    key = client.key
    self.handler = handler
    name = try service.name(options.group, options.filter, client)
    do { try client.checkWriteLimit() } catch { throw client.recorded(error) }
    guard let start = options.start else {
      try join(client)
      return
    }
    try service.create(name, at: start, client) { [self] result in
      guard self.handler != nil, let client = service.edge.client(key) else { return }
      do throws(Problem) {
        try result.get()
        try join(client)
      } catch { end(with: .refused(error)) }
    }
  }

  private func join(_ client: Client) throws(Problem) {
    group = try service.join(name, as: self, expiry: GroupLimits.workerExpiry, client)
    group?.waitingMembers.insert(key)
  }

  func dismiss() { end(with: .dismissed) }

  private func end(with event: Event) {
    let handler = handler
    leave(keepingMessages: true)
    if let client = service.edge.client(key) { handler?(event, client) }
  }

  var hasLeft: Bool { group == nil }
  fileprivate var hasRoom: Bool {
    hasStarted && !isPaused && positions.count < options.limit && lastAttempt.map(positions.contains) != true
  }

  /// Leaves the group. The worker's messages go to other members immediately, or with `keepingMessages` when their
  /// leases expire. An extended lease always lasts to its end.
  public func leave(keepingMessages: Bool = false) {
    handler = nil
    guard let group else { return }
    for position in positions.inOrder {
      if service.handsOverLeases {
        service.endLease(of: position, in: group, .handedOver)
      } else if !keepingMessages, let lease = group.leases[position], !lease.isExtended {
        if options.id == nil {
          service.endLease(of: position, in: group, .abandoned)
        } else {
          group.leases[position]?.end = min(lease.end, service.edge.now + Self.reconnectTime)
        }
      }
    }
    for lease in positions.compactMap({ group.leases[$0] }) {
      group.memberships[group.shardIndex(of: lease.message)].leasedToAbsent += 1
    }
    self.group = nil
    service.leave(group, key, isPermanent: false)
  }

  /// Call this when the connection has sent its output. Messages may have waited for that.
  public func resume() { if let group, hasRoom { service.resume(group) } }

  /// Acknowledges a message. Returns false if this worker does not hold it; `GroupService.acknowledge` accepts it
  /// anyway.
  public func acknowledge(_ position: Position) -> Bool {
    guard let group, positions.contains(position) else { return false }
    service.endLease(of: position, in: group, .acknowledged)
    return true
  }

  public func credit(in group: SharedGroup) -> Int { options.limit }

  public func deliver(_ message: SharedGroup.Message, _ record: RecordView, of group: SharedGroup, to client: Client)
    -> GroupDelivery
  {
    guard hasRoom, client.hasRoomForGroupMessage else { return .refused }
    let position = group.position(of: message)
    // A message that crashes its worker also fails all other messages that the worker holds. The last attempt is
    // therefore delivered alone, so that only the bad message is dead-lettered. A message that a worker has given back
    // has crashed nobody, and must not make the others wait.
    if message.failures > 0, !message.wasRetried, options.attempts > 0, message.attempt >= options.attempts {
      guard positions.isEmpty else { return .refused }
      lastAttempt = position
    }
    group.leases[position] = WorkerLease(worker: self, message: message, end: service.edge.now + options.ackWait)
    positions.insert(position)
    client.countDelivery(of: record)
    handler?(.message(record, group.shard(of: message), attempt: message.attempt), client)
    return .held
  }

  public func handle(_ event: GroupEvent, of group: SharedGroup, _ client: Client) {
    switch event {
    case .live:
      hasStarted = true
      handler?(.started, client)
    case .full: end(with: .refused(Problem(ofGroup: .quotaExceeded)))
    case .gap(let gap, let shard):
      func cursor(_ offset: Offset) -> String {
        Cursor(cluster: service.edge.settings.cluster, positions: [Position(shard, offset)]).description
      }
      service.edge.counters.gaps += 1
      handler?(
        .gap(
          SubscriptionGap(
            reason: .init(gap.reason), from: cursor(gap.from), to: cursor(gap.to), skipped: gap.skipped,
            filters: [options.filter])),
        client)
    }
  }
}

/// A message that a worker holds, and the time at which it is redelivered unless acknowledged.
struct WorkerLease {
  enum End {
    case acknowledged
    case finishedElsewhere
    /// The time is over, or the connection has ended.
    case abandoned
    /// The worker has given the message back through the leader, which has counted the attempt.
    case retried(reason: String)
    case released
    /// This edge stops, and the leader keeps the message for the worker.
    case handedOver
  }

  let worker: GroupWorker
  let message: SharedGroup.Message
  var end: Instant
  var isExtended = false
}

extension GroupService {
  /// The stored name of one of the client's own groups, if it may be a worker of that group. An administrator can name
  /// any `owner`.
  public func name(_ chosen: String, _ filter: Filter, of owner: Owner? = nil, _ client: Client) throws(Problem)
    -> GroupName
  {
    // These are the names that MQTT can write between `$share/` and the filter.
    guard (1...GroupLimits.chosenNameBytes).contains(chosen.utf8.count),
      !chosen.utf8.contains(where: "/+#".utf8.contains), chosen.unicodeScalars.allSatisfy(MessageProperties.isAllowed)
    else {
      throw Problem(
        .badRequest,
        "A group name must have 1 to \(GroupLimits.chosenNameBytes) bytes, without control characters, '/', '+' and '#'."
      )
    }
    let name = GroupName(name: (owner ?? client.owner).qualify(Bytes(chosen)), filter: filter)
    if owner == nil {
      // A worker receives messages, so being an administrator is not enough.
      try client.requireUser(GroupName.wording.notUser)
      try client.requireAccess(to: [filter])
    } else {
      try client.require(name.requiredAccess)
    }
    return name
  }

  /// Acknowledges messages, whichever member has them. `then` is called when that is stored, unless the client has
  /// gone.
  public func acknowledge(
    _ positions: [Position], of name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    guard (1...GroupLimits.offsets).contains(positions.count) else { return then(.failure(invalidPositions)) }
    awaitShards(of: positions, in: name, client, orFail: then) { [self] in
      finish(positions, of: name, client, then: then)
    }
  }

  func awaitShards(
    of positions: [Position], in name: GroupName, _ client: Client,
    orFail fail: @escaping (Result<Void, Problem>) -> Void, then: @escaping () -> Void
  ) {
    guard positions.contains(where: { edge.isAwaited($0.shard) }) else { return then() }
    // The worker's edge learned of a split before this one. Send an empty request to learn of it too: a shard that has
    // split answers only edges that know about the split.
    ask(about: name, client) { result in
      if case .success = result { then() } else { fail(result) }
    } operation: { _, _ in
      .finish([])
    }
  }

  private var invalidPositions: Problem {
    Problem(.badRequest, "Acknowledge 1 to \(GroupLimits.offsets) positions of messages that this group has received.")
  }

  private func finish(
    _ positions: [Position], of name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    let byAuthor = Dictionary(grouping: positions, by: \.shard)
    // A position from before a split does not say which half has its topic, so both are told.
    func part(of shard: ShardID, in map: ShardMap) -> [Position] {
      map.ancestry(of: shard).flatMap { byAuthor[$0] ?? [] }.filter { map.holds($0, in: shard) }
    }
    let map = edge.shardMap
    guard Set(map.shards(of: name.filter).lazy.flatMap { part(of: $0, in: map) }) == Set(positions) else {
      return then(.failure(invalidPositions))
    }
    ask(about: name, client, then: then) { shard, map in
      let offsets = part(of: shard, in: map).map(\.offset)
      return offsets.isEmpty ? nil : .finish(offsets)
    }
  }

  /// Ends a group that has no members, and discards its progress.
  public func delete(_ name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void) {
    ask(about: name, client, then: then) { _, _ in .delete }
  }

  /// Lets a group that has no members continue after a cursor.
  public func reset(
    _ name: GroupName, to cursor: Cursor, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    ask(about: name, client, then: then) { shard, map in .reset(map.offset(of: shard, in: cursor)) }
  }

  /// Asks each shard of the group for which there is an operation.
  func ask(
    about name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void,
    operation: @escaping (ShardID, ShardMap) -> GroupOperation?
  ) {
    client.gather { map in
      map.shards(of: name.filter)
    } asking: { [self] shard in
      operation(shard, edge.shardMap).map { .group(name, $0, routing: .forClient) }
    } explaining: { error in
      Problem(ofGroup: error)
    } then: { (answers: Result<[GroupAnswer], Problem>) in
      then(answers.map { _ in })
    }
  }

  /// Ends a lease. A released message goes back to its shard instead of to another local member, because only the shard
  /// knows all acknowledgements.
  func endLease(of position: Position, in group: SharedGroup, _ end: WorkerLease.End) {
    guard let lease = group.leases.removeValue(forKey: position) else { return }
    lease.worker.positions.remove(position)
    let index = group.shardIndex(of: lease.message)
    if lease.worker.hasLeft { group.memberships[index].leasedToAbsent -= 1 } else { group.isStalled = false }
    switch end {
    case .acknowledged: group.acknowledge(lease.message)
    case .finishedElsewhere: group.memberships[index].held[position.offset] = nil
    case .abandoned:
      // The last attempt counts too, because it tells the leader whose messages fail.
      group.memberships[index].failed.append(position.offset)
      fail(lease, of: group, reason: "No worker has acknowledged it in time.")
    case .retried(let reason): fail(lease, of: group, reason: reason)
    case .released: group.release(lease.message)
    case .handedOver:
      let rest = LeaseChange.extend(max(.zero, lease.end - edge.now))
      group.memberships[index].handedOver.append(.changeLease(position.offset, attempt: lease.message.attempt, rest))
      group.release(lease.message)
    }
    schedule(group)
  }

  /// Ends the leases that are due, and serves workers whose connections were full.
  func maintainWorkers(of group: SharedGroup) {
    let now = edge.now
    for position in group.leases.filter({ $0.value.end <= now }).keys.inOrder {
      endLease(of: position, in: group, .abandoned)
    }
    if handsOverLeases {
      for position in group.leases.filter(\.value.worker.hasLeft).keys.inOrder {
        endLease(of: position, in: group, .handedOver)
      }
    }
    guard group.isStalled || !group.queue.isEmpty else { return }
    if group.members.contains(where: {
      ($0.member as? GroupWorker)?.hasRoom == true && edge.client($0.key)?.hasRoomForGroupMessage == true
    }) {
      resume(group)
    }
  }
}

extension Sequence<Position> {
  fileprivate var inOrder: [Position] { sorted { ($0.shard.value, $0.offset) < ($1.shard.value, $1.offset) } }
}

extension Problem {
  init(ofGroup error: ShardError) {
    switch error {
    case .noSuchGroup: self.init(.notFound, "There is no group with this name and this filter.", cause: error)
    case .notInProgress:
      self.init(
        .notFound, "No worker of this group has this message: it was not delivered, or was already acknowledged.",
        cause: error)
    case .attemptIsOver:
      self.init(
        .conflict, "This is not the running attempt: the message was given back, or was delivered again since.",
        cause: error)
    case .groupHasMembers: self.init(.conflict, "This group has members. Stop them first.", cause: error)
    case .quotaExceeded:
      let detail =
        "The quota for consumer groups is used up. A user can have 10 % of a shard's \(GroupLimits.perShard) groups, and"
        + " 0.1 % once 75 % is in use. Delete groups that you no longer need."
      self.init(.forbidden, detail, cause: error)
    default: self.init(error)
    }
  }
}
