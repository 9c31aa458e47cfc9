public import Core
public import EdgeKit

/// Produces the bodies and signatures for a protocol that defines its own webhooks, such as Pusher. Ordering, retries
/// and failover are the same for all formats.
public protocol WebhookFormat {
  /// The body for a message, or nil to skip the message. It is called again each time that the message is read.
  func body(of record: RecordView) -> Bytes?
  func bodyOfGap() -> Bytes?
  /// Signs a body for a webhook with these filters. A problem counts as a failed attempt.
  func headers(for body: Bytes, of filters: [Filter]) throws(Problem) -> [(name: String, value: String)]
}

/// Only the data of each message, for a receiver that takes what devices send, such as InfluxDB's line protocol.
private struct DataFormat: WebhookFormat {
  static let name = "data"

  func body(of record: RecordView) -> Bytes? { record.payload.isEmpty ? nil : Bytes(copying: record.payload) }
  func bodyOfGap() -> Bytes? { nil }

  func headers(for body: Bytes, of filters: [Filter]) -> [(name: String, value: String)] {
    [("Content-Type", "text/plain; charset=utf-8")]
  }
}

/// The formats that plug-ins have added, by `Webhook.format`.
public final class WebhookFormats {
  private var formats: [String: any WebhookFormat] = [DataFormat.name: DataFormat()]

  public subscript(name: String) -> (any WebhookFormat)? {
    get { formats[name] }
    set { formats[name] = newValue }
  }

  /// Throws if this node cannot post in the webhook's format.
  public func check(_ webhook: Webhook) throws(Problem) {
    _ = try headers(for: Bytes("{}"), of: webhook)
    guard webhook.batch == 1 || [Webhook.standardFormat, DataFormat.name].contains(webhook.format) else {
      throw Problem(.badRequest, "The format '\(webhook.format)' has no batches. Set 'batch' to 1.")
    }
  }

  /// What a request has besides the headers of Standard Webhooks.
  func headers(for body: Bytes, of webhook: Webhook) throws(Problem) -> [(name: String, value: String)] {
    guard webhook.format != Webhook.standardFormat else { return [] }
    guard let format = formats[webhook.format] else {
      let known = [Webhook.standardFormat] + formats.keys.sorted()
      throw Problem(.badRequest, "'format' must be \(known.joined(separator: " or ")).")
    }
    return try format.headers(for: body, of: webhook.filters)
  }
}
