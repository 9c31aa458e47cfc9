/// The traffic of MQTT clients since the start, added up over all reactors.
public struct MQTTTraffic: Sendable, Equatable {
  /// Opened connections, and accepted CONNECT packets.
  public var sockets = 0
  public var connects = 0
  /// Packets of all types.
  public var packetsReceived = 0
  public var packetsSent = 0
  public var publishesReceived = 0
  public var publishesSent = 0
  /// Not sent because they exceed the client's maximum packet size.
  public var publishesDropped = 0
  /// Payload bytes only.
  public var payloadBytesReceived = 0
  public var payloadBytesSent = 0
  public var bytesReceived = 0
  public var bytesSent = 0

  public init() {}

  public static func += (sum: inout MQTTTraffic, more: MQTTTraffic) {
    sum.sockets += more.sockets
    sum.connects += more.connects
    sum.packetsReceived += more.packetsReceived
    sum.packetsSent += more.packetsSent
    sum.publishesReceived += more.publishesReceived
    sum.publishesSent += more.publishesSent
    sum.publishesDropped += more.publishesDropped
    sum.payloadBytesReceived += more.payloadBytesReceived
    sum.payloadBytesSent += more.payloadBytesSent
    sum.bytesReceived += more.bytesReceived
    sum.bytesSent += more.bytesSent
  }
}
