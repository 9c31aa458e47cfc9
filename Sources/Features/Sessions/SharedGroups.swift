public import Core
public import Feeds
public import SharedSubscriptions

/// All groups that have members at one edge, and the unanswered requests to their shards.
public final class SharedGroups<Member: Hashable & Sendable> {
  public struct PendingRequest {
    public let group: SharedGroup<Member>
    public let shardIndex: Int
    public let opening: UInt64
    public let operation: GroupOperation
    /// The member whose session claims messages.
    public var claimant: Member?
    /// The session was resumed, and had the messages before.
    public var isRedelivery = false

    public init(
      _ group: SharedGroup<Member>, _ shardIndex: Int, _ operation: GroupOperation, claimant: Member? = nil, isRedelivery: Bool = false
    ) {
      self.group = group
      self.shardIndex = shardIndex
      opening = group.memberships[shardIndex].opening
      self.operation = operation
      self.claimant = claimant
      self.isRedelivery = isRedelivery
    }
  }

  private var byName: [GroupName: SharedGroup<Member>] = [:]
  /// All groups, in the order in which they were created.
  public private(set) var all: [SharedGroup<Member>] = []
  /// The deliveries of sessions that are being closed, and the identity of each session.
  public var transferredDeliveries: [SessionClaim: (session: UInt64, holdings: [MQTTSharedSubscriptions<Member>.Delivery])] = [:]
  /// Claims of resumed sessions that could not be decided. They are repeated later.
  private var undecided: [PendingRequest] = []
  private var scheduled: [SharedGroup<Member>] = []
  private var pendingRequests: [Ticket: PendingRequest] = [:]
  private var lastRequest: UInt32 = 0

  public init() {}

  public var hasScheduled: Bool { !scheduled.isEmpty }
  public var members: Int { all.reduce(0) { $0 + $1.members.count } }

  public func group(_ name: GroupName, shards: @autoclosure () -> [ShardID]) -> SharedGroup<Member> {
    if let group = byName[name] { return group }
    let group = SharedGroup<Member>(name, shards: shards())
    byName[name] = group
    all.append(group)
    return group
  }

  /// Schedules a group that has messages to distribute or operations to send.
  public func schedule(_ group: SharedGroup<Member>) {
    guard !group.isScheduled else { return }
    group.isScheduled = true
    scheduled.append(group)
  }

  public func removeScheduled() -> [SharedGroup<Member>] {
    defer { scheduled.removeAll(keepingCapacity: true) }
    for group in scheduled { group.isScheduled = false }
    return scheduled
  }

  public func makeRequest(_ request: PendingRequest, from edge: EdgeReactorID) -> ShardRequest {
    lastRequest &+= 1
    let ticket = Ticket(.groups, lastRequest)
    pendingRequests[ticket] = request
    request.group.memberships[request.shardIndex].pendingRequests += 1
    return ShardRequest(edge: edge, ticket: ticket, .group(request.group.name, request.operation))
  }

  public func complete(_ ticket: Ticket) -> PendingRequest? {
    guard let request = pendingRequests.removeValue(forKey: ticket) else { return nil }
    request.group.memberships[request.shardIndex].pendingRequests -= 1
    return request
  }

  public func postpone(_ request: PendingRequest) { undecided.append(request) }

  public func removePostponed() -> [PendingRequest] {
    defer { undecided.removeAll() }
    return undecided
  }

  public func remove(_ group: SharedGroup<Member>) {
    byName[group.name] = nil
    all.removeAll { $0 === group }
  }
}
