/// How to send one message to one subscriber. The rendering contains the message itself.
public struct MQTTDelivery: Equatable, Sendable {
  /// The lower QoS of message and subscription.
  public var qos: MQTTQoS
  public var isRetained = false
  /// The identifiers of all matching subscriptions. Sent only in 5.0.
  public var subscriptionIdentifiers: [UInt32] = []
  /// A value that is returned when the message is acknowledged. It must be unique among the messages in flight.
  public var token: UInt64

  public init(_ qos: MQTTQoS, token: UInt64 = 0) {
    self.qos = qos
    self.token = token
  }
}

/// The result of a delivery.
public enum MQTTDeliveryOutcome: Equatable, Sendable {
  /// The message is in the output.
  case sent
  /// Not sent, because it exceeds the client's maximum packet size. Treat the message as acknowledged
  /// ([MQTT-3.1.2-25]).
  case tooLarge
  /// Not sent, because too many messages are unacknowledged. Send the message later.
  case windowFull
  /// Not sent, because the client is not connected. The message remains to be delivered.
  case notConnected
}
