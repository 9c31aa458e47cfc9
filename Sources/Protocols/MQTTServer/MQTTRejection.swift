internal import Core
internal import EdgeKit
internal import MQTT

/// Errors that the protocol cannot report to a client before MQTT 5.0 are written to the node's log.
extension MQTTService {
  /// The minimum time between two reports for the same connection.
  private static let reportInterval = TimeSpan.seconds(10)

  func reportRefusedConnect(of identifier: Bytes, _ reason: MQTTReasonCode, _ text: Bytes?) {
    // The client has not signed in, so its identifier can be its password in the wrong place.
    let name = edge.isAccessEnforced ? "…" : identifier.text
    edge.node.warn(
      "mqtt-connect-refused",
      "MQTT client '\(name)' cannot connect, and MQTT before 5.0 cannot report the reason to it. \(text?.text ?? "")",
      ["client": .text(name), "reason": .text(reason.text)])
  }

  func reportDropped(of session: MQTTSession, _ reason: MQTTReasonCode, _ text: Bytes?) {
    let count = (session.pending.dropped?.count ?? 0) + 1
    let identifier = session.clientIdentifier.text
    if let next = session.pending.dropped?.nextReportAt, edge.now < next {
      return session.pending.dropped = (count, next)
    }
    session.pending.dropped = (0, edge.now + Self.reportInterval)
    edge.node.warn(
      "mqtt-message-dropped",
      "Messages from MQTT client '\(identifier)' were refused and not stored. The client does not know, because QoS 0 and MQTT before 5.0"
        + " cannot report a refusal. \(text?.text ?? "")",
      ["client": .text(identifier), "reason": .text(reason.text), "messages": .number(count)])
  }
}

extension MQTTReasonCode {
  var text: String { "0x" + String(rawValue, radix: 16) }
}
