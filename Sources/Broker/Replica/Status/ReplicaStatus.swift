public import Core
public import FeatureKit
public import Journal
public import Placement
public import Raft
public import ShardAPI

/// The status of a replica, for the cluster's status and for metrics.
public struct ReplicaStatus: Sendable, Equatable {
  public enum Condition: Sendable, Equatable {
    case ok
    case full
    /// A snapshot or some committed entries are damaged. The replica takes part until the shard can do without it. The
    /// text names the file.
    case damaged(String)
    /// Data on the disk was lost or altered, and is copied from the other replicas. The text gives the cause.
    case repairing(String)
    /// The shard's leader lacks entries that are committed here. This replica no longer participates, and keeps its
    /// log.
    case diverged(Divergence)
    /// Publishes are refused. The text gives the cause.
    case failed(String)
  }

  /// A retention rule's size limit is evicting messages before they reach its age limit.
  public struct Eviction: Sendable, Equatable {
    public struct Writer: Sendable, Equatable {
      public let account: String
      /// A lower bound for the account's share of the bytes that were recently written under the rule.
      public let percent: Int
    }

    /// Nil for the topics without a rule of their own.
    public let rule: Filter?
    /// How long the messages were kept that were evicted last.
    public let ageMilliseconds: Int64
    /// The largest first. Empty without access control.
    public let writers: [Writer]
  }

  /// Why closed segments get no index by topic.
  public enum IndexObstacle: Sendable, Equatable { case noSpace, diskError }

  public var shard: ShardID
  public var condition: Condition
  /// Whether this replica leads and accepts publishes.
  public var isServing: Bool
  public var raft: RaftStatus
  /// As far as this replica knows. Only a leader knows about the others.
  public var unhealthyMembers: [UnhealthyMember]
  public var first: Offset
  public var committed: Offset
  /// The size of the log on the disk.
  public var bytes: Int
  /// The space that the log has taken in advance.
  public var preallocatedBytes = 0
  /// The size of the entries that are not committed, or not on this replica's disk.
  public var pendingBytes: Int
  public var topics: Int
  public var retainedValues: Int
  public var keys: Int
  public var feeds: Int
  /// What the features report. Empty unless the status is for the page of metrics.
  public var gauges: [FeatureGauge: Int] = [:]
  public var waitingReads: Int
  /// For how long the disk has completed none of the replica's pending writes, or none of its pending reads. The owner
  /// of the replica measures it.
  public var diskWait = TimeSpan.zero
  /// Whether the disk has recently failed for this replica, or for the one that it replaces. The owner knows that, too.
  public var hasFailedLately = false
  public var counters: ReplicaCounters
  /// When the last check of all files ended. Before the first one, when the replica was opened.
  public var checkedAt = Instant.zero
  /// Set while reads from the disk keep failing, for any reason. The replica keeps trying, at least every two seconds.
  public var readsFailingSince: Instant?
  public var eviction: Eviction?
  /// The memory for topics and current values: how much is used, and how much may be.
  public var topicMemory = 0
  public var topicMemoryLimit = MemoryLimit.unlimited
  /// About how large the next snapshot will be.
  public var snapshotBytes = 0
  /// The part of the log that reads must scan, because it has no index by topic.
  public var unindexedBytes = 0
  public var indexObstacle: IndexObstacle?
  /// For how long the oldest read of a reader has been waiting for the disk.
  public var readerWait = TimeSpan.zero
  /// How many erasures the replica has heard of. A replica with fewer than another one is behind.
  public var erasures: UInt64 = 0
  /// Whether data that those erasures cover can still be on this disk.
  public var isErasurePending = false
  /// The time of the oldest deletion that no erasure covers yet.
  public var deletedSince: WallTime?

  public var isDamaged: Bool { if case .damaged = condition { true } else { false } }
  /// Whether the replica votes and stores new messages.
  public var isWorking: Bool { condition == .ok || isDamaged }
}

/// Counters since the replica was opened. The values never decrease.
public struct ReplicaCounters: Sendable, Equatable {
  public var published: UInt64 = 0
  public var publishedBytes: UInt64 = 0
  public var duplicates: UInt64 = 0
  public var refused: UInt64 = 0
  public var committed: UInt64 = 0
  public var pushes: UInt64 = 0
  public var pushedBytes: UInt64 = 0
  /// Unstored messages that arrived when the replica no longer led.
  public var unstoredDiscarded: UInt64 = 0
  public var reads: UInt64 = 0
  public var histories: UInt64 = 0
  public var diskReads: UInt64 = 0
  /// Reads that were combined with an equal one in progress.
  public var joinedReads: UInt64 = 0
  /// The bytes read from the log and its index for pages and histories, and the size of the messages that were
  /// returned.
  public var readBytes: UInt64 = 0
  public var returnedBytes: UInt64 = 0
  /// Reads that have waited for the disk until their edges gave up.
  public var droppedReads: UInt64 = 0
  public var snapshots: UInt64 = 0
  /// The disk space that deleted messages have used.
  public var erasedBytes: UInt64 = 0
  /// Ignored acknowledgements that a member sent before it started again with an empty log.
  public var strayMessages: UInt64 = 0

  public init() {}
}
