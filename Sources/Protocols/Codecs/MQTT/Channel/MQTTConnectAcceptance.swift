public import Core

/// The parameters with which the caller accepts a client.
public struct MQTTConnectAcceptance: Sendable {
  /// The generated client identifier. Required if an MQTT 5.0 client connects with an empty one, and sent only to such
  /// clients.
  public var assignedClientIdentifier: Bytes?
  /// The resumed session, or nil for a new one. Always nil for a clean start.
  public var session: MQTTSessionState?
  /// How long the session is stored after the connection ends, in seconds. Replaces the value that follows from CONNECT
  /// and the settings.
  public var sessionExpiry: UInt32?
  /// The prefix for the client's response topics. Sent only to clients that request it.
  public var responseInformation: Bytes?
  public var userProperties: [MQTTUserProperty] = []

  public init() {}
}
