/// The state that must be stored so that a session can be resumed on another connection or node. It contains nothing
/// that belongs to a connection, such as aliases and quotas.
public struct MQTTSessionState: Hashable, Sendable {
  /// A subscription and its subscription identifier.
  public struct Subscription: Hashable, Sendable {
    public var subscription: MQTTSubscription
    /// The subscription identifier, or 0 if there is none.
    public var identifier: UInt32

    public init(_ subscription: MQTTSubscription, identifier: UInt32 = 0) {
      self.subscription = subscription
      self.identifier = identifier
    }
  }

  /// A QoS 1 or 2 message that was sent and not acknowledged.
  public struct InFlight: Hashable, Sendable {
    public var packetIdentifier: UInt16
    /// The value that the caller assigned to the message.
    public var token: UInt64
    public var qos: MQTTQoS
    /// QoS 2: the client has received the message, and only PUBREL and PUBCOMP are missing.
    public var isReceived: Bool

    public init(packetIdentifier: UInt16, token: UInt64, qos: MQTTQoS, isReceived: Bool = false) {
      self.packetIdentifier = packetIdentifier
      self.token = token
      self.qos = qos
      self.isReceived = isReceived
    }
  }

  /// The subscriptions. Each filter occurs only once.
  public var subscriptions: [Subscription] = []
  /// The packet identifiers of accepted QoS 2 messages that the client has not released, in ascending order. Another
  /// message with one of them is a duplicate.
  public var unreleased: [UInt16] = []
  /// Messages in flight, in the order in which they were sent. Each packet identifier occurs only once.
  public var inFlight: [InFlight] = []
  /// Where the search for a free packet identifier continues.
  public var nextPacketIdentifier: UInt16 = 1
  /// How many packet identifiers, from the next one on, the client may still hold for QoS 2 messages that this state
  /// does not know, because it is from a backup. The client would take a new message with such an identifier for a
  /// repeat, so a PUBREL precedes each message.
  public var doubtfulIdentifiers: UInt16 = 0

  public init() {}
}
