public import Core
public import Feeds

/// An edge's announcement or query about presence, for the leader of a shard.
public enum PresenceOperation: Sendable {
  case announce(PresenceAnnouncement)
  case query(PresenceListRequest)
}

/// A member that is present on a topic.
public struct PresenceMember: Sendable, Hashable {
  public var id: Bytes
  /// JSON on one line, or empty.
  public var data: Bytes
  public var since: WallTime
  /// In a change, 0 means that the member has left.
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
  public var topic: Topic
  public var member: PresenceMember
  /// A new member counts towards the quota of this owner.
  public var owner: Owner

  public init(topic: Topic, member: PresenceMember, owner: Owner = .implicit) {
    self.owner = owner
    self.topic = topic
    self.member = member
  }
}

/// The members at one edge. An announcement contains the changes since the last one. The announcements from one that
/// begins to one that completes contain the complete state. An edge has only one announcement in progress.
public struct PresenceAnnouncement: Sendable, Hashable {
  /// Identifies the edge's reactor since its start. No other reactor has the same number.
  public var source: UInt64
  /// One higher than in the previous announcement.
  public var sequence: UInt64
  public var begins: Bool
  public var completes: Bool
  public var entries: [PresenceEntry]
  /// Topics whose changes the edge wants to receive, and those that it no longer wants.
  public var watch: [Topic]
  public var unwatch: [Topic]

  public init(
    source: UInt64, sequence: UInt64, begins: Bool = false, completes: Bool = false, entries: [PresenceEntry] = [],
    watch: [Topic] = [], unwatch: [Topic] = []
  ) {
    self.source = source
    self.sequence = sequence
    self.begins = begins
    self.completes = completes
    self.entries = entries
    self.watch = watch
    self.unwatch = unwatch
  }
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
