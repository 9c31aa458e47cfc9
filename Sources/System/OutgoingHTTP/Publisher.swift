public import Core
internal import Glibc
internal import HTTP
internal import JSON

/// The topic and the options of published messages.
public struct PublishOptions: Sendable {
  public var topic: String
  /// The content type of all payloads. If it is nil, `contentType(of:)` chooses one for each payload.
  public var contentType: String?
  public var eventType: String?
  /// Whether the message also becomes the topic's current value.
  public var retain = false
  /// A duration such as `30s`.
  public var timeToLive: String?
  /// A message with the same key as an earlier one is not published again.
  public var idempotencyKey: String?
  /// If set, the message is published only if the topic's newest message has this offset.
  public var ifMatch: String?
  /// Whether each line is an event as JSON, with its own topic, instead of a payload. Only for `LinePublisher`.
  public var linesAreEvents = false
  /// Whether the message is the last one of its topic. If it is empty, it only closes the topic.
  public var closesTopic = false
  public var isStored = true
  /// Whether to wait until the message is committed.
  public var waitsForCommit = true
  public var properties: [(name: String, value: String)] = []
  public var responseTopic: String?
  public var correlationData: String?

  public static let plainText = "text/plain; charset=utf-8"
  public static let json = "application/json"

  public init(topic: String) { self.topic = topic }

  /// Whether all payloads must be JSON values.
  public var isJSON: Bool { contentType.map(PublishOptions.isJSON) ?? false }

  /// Without a given content type, a valid JSON object or array is sent as JSON, and everything else as text. That
  /// includes `42` and `true`, which are just as likely to be lines of a log.
  public func contentType(of payload: RawSpan) -> String {
    if let contentType { return contentType }
    let first = PublishOptions.firstCharacter(of: payload)
    let isContainer = first == UInt8(ascii: "{") || first == UInt8(ascii: "[")
    return isContainer && JSONValidator.validate(payload) == nil ? PublishOptions.json : PublishOptions.plainText
  }

  /// Whether `payload` begins with `{`, `[{` or `["`. A line of a log such as `[INFO] started` does not.
  public static func looksLikeJSON(_ payload: RawSpan) -> Bool {
    let start = payload.withUnsafeBytes { Array($0.lazy.filter { $0 > 0x20 }.prefix(2)) }
    return ["{", "[{", "[\""].contains { (prefix: String) in start.starts(with: prefix.utf8) }
  }

  private static func firstCharacter(of payload: RawSpan) -> UInt8? {
    payload.withUnsafeBytes { $0.first { $0 > 0x20 } }
  }

  /// Throws unless `payload` is valid for `contentType`.
  public func check(_ payload: RawSpan) throws(TextParseError) {
    guard isJSON || linesAreEvents, let error = JSONValidator.validate(payload) else { return }
    let line = error.line > 1 ? "line \(error.line), " : ""
    throw TextParseError("not JSON at \(line)column \(error.column): \(error.explanation)")
  }

  /// In a batch, they apply to each message.
  var propertyHeaders: [(name: String, value: String)] {
    func encoded(_ text: String) -> String {
      var buffer = ByteBuffer()
      let bytes = Bytes(text)
      PercentCoding.encode(queryPart: bytes.bytes, into: &buffer)
      return buffer.freeze().text
    }
    var headers: [(name: String, value: String)] = []
    if !properties.isEmpty {
      headers.append(
        ("Tidings-Properties", properties.map { "\(encoded($0.name))=\(encoded($0.value))" }.joined(separator: "&")))
    }
    if let responseTopic { headers.append(("Tidings-Response-Topic", encoded(responseTopic))) }
    if let correlationData { headers.append(("Tidings-Correlation-Data", encoded(correlationData))) }
    return headers
  }

  static func isJSON(_ contentType: String) -> Bool {
    let type = contentType.prefix { $0 != ";" && $0 != " " }.lowercased()
    return type == "application/json" || type.hasSuffix("+json")
  }
}

/// Publishes one message.
public struct Publisher {
  private let client: HTTPClient

  public init(client: HTTPClient) { self.client = client }

  /// Publishes `payload` and returns the node's response, `{"topic","cursor","position","time","duplicate"}`.
  public func publish(_ payload: Bytes, _ options: PublishOptions) throws(ClientError) -> ClientResponse {
    try client.performExpectingSuccess(Publisher.request(payload, options))
  }

  /// Clears the topic's current value.
  public func clear(_ options: PublishOptions) throws(ClientError) -> ClientResponse {
    var request = ClientRequest(.delete, RequestTarget.topicPath(options.topic))
    request.headers += options.propertyHeaders
    return try client.performExpectingSuccess(request)
  }

  static func request(_ payload: Bytes, _ options: PublishOptions) -> ClientRequest {
    var request = ClientRequest(options.retain ? .put : .post, RequestTarget.topicPath(options.topic))
    request.headers.append(("Content-Type", options.contentType(of: payload.bytes)))
    if let type = options.eventType { request.headers.append(("Tidings-Event", type)) }
    if let key = options.idempotencyKey { request.headers.append(("Idempotency-Key", key)) }
    if let span = options.timeToLive { request.headers.append(("Tidings-TTL", span)) }
    if let match = options.ifMatch { request.headers.append(("If-Match", match)) }
    if !options.waitsForCommit { request.headers.append(("Tidings-Ack", "none")) }
    if !options.isStored { request.headers.append(("Tidings-Stored", "false")) }
    if options.closesTopic { request.headers.append(("Tidings-Close", "true")) }
    request.headers += options.propertyHeaders
    request.body = payload
    return request
  }
}
