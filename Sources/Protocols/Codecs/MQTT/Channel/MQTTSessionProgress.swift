/// The part of a stored MQTT session that changes with every message. It is stored separately from the subscriptions,
/// which rarely change.
public struct MQTTSessionProgress: Hashable, Sendable {
  /// A QoS 2 message from the client for which no PUBREL has arrived.
  public struct Unreleased: Hashable, Sendable {
    public var packetIdentifier: UInt16
    /// The number of the message among the session's QoS 2 messages. A repeated message has the same number.
    public var number: UInt64
    /// Whether the message is known to be stored.
    public var isAccepted: Bool

    public init(packetIdentifier: UInt16, number: UInt64, isAccepted: Bool) {
      self.packetIdentifier = packetIdentifier
      self.number = number
      self.isAccepted = isAccepted
    }
  }

  /// The cursor of one or more subscriptions.
  public struct SubscriptionCursor: Hashable, Sendable {
    /// Indexes into the session's list of subscriptions, as it was last stored.
    public var subscriptions: [Int]
    /// One cursor for each shard in which the subscriptions can match, in ascending order.
    public var shardCursors: [ShardCursor]

    public init(subscriptions: [Int], shardCursors: [ShardCursor]) {
      self.subscriptions = subscriptions
      self.shardCursors = shardCursors
    }
  }

  /// The cursor in one shard.
  public struct ShardCursor: Hashable, Sendable {
    public var shard: UInt16
    /// The offset at which the cursor started.
    public var start: UInt64
    /// The offset up to which everything was read.
    public var offset: UInt64
    /// The current values (retained messages) after this offset must still be sent, before all other messages. Nil if
    /// none remain.
    public var valuesAfter: UInt64?

    public init(shard: UInt16, start: UInt64, offset: UInt64, valuesAfter: UInt64?) {
      self.shard = shard
      self.start = start
      self.offset = offset
      self.valuesAfter = valuesAfter
    }
  }

  /// Messages that no longer exist and that the client may not have received.
  public struct Gap: Hashable, Sendable {
    /// The reason for the gap, as defined by the message store.
    public var reason: UInt8
    public var shard: UInt16
    /// The offset after which the subscription should have continued.
    public var from: UInt64
    /// The offset after which it continues instead.
    public var to: UInt64
    /// The number of missing messages, or nil if it is unknown.
    public var skipped: UInt64?

    public init(reason: UInt8, shard: UInt16, from: UInt64, to: UInt64, skipped: UInt64?) {
      self.reason = reason
      self.shard = shard
      self.from = from
      self.to = to
      self.skipped = skipped
    }
  }

  /// Where the search for a free packet identifier continues.
  public var nextPacketIdentifier: UInt16 = 1
  /// See `MQTTSessionState.doubtfulIdentifiers`.
  public var doubtfulIdentifiers: UInt16 = 0
  /// The `number` of the most recent QoS 2 message from the client.
  public var lastNumber: UInt64 = 0
  /// Unreleased messages, in ascending order of packet identifiers.
  public var unreleased: [Unreleased] = []
  /// Messages in flight, in the order in which they were sent.
  public var inFlight: [MQTTSessionState.InFlight] = []
  /// Retained messages that were read but not yet sent, by the tokens that the caller assigned to them.
  public var backlog: [UInt64] = []
  public var cursors: [SubscriptionCursor] = []
  public var gaps: [Gap] = []

  public init() {}
}
