internal import Access
public import Core
public import Reading
internal import ShardAPI

/// The configuration of the edge, with defaults for limits and timeouts.
public struct EdgeSettings: Sendable {
  public var cluster: ClusterID
  public var node: NodeID
  public var nodeName: String
  public var version: String
  /// The `--cluster-name` of the node.
  public var clusterName: String?
  /// The map when the edge starts. `EdgeState.shardMap` is the current one.
  package var firstShardMap: ShardMap
  public var fanout = FanoutLimits()
  public var reading = ReadingLimits()
  /// The same object for all event loops.
  public var access = SharedAccess(nil)
  /// Whether the node is not part of a cluster yet. It then reports what it waits for, and serves nothing else.
  public var isForming = false

  /// The proxies that may say where a client is.
  public var trustedProxies: [AddressRange] = []

  /// The maximum number of connections of the node. Further ones are refused.
  public var maximumConnections = 1_000_000
  /// How many requests to other servers the plug-ins may make at once. The node keeps file descriptors for them.
  public var outgoingRequests = 1
  /// The memory for the filters of one user's clients on this node, and again for their unfinished input and unsent
  /// output; see `MemoryBudgets`.
  public var userMemory = 128 << 20
  /// The size that the process must not reach; see `MemoryPressure`.
  public var memory = Int.max
  /// The memory for the credentials that one event loop remembers, and again for its grants.
  public var credentialCacheBytes = 16 << 20
  /// The memory that the node holds for all clients together before their allowances and budgets shrink.
  public var clientMemory = 1 << 30
  /// With more bytes of an event loop's publishes in flight to the shards, the users that publish much are throttled.
  public var unansweredBytes = 256 << 20
  /// With more bytes of pages that an event loop has not delivered yet, further reads wait.
  public var waitingPageBytes = 32 << 20
  /// How long the input of all clients may take in one turn; see `InputTurns`.
  public var inputTime = TimeSpan.milliseconds(4)
  /// How long `Jobs` may take in one turn.
  public var jobTime = Jobs.shortestSlice
  /// The filters of all subscriptions of one connection.
  public var maximumFilters = 100_000
  public var heartbeat = defaultHeartbeat
  /// Heartbeats are nearly all that an idle client costs. Common proxies close a connection after 30 s of silence at
  /// the earliest.
  public static let defaultHeartbeat = TimeSpan.seconds(25)
  /// How long an audience without subscribers keeps its filters, so that reconnecting clients find a warm cache.
  public var audienceLinger = TimeSpan.seconds(30)
  /// The average reconnect delay that clients are asked to use. The actual delay is 50 % to 150 % of it.
  public var reconnectMilliseconds = 2000
  /// A client that receives nothing of its queued output for this long is disconnected.
  public var writeTimeout = TimeSpan.seconds(60)
  /// The same limit for a connection that is already closing.
  public var closeTimeout = TimeSpan.seconds(10)

  public init(cluster: ClusterID, node: NodeID, nodeName: String, version: String, shardMap: ShardMap) {
    self.cluster = cluster
    self.node = node
    self.nodeName = nodeName
    self.version = version
    firstShardMap = shardMap
  }

  public func isTrustedProxy(_ address: RemoteAddress) -> Bool { trustedProxies.contains { $0.contains(address) } }
}

/// The limits of a single client.
public enum RequestLimits {
  /// The weight of all filters of one connection, beyond `Filter.leastWeight` for each. It also keeps a read with all
  /// of them within one frame.
  public static var filterBytes: Int { 16 << 20 }
  /// Filters of one request, and also its grants.
  public static var filters: Int { 1024 }
  /// After this many refused grants, the others of a request are not examined. Each can cost the check of a signature.
  public static var refusedGrants: Int { 16 }
  /// Parameters of one request, including its filters and repeated ones.
  public static var parameters: Int { 4096 }
  /// The largest message or body of a client that has no permission. It is enough for the largest token.
  public static var bytesBeforeSignIn: Int { TokenVerifier.maximumBytes + 1024 }
  /// How long such a client has to sign in.
  public static var signInTime: TimeSpan { .seconds(10) }
  /// Bytes of events in the response to a poll.
  public static var bytesPerResponse: Int { 1 << 20 }
  /// Bytes that may be queued for a connection that does not receive its responses. Beyond this, no more requests are
  /// read.
  public static var queuedResponseBytes: Int { 1 << 20 }
  /// Bytes of records that one client has published without a result. Beyond this, its input waits.
  public static var unansweredBytes: Int { 2 << 20 }
  /// Messages in one batch.
  public static var batch: Int { 10_000 }
  /// The messages of one request for which the user's limits are checked only once. Further ones are checked singly.
  public static var admittedMessages: Int { max(batch, TopicChange.maximumRecords) }
  /// Bytes of an event type, a content type, and an idempotency key.
  public static var typeLength: Int { 256 }
  public static var contentTypeLength: Int { 256 }
  public static var keyLength: Int { 256 }
  /// The longest time to live. The record stores milliseconds in 32 bits, which is about 49 days.
  public static var timeToLive: TimeSpan { TimeSpan(nanoseconds: Int64(UInt32.max) * 1_000_000) }
}
