public import Core
public import ShardAPI

/// An edge's report or query about presence, for the leader of a shard.
public enum PresenceOperation: Sendable {
  case report(Report<PresenceRow>)
  case query(PresenceListRequest)
}

/// A member that is present on a topic.
public struct PresenceMember: Sendable, Hashable {
  public var id: Bytes
  /// JSON on one line, or empty.
  public var data: Bytes
  public var since: WallTime
  public var connections: Int

  public init(id: Bytes, data: Bytes, since: WallTime, connections: Int) {
    self.id = id
    self.data = data
    self.since = since
    self.connections = connections
  }
}

/// One member on one topic, at one edge.
public struct PresenceEntry: Sendable, Hashable {
  var topic: Topic
  var id: Bytes
  var data = Bytes()
  var since = WallTime.blank
  /// A new member counts towards the quota of this owner.
  var owner = Owner.implicit

  var key: Bytes { topic.key(ofMember: id) }
}

/// What the clients of an edge hold.
public enum PresenceRow: ReportedRow, Hashable {
  /// Its count is the number of the member's connections.
  case member(PresenceEntry)
  /// Each time it is reported, the edge receives all members of the topic, and then their changes.
  case watch(Topic)

  public var key: Bytes {
    switch self {
    case .member(let entry): entry.key
    case .watch(let topic): topic.bytes
    }
  }

  public var kind: UInt32 { member == nil ? 1 : 0 }
  public var byteCount: Int { key.count + (member?.data.count ?? 0) }
  var member: PresenceEntry? { if case .member(let entry) = self { entry } else { nil } }

  public func belongs(to half: ShardHalf) -> Bool { half.has(topic: member?.topic.bytes ?? key) }
}

/// Requests the members that are present on some topics.
public struct PresenceListRequest: Sendable, Hashable {
  public var filters: [Filter]
  /// The maximum number of members in the reply, over all topics. If only counts are wanted, the maximum number of
  /// topics.
  public var limit: Int
  /// Only members whose id is greater than this one.
  public var after: Bytes?
  public var wantsCountOnly: Bool

  public init(filters: [Filter], limit: Int, after: Bytes? = nil, wantsCountOnly: Bool = false) {
    self.filters = filters
    self.limit = limit
    self.after = after
    self.wantsCountOnly = wantsCountOnly
  }
}
