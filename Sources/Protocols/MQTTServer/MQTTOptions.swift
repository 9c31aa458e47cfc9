internal import Core
internal import EdgeKit
internal import MQTT

/// The options of `tidings serve` for MQTT.
enum MQTTOptions {
  static let all = [keepAlive, receiveMaximum, packet, inFlight, qos, aliases, sessionExpiry]

  private static let keepAlive = Option(
    "mqtt-max-keepalive", "TIME", .duration(TimeSpan.seconds(1)...TimeSpan.seconds(0xffff)), default: "any",
    "longest keep-alive; MQTT 5 clients that request a longer one, or none, must use this value")
  private static let receiveMaximum = Option(
    "mqtt-receive-maximum", "COUNT", .number(1...0xffff), default: "1024",
    "QoS 1 and 2 messages that an MQTT client can send without waiting for an acknowledgement")
  private static let packet = Option(
    "mqtt-max-packet", "SIZE", .size(1024...256 << 20), default: "the largest message and 64KiB", "largest MQTT packet that a client can send")
  private static let inFlight = Option(
    "mqtt-max-inflight", "COUNT", .number(1...0xffff), default: "1024", "unacknowledged QoS 1 and 2 messages to an MQTT client")
  private static let qos = Option("mqtt-max-qos", "QOS", .number(0...2), default: "2", "highest QoS for MQTT clients")
  private static let aliases = Option(
    "mqtt-topic-alias-maximum", "COUNT", .number(0...0xffff), default: "64", "topic aliases per MQTT client and direction; 0 disables them")
  private static let sessionExpiry = Option(
    "mqtt-max-session-expiry", "TIME", .duration(TimeSpan.seconds(1)...TimeSpan.seconds(3650 * 24 * 3600)), default: "7d",
    "longest time to keep the session of a disconnected MQTT client")

  /// The space for topic and properties in a packet, in addition to the largest message.
  private static let packetOverhead = 64 << 10

  static func settings(from values: OptionValues) -> MQTTSettings {
    func seconds(_ option: Option) -> Int? { values.duration(option).map { Int(($0.milliseconds + 999) / 1000) } }
    var settings = MQTTSettings()
    settings.isOn = values.listens(.mqtt)
    settings.channel.maximumPacketSize = values.number(packet) ?? values.maximumMessage + packetOverhead
    settings.channel.sessionExpiryMaximum = UInt32(clamping: seconds(sessionExpiry) ?? 7 * 24 * 3600)
    if let value = seconds(keepAlive) { settings.channel.maximumKeepAlive = value }
    if let value = values.number(receiveMaximum) { settings.channel.receiveMaximum = value }
    if let value = values.number(inFlight) { settings.channel.maximumInFlight = value }
    if let value = values.number(qos).flatMap({ MQTTQoS(rawValue: UInt8($0)) }) { settings.channel.maximumQoS = value }
    if let value = values.number(aliases) { settings.channel.topicAliasMaximum = value }
    return settings
  }
}
