public import Core

/// A member that is present on a topic.
public struct PresenceMember: Hashable, Coded {
  public static let blanks = [Self(id: Bytes(), data: Bytes(), since: .blank, connections: 0)]

  public var id: Bytes
  /// JSON on one line, or empty.
  public var data: Bytes
  public var since: WallTime
  public var connections: Int

  public func coded(by c: Coder) -> Self {
    Self(
      id: c.id(id), data: c.text(data, atMost: PresenceLimits.valueBytes), since: c.value(since),
      connections: c.count(connections))
  }
}

/// Requests the members that are present on some topics.
public struct PresenceListRequest: Coded {
  public static let blanks = [Self(filters: [], limit: 0)]

  let filters: [Filter]
  /// The maximum number of members in the reply, over all topics. If only counts are wanted, the maximum number of
  /// topics.
  let limit: Int
  /// Only members whose id is greater than this one.
  let after: Bytes?
  let wantsCountOnly: Bool

  public init(filters: [Filter], limit: Int, after: Bytes? = nil, wantsCountOnly: Bool = false) {
    self.filters = filters
    self.limit = limit
    self.after = after
    self.wantsCountOnly = wantsCountOnly
  }

  public func coded(by c: Coder) -> Self {
    Self(
      filters: c.elements(filters), limit: c.number(limit, atMost: PresenceLimits.listed),
      after: c.optional(after, blank: Bytes(), c.id), wantsCountOnly: c.flag(wantsCountOnly))
  }
}

/// The members that are present, by topic.
public struct PresenceList: Hashable, Coded {
  public struct Entry: Hashable, Coded {
    public static let blanks = [Self(topic: .blank, count: 0)]

    public var topic: Topic
    public var count: Int
    /// Sorted by id.
    public var members: [PresenceMember]

    public init(topic: Topic, count: Int, members: [PresenceMember] = []) {
      self.topic = topic
      self.count = count
      self.members = members
    }

    public func coded(by c: Coder) -> Self {
      Self(topic: c.value(topic), count: c.count(count), members: c.elements(members))
    }
  }

  public static let blanks = [Self(topics: [], count: 0)]

  /// Sorted by name, without topics that have no members.
  public var topics: [Entry]
  /// The members of all requested topics, listed or not.
  public var count: Int
  /// There are more topics or members than are listed.
  public var isTruncated = false
  /// The leader is new, and some edges may not have reported their members yet.
  public var isPartial = false

  public func coded(by c: Coder) -> Self {
    Self(
      topics: c.elements(topics), count: c.count(count), isTruncated: c.flag(isTruncated), isPartial: c.flag(isPartial))
  }
}

/// Members that joined or left a topic that an edge watches. A full member list is sent as a series of changes, from
/// one with `begins` to one with `completes`.
public struct PresenceChange: Hashable, Coded {
  public static let blanks = [Self(topic: .blank)]

  let topic: Topic
  var begins = false
  var completes = false
  /// Members may be missing from this state.
  var isPartial = false
  /// Members that joined, or that have new data.
  var joined: [PresenceMember] = []
  var left: [Bytes] = []

  public func coded(by c: Coder) -> Self {
    Self(
      topic: c.value(topic), begins: c.flag(begins), completes: c.flag(completes), isPartial: c.flag(isPartial),
      joined: c.elements(joined), left: c.list(left, atMost: PresenceLimits.messageEntries, blank: Bytes(), c.id))
  }
}

extension Coder {
  fileprivate func id(_ id: Bytes) -> Bytes { text(id, atMost: PresenceLimits.keyBytes) }
}
