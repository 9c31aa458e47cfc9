public import Core

/// When a new subscription receives the matching retained messages.
public enum MQTTRetainHandling: UInt8, CaseIterable, Sendable {
  case always = 0
  /// Only if the subscription did not exist before.
  case ifNew = 1
  case never = 2
}

/// A filter with its options. Before 5.0, the only option is the QoS.
public struct MQTTSubscription: Hashable, Sendable {
  /// The filter in UTF-8. `Filter` must check whether it is valid.
  public var filter: Bytes
  public var qos: MQTTQoS
  /// Whether the client does not receive its own messages.
  public var noLocal = false
  /// Whether messages keep their retain flag.
  public var retainAsPublished = false
  public var retainHandling = MQTTRetainHandling.always

  public init(_ filter: Bytes, _ qos: MQTTQoS) {
    self.filter = filter
    self.qos = qos
  }

  /// Creates a subscription from a filter and its encoded options.
  public init(_ filter: Bytes, options: UInt8, _ version: MQTTVersion) throws(MQTTDecodeError) {
    // A QoS of 3 is malformed in 3.1.1, like other reserved bits ([MQTT-3-8.3-4]). In 5.0, it is a separate error.
    guard options & (version == .v5 ? 0xc0 : 0xfc) == 0 else { throw .subscriptionReservedBits }
    guard let qos = MQTTQoS(rawValue: options & 0x03) else { throw .subscriptionQoSThree }
    guard let handling = MQTTRetainHandling(rawValue: options >> 4) else { throw .retainHandlingThree }
    self.filter = filter
    self.qos = qos
    noLocal = options & 0x04 != 0
    retainAsPublished = options & 0x08 != 0
    retainHandling = handling
  }

  /// The encoded options, which follow the filter in a SUBSCRIBE.
  public func options(_ version: MQTTVersion) -> UInt8 {
    guard version == .v5 else { return qos.rawValue }
    return qos.rawValue | (noLocal ? 0x04 : 0) | (retainAsPublished ? 0x08 : 0) | retainHandling.rawValue << 4
  }
}
