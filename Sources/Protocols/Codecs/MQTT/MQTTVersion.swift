/// The protocol version of a connection. The raw value is the protocol level in CONNECT.
public enum MQTTVersion: UInt8, CaseIterable, Sendable {
  /// MQTT 3.1, whose protocol name is `MQIsdp`.
  case v31 = 3
  /// MQTT 3.1.1.
  case v311 = 4
  /// MQTT 5.0.
  case v5 = 5

  /// The protocol name at the beginning of CONNECT.
  public var protocolName: StaticString { self == .v31 ? "MQIsdp" : "MQTT" }
  /// As the standards write it.
  public var number: String { self == .v31 ? "3.1" : self == .v311 ? "3.1.1" : "5.0" }
}

/// A side of a connection. For decoders, it is the side that decodes.
public enum MQTTRole: Sendable {
  case server
  case client
}

/// The delivery guarantee of a message.
public enum MQTTQoS: UInt8, CaseIterable, Comparable, Sendable {
  case atMostOnce = 0
  case atLeastOnce = 1
  case exactlyOnce = 2

  @inlinable public static func < (a: MQTTQoS, b: MQTTQoS) -> Bool { a.rawValue < b.rawValue }
}
