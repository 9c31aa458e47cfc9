import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// The result of ``TidingsClient/get(_:)``.
public struct CurrentValue: Sendable {
  /// The topic's current value (retained message), or nil if it has none.
  public let message: Message?
  /// Pass this as `ifMatch`, and the write succeeds only if nobody has published to the topic since.
  public let version: String
}

extension TidingsClient {
  /// Returns the current values (retained messages) of all topics that match a filter, and keeps them up to date.
  /// During an outage, it waits until the task is cancelled.
  ///
  /// - Parameters:
  ///   - filter: A topic, or a filter with wildcards, such as `lots/+`.
  ///   - maxBytes: Beyond this size, the state ends with ``TidingsError/Kind/tooLarge``. A value counts as its payload,
  ///     its topic and 512 bytes.
  public func state(_ filter: String, maxBytes: Int = TidingsState.defaultMaxBytes) async throws -> TidingsState {
    try await TidingsState(filter, maxBytes: maxBytes, transport: transport, givesUp: false)
  }

  /// Reads the current values of all topics that match a filter once. Like ``get(_:)``, it gives up after `retryFor`.
  public func values(_ filter: String, maxBytes: Int = TidingsState.defaultMaxBytes) async throws -> [String: Message] {
    let state = try await TidingsState(filter, maxBytes: maxBytes, transport: transport, givesUp: true)
    defer { state.close() }
    // The first load can be outdated before it ends.
    for try await update in state where update.isComplete { return state.values }
    throw TidingsError(.closed, "The client is closed.")
  }

  /// Reads the current value of one topic, and the version that a conditional write needs. It does not wait for the
  /// messages in this client's publish queue.
  public func get(_ topic: String) async throws -> CurrentValue {
    guard !topic.isEmpty else { throw TidingsError(.invalidRequest, "Pass a topic, such as lots/7.") }
    var request = Transport.Request(path: "v1/topics", body: nil, topics: [topic])
    request.topicInPath = topic
    return try await transport.send(request) { reply in
      guard case .response(let response, let body) = reply.first,
        let version = response.value(forHTTPHeaderField: "Tidings-Head")
      else { throw TidingsError.notANode(reply.node) }
      guard response.value(forHTTPHeaderField: "Tidings-Behind") != "true" else {
        throw TidingsError(.unavailable, "\(reply.node) may not have the newest value.")
      }
      let message = response.statusCode == 404 ? nil : Message(topic: topic, value: body, response: response)
      return CurrentValue(message: message, version: version)
    }
  }

  /// Publishes JSON as the topic's current value.
  ///
  /// - Throws: ``TidingsError/Kind/conflict`` if the topic no longer has the version `ifMatch`, and otherwise like
  ///   ``publish(_:json:encoder:options:)``.
  @discardableResult
  public func set(
    _ topic: String, json value: some Encodable, ifMatch: String? = nil, encoder: JSONEncoder = JSONEncoder(),
    options: PublishOptions = PublishOptions()
  ) async throws -> PublishReceipt {
    try await publish(topic, .json(value, encoder), options.settingValue(ifMatch: ifMatch))
  }

  /// Publishes text as the topic's current value, like ``set(_:json:ifMatch:encoder:options:)``.
  @discardableResult
  public func set(_ topic: String, text: String, ifMatch: String? = nil, options: PublishOptions = PublishOptions())
    async throws -> PublishReceipt
  {
    try await publish(topic, .text(text), options.settingValue(ifMatch: ifMatch))
  }

  /// Publishes bytes as the topic's current value, like ``set(_:json:ifMatch:encoder:options:)``.
  @discardableResult
  public func set(
    _ topic: String, data: Data, contentType: String = "application/octet-stream", ifMatch: String? = nil,
    options: PublishOptions = PublishOptions()
  ) async throws -> PublishReceipt {
    try await publish(topic, .bytes(data, contentType: contentType), options.settingValue(ifMatch: ifMatch))
  }

  /// Removes the topic's current value. Its history stays.
  ///
  /// - Throws: Like ``set(_:json:ifMatch:encoder:options:)``.
  @discardableResult
  public func clear(_ topic: String, ifMatch: String? = nil) async throws -> PublishReceipt {
    try await publish(topic, .none, PublishOptions(type: Message.clearedType, ifMatch: ifMatch))
  }
}

extension PublishOptions {
  fileprivate func settingValue(ifMatch: String?) -> PublishOptions {
    var options = self
    options.retain = true
    options.ifMatch = ifMatch ?? self.ifMatch
    return options
  }
}

extension Message {
  /// Reads the response of `GET /v1/topics/{topic}`, which has the attributes in its headers.
  fileprivate init(topic: String, value: Data, response: HTTPURLResponse) {
    func header(_ name: String) -> String? { response.value(forHTTPHeaderField: name) }
    func text(_ encoded: some StringProtocol) -> String {
      String(decoding: Data(percentEncoded: encoded), as: UTF8.self)
    }

    let dates = DateFormatter()
    dates.locale = Locale(identifier: "en_US_POSIX")
    dates.dateFormat = "EEE, dd MMM yyyy HH:mm:ss zzz"
    let pairs = header("Tidings-Properties")?.split(separator: "&").map { pair in
      (text(pair.prefix { $0 != "=" }), [text(pair.drop { $0 != "=" }.dropFirst())])
    }
    self.init(
      topic: topic, data: value, type: header("Tidings-Event"), contentType: header("Content-Type"),
      sender: header("Tidings-Sender").map(text), time: header("Last-Modified").flatMap(dates.date) ?? Date(),
      position: header("Tidings-Position") ?? "", isRetained: true, setsValue: true,
      expiresAt: Message.deadline(after: header("Tidings-TTL")), cursor: header("Tidings-Cursor"),
      properties: Dictionary(pairs ?? [], uniquingKeysWith: +),
      responseTopic: header("Tidings-Response-Topic").map(text),
      correlationData: header("Tidings-Correlation-Data").map(Data.init(percentEncoded:)), attempt: nil, releases: nil)
  }
}

extension Data {
  /// `removingPercentEncoding` fails for bytes that are not UTF-8.
  fileprivate init(percentEncoded text: some StringProtocol) {
    let parts = text.split(separator: "%", omittingEmptySubsequences: false)
    self.init(parts[0].utf8)
    for part in parts.dropFirst() {
      if let byte = UInt8(part.prefix(2), radix: 16) { append(byte) }
      append(contentsOf: part.dropFirst(2).utf8)
    }
  }
}
