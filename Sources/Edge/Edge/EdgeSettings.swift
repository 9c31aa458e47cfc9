public import Access
public import Reading
public import Core
public import MQTT
public import Security

/// The configuration of the edge, with defaults for limits and timeouts.
public struct EdgeSettings: Sendable {
  public var cluster: ClusterID
  public var node: NodeID
  public var nodeName: String
  public var version: String
  public var shardCount: Int
  public var fanout = FanoutLimits()
  public var reading = ReadingLimits()
  public var origins = OriginPolicy()
  /// nil: the node answers to every name.
  public var hosts: HostPolicy?
  /// nil: everybody may do everything.
  public var access: AccessControl?
  public var diagnostics = false
  /// Whether the node is not part of a cluster yet. It then reports what it waits for, and serves nothing else.
  public var isForming = false

  /// The maximum size of a request body and of a WebSocket message.
  public var maximumMessage = 1 << 20
  /// The maximum number of connections of the node. Further connections receive 503 and are closed.
  public var maximumConnections = 1_000_000
  /// The memory for the filters of one user's clients on this node, and again for their unsent output; see `MemoryBudgets`.
  public var userMemory = 128 << 20
  /// The filters of all subscriptions of one connection.
  public var maximumFilters = 100_000
  public var mqtt = MQTTChannelSettings()
  /// Whether the node serves MQTT, also over WebSocket.
  public var servesMQTT = true
  /// How often an MQTT connection without a deadline is checked.
  public var mqttIdleCheckInterval = TimeSpan.seconds(60)
  /// The minimum time between saves of a session: after QoS 1 progress, and if only its cursors have moved.
  public var mqttSaveInterval = TimeSpan.seconds(1)
  public var mqttIdleSaveInterval = TimeSpan.seconds(60)
  /// Unused. A failed save is repeated after `mqttSaveInterval`.
  public var mqttSaveRetryDelay = TimeSpan.seconds(1)
  /// When a node drains: how many seconds its clients have to reconnect before their wills are published.
  public var mqttDrainWillDelay: UInt32 = 10
  /// The delay before a failed read for an MQTT client is repeated.
  public var mqttReadRetryDelay = TimeSpan.milliseconds(250)
  public var heartbeat = TimeSpan.seconds(15)
  /// The maximum time for a request head to arrive.
  public var headTimeout = TimeSpan.seconds(10)
  /// The maximum pause within a request body. The whole body must arrive within `bodyTimeout`.
  public var bodyPauseTimeout = TimeSpan.seconds(15)
  public var bodyTimeout = TimeSpan.seconds(60)
  /// How long a connection without a request stays open.
  public var idleTimeout = TimeSpan.seconds(75)
  /// How long an audience without subscribers keeps its filters, so that reconnecting clients find a warm cache.
  public var audienceLinger = TimeSpan.seconds(30)
  /// The average reconnect delay that clients are asked to use. The actual delay is 50 % to 150 % of it.
  public var reconnectMilliseconds = 2000
  /// A client that receives nothing of its queued output for this long is disconnected.
  public var writeTimeout = TimeSpan.seconds(60)
  /// The same limit for a connection that is already closing.
  public var closeTimeout = TimeSpan.seconds(10)

  public init(cluster: ClusterID, node: NodeID, nodeName: String, version: String, shardCount: Int) {
    self.cluster = cluster
    self.node = node
    self.nodeName = nodeName
    self.version = version
    self.shardCount = shardCount
  }
}

/// The limits of a single client.
package enum RequestLimits {
  /// Filters of one subscriber.
  static let filters = 1024
  /// Requests of one connection that wait for their responses. Beyond this, no more requests are read.
  static let pipelined = 128
  /// Events in the response to a poll.
  static let eventsPerResponse = 1000
  /// Bytes of events in the response to a poll.
  package static let bytesPerResponse = 1 << 20
  /// Messages in one batch.
  static let batch = 10_000
  /// The largest N in `last=N`.
  static let last = 10_000
  /// The longest `wait` of a long-poll, in seconds.
  static let waitSeconds = 60
  /// The longest `wait` at `/readyz/cluster`, in seconds.
  static let maintenanceWaitSeconds = 600
  /// The largest `limit` of a history query.
  static let history = 1000
  /// Bytes that may be queued for a connection that does not receive its responses. Beyond this, no more requests are
  /// read.
  static let queuedResponseBytes = 1 << 20
  /// Bytes of records that a WebSocket or a split body has published without a result. Beyond this, its input waits.
  static let unansweredBytes = 2 << 20
  /// Bytes of an event type, a content type, and an idempotency key.
  static let typeLength = 256
  static let contentTypeLength = 256
  static let keyLength = 256
  /// The longest time to live. The record stores milliseconds in 32 bits, which is about 49 days.
  static let timeToLive = TimeSpan(nanoseconds: Int64(UInt32.max) * 1_000_000)
}
