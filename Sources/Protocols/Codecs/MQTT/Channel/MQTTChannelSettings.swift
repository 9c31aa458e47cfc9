public import Core

/// The limits for MQTT connections. All of them are enforced, and CONNACK announces those for which 5.0 has a property.
public struct MQTTChannelSettings: Equatable, Sendable {
  /// The maximum keep-alive in seconds, or 0 for no maximum. In 5.0, a longer or missing keep-alive is replaced by a
  /// Server Keep Alive. Earlier versions cannot announce it, so their clients keep their own value.
  public var maximumKeepAlive = 0
  /// The maximum number of unacknowledged QoS 1 and 2 messages from a client, 1 to 65,535.
  public var receiveMaximum = 1024
  /// The maximum size of a received packet in bytes.
  public var maximumPacketSize = MQTTLimits.standard.maximumPacketSize
  /// The maximum number of unacknowledged QoS 1 and 2 messages to a client, 1 to 65,535. The client can request a lower
  /// limit.
  public var maximumInFlight = 1024
  /// The maximum number of topic aliases in each direction, or 0 for none.
  public var topicAliasMaximum = 64
  /// How long a new connection can wait before it sends CONNECT.
  public var connectTimeout = TimeSpan.seconds(10)
  /// The maximum time that a session is stored after its connection ends, in seconds. With 0, sessions end with their
  /// connections.
  public var sessionExpiryMaximum: UInt32 = 0
  public var isSharedSubscriptionAvailable = true
  /// The maximum number and total size of messages that wait for a result. When one of them is reached, the channel
  /// reads nothing more until there are results. One message can exceed the size.
  public var maximumUnansweredMessages = 1024
  public var maximumUnansweredBytes = 4 << 20
  /// The maximum number of SUBSCRIBE and UNSUBSCRIBE packets that wait for a result. When it is reached, the channel
  /// reads nothing more.
  public var maximumUnansweredRequests = 16

  public init() {}

  /// The maximum size of a client identifier in bytes. Longer ones are refused with 0x85. The identifier is stored as
  /// the name of the session.
  public static let maximumClientIdentifierSize = 1024
  /// The maximum length of a reason string in characters.
  public static let maximumReasonLength = 256

  func validate() {
    precondition((0...0xffff).contains(maximumKeepAlive), "maximumKeepAlive must be 0 to 65,535")
    precondition((1...0xffff).contains(receiveMaximum), "receiveMaximum must be 1 to 65,535")
    precondition((1...0xffff).contains(maximumInFlight), "maximumInFlight must be 1 to 65,535")
    precondition((0...0xffff).contains(topicAliasMaximum), "topicAliasMaximum must be 0 to 65,535")
    precondition(maximumPacketSize > 0, "maximumPacketSize is out of range")
    precondition(
      maximumUnansweredMessages > 0 && maximumUnansweredBytes > 0 && maximumUnansweredRequests > 0,
      "these limits must be positive")
  }
}

/// One copy of the settings for many channels.
public final class MQTTSharedSettings: Sendable {
  let value: MQTTChannelSettings

  public init(_ settings: MQTTChannelSettings) {
    settings.validate()
    value = settings
  }
}
