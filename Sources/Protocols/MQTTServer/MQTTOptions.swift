internal import Core
internal import EdgeKit
internal import MQTT

/// The options of `tidings serve` for MQTT.
enum MQTTOptions {
  static let all = [keepAlive, inFlight, sessionExpiry]

  private static let keepAlive = Option(
    "mqtt-max-keepalive", "TIME", .duration(TimeSpan.seconds(1)...TimeSpan.seconds(0xffff)), default: "any",
    "longest keep-alive; MQTT 5 clients that request a longer one, or none, must use this value")
  private static let inFlight = Option(
    "mqtt-max-inflight", "COUNT", .number(1...0xffff), default: "1024",
    "maximum number of unacknowledged QoS 1 and 2 messages sent to an MQTT client")
  private static let sessionExpiry = Option(
    "mqtt-max-session-expiry", "TIME", .duration(TimeSpan.seconds(1)...TimeSpan.seconds(3650 * 24 * 3600)),
    default: "7d", "longest time to keep the session of a disconnected MQTT client", mustAgree: true)

  static func settings(from values: OptionValues) -> MQTTSettings {
    func seconds(_ option: Option) -> Int? { values.duration(option).map { Int(($0.milliseconds + 999) / 1000) } }
    var settings = MQTTSettings()
    settings.isOn = values.listens(.mqtt)
    settings.channel.sessionExpiryMaximum = UInt32(clamping: seconds(sessionExpiry) ?? 7 * 24 * 3600)
    if let value = seconds(keepAlive) { settings.channel.maximumKeepAlive = value }
    if let value = values.number(inFlight) { settings.channel.maximumInFlight = value }
    return settings
  }
}
