public import Core
public import HTTP

/// An HTTP request to a node.
public struct ClientRequest: Sendable {
  public var method: HTTPMethod
  /// The path and query, already percent-encoded, without the server's base path.
  public var target: String
  public var headers: [(name: String, value: String)] = []
  public var body: Bytes?
  /// Whether the request has the same effect if it is sent twice.
  public var isRepeatable: Bool
  /// The request times out early if no byte is sent or received for this long.
  public var maximumSilence: TimeSpan?
  /// False for an address that only this machine can reach.
  public var usesProxy = true

  public init(_ method: HTTPMethod, _ target: String) {
    self.method = method
    isRepeatable = method.isSafe
    self.target = target
  }

  /// The headers as libcurl takes them. Control characters become spaces, so that a value cannot add a header.
  func headerLines(_ credentials: ClientCredentials?) -> [String] {
    let all = (credentials?.headerValue.map { [(name: "Authorization", value: $0)] } ?? []) + headers
    let lines = all.map { name, value in
      let text = String(decoding: value.utf8.map { $0 < 0x20 || $0 == 0x7F ? 0x20 : $0 }, as: UTF8.self)
      return text.allSatisfy { $0 == " " } ? "\(name);" : "\(name): \(text)"
    }
    // Older versions of libcurl would sign the names below, although they do not send them.
    if case .s3 = credentials { return lines }
    // A name without a value keeps libcurl from adding its own header.
    return lines
      + ["Accept", "Content-Type", "Expect"].filter { name in !all.contains { $0.name == name } }.map { $0 + ":" }
  }
}

/// A complete HTTP response.
public struct ClientResponse: Sendable {
  public var status: Int
  public var contentType: String
  public var retryAfter: TimeSpan?
  /// How long the response may be reused (`Cache-Control`); nil if it does not say.
  public var maximumAge: TimeSpan?
  public var body: Bytes
  /// The address of the server, for error messages.
  var sender = "the server"

  public var isSuccess: Bool { (200..<300).contains(status) }

  static let eventStreamType = "text/event-stream"
  var isEventStream: Bool { status == 200 && contentType.hasPrefix(ClientResponse.eventStreamType) }
}

/// Builds the targets of requests.
public enum RequestTarget {
  /// Returns `text`, percent-encoded as one part of a path or query.
  public static func percentEncoded(_ text: String) -> String {
    var buffer = ByteBuffer()
    PercentCoding.encode(queryPart: text.utf8.span.bytes, into: &buffer)
    return buffer.bytes.text(0..<buffer.count)
  }

  /// Returns the path of the thing with this name in a collection.
  public static func path(_ collection: String, _ name: String) -> String { collection + "/" + percentEncoded(name) }

  /// Returns the path of a topic, or of its durable stream. Slashes in the topic are not encoded.
  public static func topicPath(_ topic: String, under prefix: StaticString = "/v1/topics/") -> String {
    var buffer = ByteBuffer()
    buffer.append(prefix)
    PercentCoding.encode(path: topic.utf8.span.bytes, into: &buffer)
    return buffer.bytes.text(0..<buffer.count)
  }
}
