public import Core
public import FeatureKit
public import Journal
public import Raft
public import ShardAPI

/// The settings of a replica.
public struct ReplicaSettings: Sendable {
  public var shard: ShardID
  /// The members with which the shard was created. There are no voters unless the owner knows that they have never
  /// changed: the replica then takes them from its disk, or waits for its leader.
  public var members: Membership
  /// Whether the members can change. The replica then stores `members` when it is opened, and no longer needs them
  /// afterwards.
  public var isClustered = false
  public var raft: RaftSettings
  /// The cluster's settings as the node knows them when it opens the replica. Later versions come through
  /// `ShardReplica.learn`.
  public var cluster = ClusterSettings()
  /// The shard map as the node knows it when it opens the replica. It contains the shard.
  public var shardMap: ShardMap { didSet { raft.inherited = shardMap.inherited(by: shard) } }
  /// The level of the data directory. It follows that of the cluster as soon as the disk allows.
  public var savedLevel: @Sendable () -> FormatLevel = { .newest }
  /// The maximum size of entries that are not committed, or not on this replica's disk. Beyond it, publishes are
  /// refused as overloaded.
  public var maximumPendingBytes = 256 << 20
  /// The memory for recent batches, for subscribers that are only slightly behind.
  public var recentTailBytes = 4 << 20
  /// The size of one read from the disk.
  public var readChunkBytes = 256 << 10
  /// The first page of current values is small, because an edge holds those of all shards until the subscription has
  /// started. The others are large, because each one takes a search through the shard's topics.
  public var firstValuesPageBytes = 16 << 10
  public var valuesPageBytes = 192 << 10
  /// A page is returned after this many bytes were read or examined, or after this many calls to the disk, regardless of
  /// the matches.
  public var examinedBytesPerRead = 4 << 20
  public var callsPerRead = 1024
  public var reading = ReplicaReadLimits()
  /// The maximum number of records that one request for the last messages or for a history returns.
  public var maximumChainRecords = 10_000
  /// The maximum number of reads and histories that wait for the disk. Beyond it, they are refused as overloaded.
  public var maximumWaitingReads = 8192
  /// A snapshot is taken after this many new bytes.
  public var snapshotEveryBytes = 64 << 20
  /// A snapshot is also taken after this many new entries, which limits what must be replayed at the next start.
  public var snapshotEveryEntries = 250_000
  /// A snapshot is also taken after this time if there is anything new, so that the messages of a quiet log can expire
  /// too. A large one waits longer, see `SnapshotScheduler`.
  public var snapshotEvery = TimeSpan.seconds(600)
  /// A larger state is encoded, decoded and divided as `BackgroundWork`. Only an owner that runs it sets a limit.
  public var largestStateInTurn = Int.max
  /// Receives the snapshot of a large state on the background thread, before the journal is asked to write it. Nil
  /// means that the last snapshot is no longer needed.
  public var prepareSnapshot: (@Sendable (Snapshot?) -> Void)?
  /// See `ShardContext.runJob`.
  public var rowsPerStep = Jobs.rowsPerStep
  /// The time between two checks of the retention.
  public var trimEvery = TimeSpan.seconds(1)

  /// Deleted messages are erased from the disk when they have this size and are at least 12.5 % of the log, or else
  /// after `eraseAfter`.
  public var smallestErasure = 1 << 20
  public var eraseAfter = TimeSpan.seconds(3600)
  /// Expired messages and entries that are not messages are erased when they are at least 12.5 % of the log, and have
  /// this size or 25 % of the retention size.
  public var garbageBytes = 16 << 20
  /// How much of the log is read at a time for erasing.
  public var examinedBytesPerErasure = 1 << 20
  /// Erasing deleted messages pauses at the end of the segment in which it has read this many bytes.
  public var erasedBytesPerRest = 16 << 20

  /// The most that is read at a time for the index by topic.
  public var bytesPerIndexingStep = Int.max
  /// The active segment is closed when its index by topic has this size in memory.
  public var activeIndexBytes = 2 << 20
  /// See `TopicHasher`.
  public var topicHashMask = UInt32.max

  /// The time from the end of one check of the files to the start of the next.
  public var checkPause = TimeSpan.seconds(600)
  /// The check saves its position after this much of the log.
  public var checkedBytesPerSave = 256 << 20

  /// All replicas of a shard must have the same features.
  public var features: [any ShardFeature.Type] = []
  /// The time between two requests of a damaged replica to be repaired.
  public var repairRequestInterval = TimeSpan.seconds(1)

  /// Is called before each entry is applied, on the thread that applies it, and with nil after the last one.
  public var noteApplying: @Sendable ((position: Position, time: WallTime)?) -> Void = { _ in }

  /// Whether the output contains the committed entries, for tests that check them.
  package var reportsCommits = false

  public var node: NodeID { raft.node }
  var inherited: Offset { raft.inherited }
  var emptyTables: FeatureTables { FeatureTables(of: features) }

  /// The settings of a shard that has its only replica on `node`.
  public init(shard: ShardID, node: NodeID) {
    self.shard = shard
    shardMap = ShardMap(shard.index + 1)
    members = Membership(voters: [node])
    raft = RaftSettings(node: node)
    // This leaves time for the election itself, so that a leader that hangs is replaced within a second.
    raft.maximumElectionTimeout = .milliseconds(850)
  }

  /// Makes the caches and the queue smaller if the memory is. The queue keeps room for the largest batch.
  public mutating func fitBuffers(into memory: ShardMemory) {
    recentTailBytes = min(recentTailBytes, memory.cache)
    activeIndexBytes = min(activeIndexBytes, max(memory.cache / 2, 128 << 10))
    raft.entryCacheBytes = min(raft.entryCacheBytes, memory.cache)
    maximumPendingBytes = min(maximumPendingBytes, max(PublishBatch.maximumBytes, memory.queue))
  }
}
