internal import Core
internal import MQTT

/// An error that the protocol cannot report to an MQTT client. It is written to the node's log.
public struct MQTTRejection: Sendable {
  public enum Subject: Sendable, Equatable {
    case connect
    /// The number of rejected messages since the last report for this client.
    case messages(Int)
  }

  /// The minimum time between two reports for the same connection.
  static let reportInterval = TimeSpan.seconds(10)

  public let subject: Subject
  /// The client identifier.
  public let client: String
  /// The reason code that an MQTT 5.0 client would have received.
  public let reason: String
  public let detail: String

  init(_ subject: Subject, of client: Bytes, _ reason: MQTTReasonCode, _ text: Bytes?) {
    self.subject = subject
    self.client = client.text
    self.reason = "0x" + String(reason.rawValue, radix: 16)
    self.detail = text?.text ?? ""
  }
}

extension MQTTSession {
  func reportDropped(_ reason: MQTTReasonCode, _ text: Bytes?) {
    let count = (pending.dropped?.count ?? 0) + 1
    if let next = pending.dropped?.nextReportAt, edge.host.instant < next { return pending.dropped = (count, next) }
    pending.dropped = (0, edge.host.instant + MQTTRejection.reportInterval)
    edge.nodeServices.report(MQTTRejection(.messages(count), of: clientIdentifier, reason, text))
  }
}
