public import Core
public import ShardAPI

/// A leader's reply to a presence report or query.
public typealias PresenceReply = FeatureAnswer<PresenceAnswer>

public enum PresenceAnswer: Sendable, Hashable {
  case reported(refused: [PresenceRejection])
  case list(PresenceList)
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
  /// The leader is new, and some edges may not have reported their members yet.
  public var isPartial: Bool

  public init(topics: [Entry], count: Int, isTruncated: Bool = false, isPartial: Bool = false) {
    self.topics = topics
    self.count = count
    self.isTruncated = isTruncated
    self.isPartial = isPartial
  }
}

/// Members that joined and left a topic that an edge watches. The changes from one that begins to one that completes contain the topic's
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
