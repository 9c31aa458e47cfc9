public import Core

/// The new log entries of some shards, as `GET /v1/backup/log` returns them to a continuous backup.
public struct BackupLogs: Coded {
  public struct Log: Sendable {
    public var shard: ShardID
    /// The entries after the requested offset; see `ReadStart.entries`.
    public var entries: Bytes
    /// The offset after which the next request continues.
    public var end: Offset
    /// Whether the replica has committed entries after `end`.
    public var hasMore: Bool
    /// Whether another replica may have more, because no leader is known.
    public var isBehind: Bool

    public init(_ shard: ShardID, entries: Bytes, end: Offset, hasMore: Bool, isBehind: Bool) {
      self.shard = shard
      self.entries = entries
      self.end = end
      self.hasMore = hasMore
      self.isBehind = isBehind
    }
  }

  public static let blanks = [
    Self(cluster: .blank, name: "", ancestors: [], level: .baseline, shardMap: .blank, time: .blank, logs: [])
  ]

  /// The most shards in one request.
  public static let maximumShards = 64
  /// The approximate limit of all entries together. Only the last log can exceed it.
  public static let contentBytes = 4 << 20

  public var cluster: ClusterID
  /// Empty if the cluster has no name.
  public var name: String
  /// The clusters that this one replaces: see `ClusterSettings.predecessors`.
  public var ancestors: [ClusterID]
  /// See `ClusterSettings.restoredAt`.
  public var restoredAt: WallTime?
  /// See `ClusterSettings.hasMetLivingOwner`.
  public var hasMetLivingOwner = false
  public var level: FormatLevel
  public var shardMap: ShardMap
  /// The node's time before it asked the shards.
  public var time: WallTime
  public var logs: [Log]

  public init(
    cluster: ClusterID, name: String, ancestors: [ClusterID], level: FormatLevel, shardMap: ShardMap, time: WallTime,
    logs: [Log]
  ) {
    self.cluster = cluster
    self.name = name
    self.ancestors = ancestors
    self.level = level
    self.shardMap = shardMap
    self.time = time
    self.logs = logs
  }

  /// As in `BackupPage`, an offset can be the one that the client has sent.
  public func coded(by c: Coder) -> Self {
    let blank = Log(ShardID(0), entries: Bytes(), end: .zero, hasMore: false, isBehind: false)
    var answer = Self(
      cluster: c.value(cluster), name: c.text(name, atMost: 1024), ancestors: c.list(ancestors, atMost: 1024),
      level: c.value(level), shardMap: c.value(shardMap), time: c.value(time),
      logs: c.list(logs, atMost: Self.maximumShards, blank: blank) {
        Log(
          ShardID(c.number($0.shard.value)), entries: c.bytes($0.entries, atMost: .max),
          end: Offset(c.number($0.end.value)), hasMore: c.flag($0.hasMore), isBehind: c.flag($0.isBehind))
      })
    answer.restoredAt = c.added(1, restoredAt, blank: .blank) { c.value($0) }
    answer.hasMetLivingOwner = c.added(2, hasMetLivingOwner ? true : nil, blank: true) { $0 } ?? false
    return answer
  }
}
