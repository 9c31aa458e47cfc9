public import Core
public import Feeds

/// What a shard sends to an edge about groups.
public struct GroupReply: Sendable {
  public enum Content: Sendable {
    /// The reply to a request. The error is nil if the request succeeded.
    case answer(Ticket, ShardError?)
    case push(GroupPush)
    /// The edge's members no longer belong to their groups here. The edge must join again, at the current leader.
    case ended(ShardError)
  }

  public var shard: ShardID
  public var content: Content

  public init(shard: ShardID, _ content: Content) {
    self.shard = shard
    self.content = content
  }
}

/// Messages that are assigned to one edge, until it acknowledges or releases them or is lost. The edge delivers each of
/// them to one member.
public struct GroupPush: Sendable {
  public var group: GroupName
  public var opening: UInt64
  /// In order. Each piece contains complete records.
  public var pieces: [Bytes]
  /// Messages before these that have expired. Only one edge receives this notice.
  public var gap: ReadGap?
  /// Messages of this edge that were acknowledged with `finish`. Such a push contains nothing else.
  public var finished: [Offset]

  public init(group: GroupName, opening: UInt64, pieces: [Bytes], gap: ReadGap? = nil, finished: [Offset] = []) {
    self.group = group
    self.opening = opening
    self.pieces = pieces
    self.gap = gap
    self.finished = finished
  }
}
