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

  public init(_ method: HTTPMethod, _ target: String) {
    self.method = method
    isRepeatable = method.isSafe
    self.target = target
  }

  /// Appends the encoded request.
  func encode(for server: ServerURL, credentials: ClientCredentials?, into buffer: inout ByteBuffer) throws(ClientError) {
    HTTPRequestEncoder.start(method, target: server.basePath + target, host: server.authority, into: &buffer)
    if let credentials { try ClientRequest.append("Authorization", credentials.headerValue, into: &buffer) }
    for header in headers { try ClientRequest.append(header.name, header.value, into: &buffer) }
    if let body {
      HTTPFieldEncoder.field("Content-Length", decimal: body.count, into: &buffer)
    }
    HTTPFieldEncoder.end(into: &buffer)
    if let body { buffer.append(body) }
  }

  private static func append(_ name: String, _ value: String, into buffer: inout ByteBuffer) throws(ClientError) {
    let isWritten = HTTPFieldEncoder.field(name: name.utf8.span.bytes, bytes: value.utf8.span.bytes, into: &buffer)
    guard isWritten else { throw .input(reason: "“\(value)” is not valid in the header \(name)") }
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

  public var isSuccess: Bool { (200..<300).contains(status) }
}

/// Builds the targets of requests.
public enum RequestTarget {
  /// Returns `text`, percent-encoded as one part of a path or query.
  public static func percentEncoded(_ text: String) -> String {
    var buffer = ByteBuffer()
    PercentCoding.encode(queryPart: text.utf8.span.bytes, into: &buffer)
    return buffer.bytes.text(0..<buffer.count)
  }

  /// Returns the path of a topic, or of its durable stream. Slashes in the topic are not encoded.
  public static func topicPath(_ topic: String, under prefix: StaticString = "/v1/topics/") -> String {
    var buffer = ByteBuffer()
    buffer.append(prefix)
    PercentCoding.encode(path: topic.utf8.span.bytes, into: &buffer)
    return buffer.bytes.text(0..<buffer.count)
  }
}
