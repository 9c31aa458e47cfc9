public import Core

/// A part of one shard's state or messages, as `GET /v1/backup` returns it.
public struct BackupPage: Coded {
  public static let blanks = [
    Self(
      cluster: .blank, shardMap: .blank, level: .baseline, start: .zero, end: .zero, hasMore: false, content: Bytes())
  ]

  /// The approximate size of a page's content. Only a single larger record exceeds it. A broker needs about 1 ms to
  /// produce a page.
  public static let contentBytes = 256 << 10

  public var cluster: ClusterID
  public var shardMap: ShardMap
  /// The format level of the cluster after the content was read.
  public var level: FormatLevel
  /// Retention has deleted the messages up to this offset. Set only in pages of a state.
  public var start: Offset
  /// The offset of the state, or the offset after which the next page of messages begins.
  public var end: Offset
  /// Whether more of the state follows.
  public var hasMore: Bool
  /// A part of a snapshot, or complete records.
  public var content: Bytes

  public init(
    cluster: ClusterID, shardMap: ShardMap, level: FormatLevel, start: Offset, end: Offset, hasMore: Bool,
    content: Bytes
  ) {
    self.cluster = cluster
    self.shardMap = shardMap
    self.level = level
    self.start = start
    self.end = end
    self.hasMore = hasMore
    self.content = content
  }

  /// Only the size of the response limits a page. The offsets are encoded as plain numbers, because they can be the
  /// ones that the client has sent.
  public func coded(by c: Coder) -> Self {
    Self(
      cluster: c.value(cluster), shardMap: c.value(shardMap), level: c.value(level),
      start: Offset(c.number(start.value)), end: Offset(c.number(end.value)), hasMore: c.flag(hasMore),
      content: c.bytes(content, atMost: .max))
  }
}
