public import Core
public import EdgeKit
public import Reading
public import ShardAPI

/// A member of a group for protocols that have no acknowledgements of their own. It has each message for a limited
/// time, as a lease. The acknowledgement names the message's position, so it can arrive on another connection and at
/// another node.
public final class GroupWorker: GroupMember {
  public struct Options {
    /// The name that the client has chosen.
    public let group: String
    public let filter: Filter
    /// How many messages it can have at the same time.
    public let limit: Int
    /// After this time without an acknowledgement, a message is delivered again.
    public let ackWait: TimeSpan

    public init(group: String, filter: Filter, limit: Int, ackWait: TimeSpan) {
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
    case message(RecordView, ShardID)
    case gap(SubscriptionGap)
  }

  public let options: Options
  public let name: GroupName
  /// It is released when the worker leaves.
  public var handler: ((Event, Client) -> Void)?
  /// Set it to receive no further messages.
  public var isPaused = false
  private unowned(unsafe) let service: GroupService
  private let key: SlotKey
  /// Nil after the worker has left.
  private var group: SharedGroup?
  private var hasStarted = false
  /// The messages that it has leases for.
  fileprivate var positions: Set<Position> = []

  /// Joins a group of the client's owner. No event precedes the return. Call `leave` when the client ends or loses the
  /// grant for the filter.
  public init(_ options: Options, _ service: GroupService, _ client: Client, handler: @escaping (Event, Client) -> Void)
    throws(Problem)
  {
    self.options = options
    self.service = service
    key = client.key
    self.handler = handler
    name = try service.name(options.group, options.filter, client)
    if let problem = client.writeProblem { throw client.recorded(problem) }
    group = try service.join(name, as: self, expiry: GroupLimits.workerExpiry, client)
    group?.waitingMembers.insert(key)
  }

  fileprivate var hasLeft: Bool { group == nil }
  fileprivate var hasRoom: Bool { hasStarted && !isPaused && positions.count < options.limit }

  /// Its messages go to other members at once, or with `keepingMessages` when their leases end.
  public func leave(keepingMessages: Bool = false) {
    guard let group else { return }
    if !keepingMessages { for position in positions.inOrder { service.endLease(of: position, in: group, .released) } }
    for position in positions {
      if let index = group.shardIndex(of: position.shard) { group.memberships[index].leasedToAbsent += 1 }
    }
    self.group = nil
    handler = nil
    service.leave(group, key, isPermanent: false)
  }

  /// Call this when the connection has sent its output. Messages may have waited for that.
  public func resume() { if let group, hasRoom { service.resume(group) } }

  /// Returns false if the worker does not have this message. `GroupService.acknowledge` accepts it nevertheless.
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
    let position = Position(group.shard(of: message), message.offset)
    group.leases[position] = WorkerLease(
      worker: self, shardIndex: message.shardIndex, end: service.edge.now + options.ackWait)
    positions.insert(position)
    client.countDelivery(of: record)
    handler?(.message(record, position.shard), client)
    return .held
  }

  public func handle(_ event: GroupEvent, of group: SharedGroup, _ client: Client) {
    switch event {
    case .live:
      hasStarted = true
      handler?(.started, client)
    case .full:
      let handler = handler
      leave()
      handler?(.refused(Problem(ofGroup: .quotaExceeded)), client)
    case .gap(let gap, let shard):
      func cursor(_ offset: Offset) -> String {
        Cursor(cluster: service.edge.settings.cluster, positions: [Position(shard, offset)]).description
      }
      service.edge.counters.gaps += 1
      handler?(
        .gap(
          SubscriptionGap(reason: .init(gap.reason), from: cursor(gap.from), to: cursor(gap.to), skipped: gap.skipped)),
        client)
    }
  }
}

/// A message that a worker has, and until when.
struct WorkerLease {
  enum End { case acknowledged, finishedElsewhere, released }

  let worker: GroupWorker
  let shardIndex: Int
  let end: Instant
}

extension GroupService {
  /// The stored name of one of the client's own groups, if it may be a worker of that group. An administrator can name
  /// any `owner`.
  public func name(_ chosen: String, _ filter: Filter, of owner: Owner? = nil, _ client: Client) throws(Problem)
    -> GroupName
  {
    // These are the names that MQTT can write between `$share/` and the filter.
    guard (1...GroupLimits.chosenNameBytes).contains(chosen.utf8.count),
      !chosen.utf8.contains(where: "/+#\0".utf8.contains)
    else {
      throw Problem(
        .badRequest, "A group name must have 1 to \(GroupLimits.chosenNameBytes) bytes, and none of '/', '+' and '#'.")
    }
    if let owner, client.isAdministrator { return GroupName(name: owner.qualify(Bytes(chosen)), filter: filter) }
    guard owner == nil || owner == client.owner else {
      throw client.accessProblem("The groups of other users require the grant 'admin'.")
    }
    if let problem = client.problem(unlessUser: "Only users can be workers of a group.") ?? client.refusal(of: [filter])
    {
      throw problem
    }
    return GroupName(name: client.owner.qualify(Bytes(chosen)), filter: filter)
  }

  /// Acknowledges messages, whichever member has them. `then` is called when that is stored, unless the client has
  /// gone.
  public func acknowledge(
    _ positions: [Position], of name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    let offsets = Dictionary(grouping: positions, by: \.shard).mapValues { $0.map(\.offset) }
    let requests = shards(of: name).compactMap { shard in offsets[shard].map { (shard, GroupOperation.finish($0)) } }
    guard (1...GroupLimits.offsets).contains(positions.count), requests.count == offsets.count else {
      return then(
        .failure(
          Problem(
            .badRequest, "Acknowledge 1 to \(GroupLimits.offsets) positions of messages that this group has received."))
      )
    }
    ask(requests, about: name, client, then: then)
  }

  /// Ends a group that has no members, and discards its progress.
  public func delete(_ name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void) {
    ask(shards(of: name).map { ($0, .delete) }, about: name, client, then: then)
  }

  /// Lets a group that has no members continue after a cursor.
  public func reset(
    _ name: GroupName, to cursor: Cursor, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    ask(shards(of: name).map { ($0, .reset(cursor[$0])) }, about: name, client, then: then)
  }

  private func ask(
    _ requests: [(ShardID, GroupOperation)], about name: GroupName, _ client: Client,
    then: @escaping (Result<Void, Problem>) -> Void
  ) {
    var remaining = requests.count
    var refusal: ShardError?
    for (shard, operation) in requests {
      client.ask(shard, .group(name, operation, routing: .forClient)) { (result: Result<GroupAnswer, ShardError>) in
        remaining -= 1
        refusal = refusal ?? result.refusal
        if remaining == 0 { then(refusal.map { .failure(Problem(ofGroup: $0)) } ?? .success(())) }
      }
    }
  }

  /// A released message goes back to its shard and not to another member here, because only the shard knows of all
  /// acknowledgements.
  func endLease(of position: Position, in group: SharedGroup, _ end: WorkerLease.End) {
    guard let lease = group.leases.removeValue(forKey: position) else { return }
    lease.worker.positions.remove(position)
    if lease.worker.hasLeft { group.memberships[lease.shardIndex].leasedToAbsent -= 1 } else { group.isStalled = false }
    group.memberships[lease.shardIndex].held.remove(position.offset)
    if end == .acknowledged { group.memberships[lease.shardIndex].acknowledged.append(position.offset) }
    if end == .released { group.memberships[lease.shardIndex].released.append(position.offset) }
    schedule(group)
  }

  /// Ends the leases that are due, and serves workers whose connections were full.
  func maintainWorkers(of group: SharedGroup) {
    let now = edge.now
    for position in group.leases.filter({ $0.value.end <= now }).keys.inOrder {
      endLease(of: position, in: group, .released)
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
  fileprivate init(ofGroup error: ShardError) {
    switch error {
    case .noSuchGroup: self.init(.notFound, "There is no group with this name and this filter.", cause: error)
    case .groupHasMembers: self.init(.conflict, "This group has members. Stop them first.", cause: error)
    case .quotaExceeded:
      self.init(
        .forbidden,
        "You have as many groups as you may, or a shard has no room for more. Delete groups that you no longer need.",
        cause: error)
    default: self.init(error)
    }
  }
}
