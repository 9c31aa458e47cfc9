public import Core
public import EdgeKit
public import Reading
public import ShardAPI

/// A member of a consumer group, for protocols without acknowledgements of their own. The worker leases each message
/// for a limited time. An acknowledgement names the message's position, so it can arrive on any connection and at any
/// node.
public final class GroupWorker: GroupMember {
  /// A job that a worker has from an earlier connection.
  public struct HeldJob {
    public let name: JobName
    public let topic: Topic

    public init(_ name: JobName, topic: Topic) {
      self.name = name
      self.topic = topic
    }
  }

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
    /// The worker keeps these jobs, and they count towards `limit`. The list is emptied when the worker has joined,
    /// because a lease keeps its worker in memory for up to 12 hours.
    public fileprivate(set) var holding: [HeldJob]

    public init(
      group: String, filter: Filter, limit: Int, ackWait: TimeSpan, attempts: Int, start: ReadQuery.Start?, id: String?,
      holding: [HeldJob]
    ) {
      self.holding = holding
      self.start = start
      self.id = id
      self.attempts = attempts
      self.group = group
      self.filter = filter
      self.limit = min(limit, GroupLimits.memberCredit)
      self.ackWait = ackWait
    }
  }

  public enum Event {
    /// The first event, unless it is `refused`. The group exists now, and keeps each later message for its members.
    case started
    /// The worker has left the group.
    case refused(Problem)
    case message(RecordView, ShardID, attempt: Int, releases: Int)
    case gap(SubscriptionGap)
    /// A job that the worker has named, or has had since before a failover, is not the worker's any more.
    case lost(JobName, LostJob.Reason)
    /// The worker has left the group at its own request, and keeps its messages.
    case dismissed
  }

  /// What a claim takes besides its topic: its lease, and its places in the tables and in a request.
  private static let bytesPerClaim = 256

  public private(set) var options: Options
  public let name: GroupName
  /// Receives the worker's events. It is released when the worker leaves.
  public var handler: ((Event, Client) -> Void)?
  /// Set it to receive no further messages.
  public var isPaused = false
  private unowned let service: GroupService
  let key: SlotKey
  /// Nil while the group is being created, and after the worker has left.
  private var group: SharedGroup?
  private var hasStarted = false
  /// The messages that it has leases for.
  var positions: Set<Position> = []
  /// The events that wait for `started`.
  private var losses: [Event] = []
  /// A message on its last attempt. While the worker holds it, the worker gets no other message.
  private var lastAttempt: Position?
  /// Charges the client for `options.holding`. The claims take it over.
  private var claimMemory: Reservation?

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
    client.reserve(options.holding.reduce(0) { $0 + Self.bytesPerClaim + $1.topic.bytes.count }, in: &claimMemory)
    guard let start = options.start else {
      try joinWhenShardsAreKnown(client)
      return
    }
    service.create(name, at: start, client, then: resuming(joinWhenShardsAreKnown))
  }

  /// Continues after a request, unless the worker has left.
  private func resuming(_ step: @escaping (Client) throws(Problem) -> Void) -> (Result<Void, Problem>) -> Void {
    { [self] result in
      guard handler != nil, let client = service.edge.client(key) else { return }
      do throws(Problem) {
        try result.get()
        try step(client)
      } catch { end(with: .refused(error)) }
    }
  }

  private func joinWhenShardsAreKnown(_ client: Client) throws(Problem) {
    let positions = options.holding.map(\.name.position)
    guard positions.contains(where: { service.edge.isAwaited($0.shard) }) else {
      return try join(client)
    }
    service.awaitShards(of: positions, in: name, client, then: resuming(join))
  }

  private func join(_ client: Client) throws(Problem) {
    let group = try service.join(name, as: self, expiry: GroupLimits.workerExpiry, client)
    self.group = group
    group.waitingMembers.insert(key)
    let holding = exchange(&options.holding, with: [])
    service.takeOver(holding, claimMemory.take(), for: self, in: group)
    // The earlier connection may have delivered it alone, and it must stay alone.
    if positions.count == 1, options.attempts > 1, holding.contains(where: { $0.name.attempt >= options.attempts }) {
      lastAttempt = positions.first
    }
  }

  func lose(_ job: JobName, _ reason: LostJob.Reason) {
    guard hasStarted else { return losses.append(.lost(job, reason)) }
    if let client = service.edge.client(key) { handler?(.lost(job, reason), client) }
  }

  func dismiss() { end(with: .dismissed) }

  private func end(with event: Event) {
    let handler = handler
    leave(keepingMessages: true)
    if let client = service.edge.client(key) { handler?(event, client) }
  }

  var hasLeft: Bool { group == nil }
  var hasRoom: Bool { hasStarted && freePlaces > 0 }

  var freePlaces: Int {
    isPaused || lastAttempt.map(positions.contains) == true ? 0 : max(0, options.limit - positions.count)
  }

  /// A job that crashes its worker also fails all other jobs of that worker. The last attempt therefore runs alone, so
  /// that only the bad job is dead-lettered. A job that a worker has given back has crashed nobody.
  func mustRunAlone(_ message: SharedGroup.Message) -> Bool {
    message.isSuspect && options.attempts > 0 && message.attempt >= options.attempts
  }

  /// Leaves the group. The worker's messages go to other members immediately, or with `keepingMessages` when their
  /// leases expire. An extended lease always lasts to its end.
  public func leave(keepingMessages: Bool = false) {
    handler = nil
    losses = []
    guard let group else { return }
    // If a claim is true and the leader has heard it, the leader keeps the job for the worker. An edge that stops
    // keeps the claims for a new leader, like the leases that it hands over: their workers did not choose to leave.
    for position in positions.inOrder where group.leases[position]?.state == .claimed && !service.edge.isDraining {
      service.endLease(of: position, in: group, .released)
    }
    for position in positions.inOrder where group.leases[position]?.state == .delivered {
      if service.edge.isDraining {
        service.handOver(position, in: group)
      } else if keepingMessages {
        continue
      } else if options.id == nil {
        service.endLease(of: position, in: group, .abandoned)
      } else {
        group.leases[position]?.shorten(to: service.edge.now + GroupLimits.reconnectTime)
      }
    }
    // The remaining leases keep this object, and the set would keep room for all claims.
    positions = Set(Array(positions))
    self.group = nil
    service.leave(group, key, isPermanent: false)
  }

  /// Call this when the connection has sent its output. Messages may have waited for that.
  public func resume() { if let group, hasRoom { service.resume(group) } }

  /// Acknowledges a message. Returns false if this worker does not hold it; `GroupService.acknowledge` accepts it
  /// anyway.
  public func acknowledge(_ named: ClientPosition) -> Bool {
    guard let position = named.checked(against: service.edge.shardMap) else { return false }
    // The leader does not check what an edge acknowledges, and a claim can name any position.
    guard let group, positions.contains(position), group.leases[position]?.isClaim == false else { return false }
    service.endLease(of: position, in: group, .acknowledged)
    return true
  }

  public func credit(in group: SharedGroup) -> Int { 0 }

  public func deliver(_ message: SharedGroup.Message, _ record: RecordView, of group: SharedGroup, to client: Client)
    -> GroupDelivery
  {
    guard hasRoom, client.hasRoomForGroupMessage else { return .refused }
    let position = group.position(of: message)
    guard mustRunAlone(message) ? positions.isEmpty : group.emptiedWorker !== self else { return .refused }
    lastAttempt = mustRunAlone(message) ? position : nil
    let lease = WorkerLease(
      worker: self, topic: Topic(trusting: Bytes(copying: record.topic)), attempt: message.attempt,
      shardIndex: group.shardIndex(of: message), state: .delivered, end: service.edge.now + options.ackWait,
      countedBytes: record.length)
    group.add(lease, at: position)
    client.countDelivery(of: record)
    handler?(.message(record, group.shard(of: message), attempt: message.attempt, releases: message.releases), client)
    return .leased
  }

  public func handle(_ event: GroupEvent, of group: SharedGroup, _ client: Client) {
    switch event {
    case .live:
      hasStarted = true
      handler?(.started, client)
      for event in exchange(&losses, with: []) { handler?(event, client) }
    case .refused(let refusal): end(with: .refused(Problem(ofGroup: refusal)))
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
    _ positions: [ClientPosition], of name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    guard (1...GroupLimits.offsets).contains(positions.count) else { return then(.failure(invalidPositions)) }
    awaitShards(of: positions, in: name, client) { [self] result in
      if case .failure = result { return then(result) }
      let checked = positions.compactMap { $0.checked(against: edge.shardMap) }
      guard checked.count == positions.count else { return then(.failure(invalidPositions)) }
      finish(checked, of: name, client, then: then)
    }
  }

  func awaitShards(
    of positions: [ClientPosition], in name: GroupName, _ client: Client,
    then: @escaping (Result<Void, Problem>) -> Void
  ) {
    guard positions.contains(where: { edge.isAwaited($0.shard) }) else { return then(.success(())) }
    // The worker's edge learned of a split before this one. Send an empty request to learn of it too: a shard that has
    // split answers only edges that know about the split.
    ask(about: name, client, then: then) { _, _ in .finish([]) }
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
