public import Core
public import Feeds

/// A leader's reply to a presence announcement or query.
public typealias PresenceReply = FeatureAnswer<PresenceAnswer>

public enum PresenceAnswer: Sendable, Hashable {
  case receipt(PresenceReceipt)
  case list(PresenceList)
}

/// The result of an announcement.
public struct PresenceReceipt: Sendable, Hashable {
  /// Identifies the leader's table. A later leader has a higher number.
  public var table: UInt64
  public var sequence: UInt64
  /// How many pushes this edge had been sent before.
  public var pushes: UInt64
  /// The table does not know the previous announcement. The edge must announce its complete state.
  public var wantsWhole: Bool
  public var refused: [PresenceRejection]

  public init(
    table: UInt64, sequence: UInt64, pushes: UInt64, wantsWhole: Bool = false, refused: [PresenceRejection] = []
  ) {
    self.table = table
    self.sequence = sequence
    self.pushes = pushes
    self.wantsWhole = wantsWhole
    self.refused = refused
  }
}

/// A member that was refused, and the reason.
public struct PresenceRejection: Sendable, Hashable {
  public enum Reason: UInt8, Sendable, CaseIterable {
    case topicFull = 1
    case shardFull = 2
  }

  public var topic: Topic
  public var id: Bytes
  public var reason: Reason

  public init(topic: Topic, id: Bytes, reason: Reason) {
    self.topic = topic
    self.id = id
    self.reason = reason
  }
}

/// The members that are present, by topic.
public struct PresenceList: Sendable, Hashable {
  public struct Entry: Sendable, Hashable {
    public var topic: Topic
    public var count: Int
    /// Sorted by id.
    public var members: [PresenceMember]

    public init(topic: Topic, count: Int, members: [PresenceMember] = []) {
      self.topic = topic
      self.count = count
      self.members = members
    }
  }

  /// Sorted by name, without topics that have no members.
  public var topics: [Entry]
  /// The members of all requested topics, listed or not.
  public var count: Int
  /// There are more topics or members than are listed.
  public var isTruncated: Bool
  /// The leader is new, and some edges may not have announced their members yet.
  public var isPartial: Bool

  public init(topics: [Entry], count: Int, isTruncated: Bool = false, isPartial: Bool = false) {
    self.topics = topics
    self.count = count
    self.isTruncated = isTruncated
    self.isPartial = isPartial
  }
}

/// What a leader sends to an edge about the topics that the edge watches.
public struct PresencePush: Sendable {
  public var shard: ShardID
  public var table: UInt64
  /// Starts at 1 for each edge.
  public var number: UInt64
  public var changes: [PresenceChange]

  public init(shard: ShardID, table: UInt64, number: UInt64, changes: [PresenceChange]) {
    self.shard = shard
    self.table = table
    self.number = number
    self.changes = changes
  }
}

/// Members that joined and left one topic. The changes from one that begins to one that completes contain the topic's
/// complete state.
public struct PresenceChange: Sendable, Hashable {
  public var topic: Topic
  public var begins: Bool
  public var completes: Bool
  /// Members may be missing from this state.
  public var isPartial: Bool
  /// Members that joined, or that have new data.
  public var joined: [PresenceMember]
  public var left: [Bytes]

  public init(
    topic: Topic, begins: Bool = false, completes: Bool = false, isPartial: Bool = false, joined: [PresenceMember] = [],
    left: [Bytes] = []
  ) {
    self.topic = topic
    self.begins = begins
    self.completes = completes
    self.isPartial = isPartial
    self.joined = joined
    self.left = left
  }
}
