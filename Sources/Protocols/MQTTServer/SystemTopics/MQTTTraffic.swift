/// The traffic of MQTT clients since the start, added up over all event loops.
struct MQTTTraffic: Sendable, Equatable {
  /// Opened connections, and accepted CONNECT packets.
  var sockets = 0
  var connects = 0
  /// Packets of all types.
  var packetsReceived = 0
  var packetsSent = 0
  var publishesReceived = 0
  var publishesSent = 0
  /// Not sent because they exceed the client's maximum packet size.
  var publishesDropped = 0
  /// Payload bytes only.
  var payloadBytesReceived = 0
  var payloadBytesSent = 0
  var bytesReceived = 0
  var bytesSent = 0

  static func += (sum: inout MQTTTraffic, more: MQTTTraffic) {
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
