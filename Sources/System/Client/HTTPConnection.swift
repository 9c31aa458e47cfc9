internal import Core
internal import HTTP

/// An HTTP/1.1 connection that carries requests and responses one after the other. Bodies can be received in parts.
struct HTTPConnection: ~Copyable {
  private let socket: ClientSocket
  private let server: ServerURL
  private var decoder = HTTPResponseDecoder()
  private var head = HTTPResponseHead()
  private var input = ByteBuffer()
  /// The offset in `input` of the first byte that is not decoded yet.
  private var inputOffset = 0
  private var isClosedByPeer = false
  private var isInBody = false

  init(to server: ServerURL, deadline: Instant) throws(ClientError) {
    socket = try ClientSocket(connectingTo: server, deadline: deadline)
    self.server = server
  }

  /// Whether the connection can carry another request.
  var isReusable: Bool { head.keepAlive && !isInBody && !isClosedByPeer && inputOffset == input.count && !socket.isStale }

  mutating func send(_ request: ClientRequest, credentials: ClientCredentials?, deadline: Instant) throws(ClientError) {
    var bytes = ByteBuffer()
    try request.encode(for: server, credentials: credentials, into: &bytes)
    decoder.expect(responseTo: request.method)
    try bytes.withUnsafeBytes { bytes throws(ClientError) in try socket.send(bytes, deadline: deadline) }
  }

  /// Waits for the head of the response and returns it with an empty body.
  mutating func receiveHead(deadline: Instant) throws(ClientError) -> ClientResponse {
    while true {
      switch decodeNext() {
      case .needMore: try receive(deadline: deadline, waitingFor: "a response")
      case .head(let consumed):
        let response = responseWithoutBody()
        inputOffset += consumed
        isInBody = true
        guard head.isInterim else { return response }
      case .end(let consumed):
        inputOffset += consumed
        isInBody = false
      case .body(_, let consumed): inputOffset += consumed
      case .failure(let failure): throw HTTPConnection.clientError(failure)
      }
    }
  }

  /// Appends the received part of the body, and waits if there is none. Returns false at the end of the body.
  mutating func receiveBody(
    into body: inout ByteBuffer, deadline: Instant, waitingFor what: String
  ) throws(ClientError) -> Bool {
    let before = body.count
    while isInBody {
      switch decodeNext() {
      case .needMore:
        if body.count > before { return true }
        try receive(deadline: deadline, waitingFor: what)
      case .body(let range, let consumed):
        body.append(input.bytes.extracting(inputOffset + range.lowerBound..<inputOffset + range.upperBound))
        inputOffset += consumed
      case .end(let consumed):
        inputOffset += consumed
        isInBody = false
      case .head: throw .malformedResponse("there is a response head within a body")
      case .failure(let failure): throw HTTPConnection.clientError(failure)
      }
    }
    return false
  }

  private mutating func decodeNext() -> HTTPDecodeStep {
    let step = HTTPConnection.decodeNext(&decoder, input, inputOffset, &head)
    guard case .needMore = step, isClosedByPeer else { return step }
    return decoder.close(pending: input.count - inputOffset)
  }

  /// Takes the properties as separate arguments: exclusive access to `self` would forbid reading `input` while `decoder` changes.
  private static func decodeNext(
    _ decoder: inout HTTPResponseDecoder, _ input: borrowing ByteBuffer, _ at: Int, _ head: inout HTTPResponseHead
  ) -> HTTPDecodeStep {
    decoder.next(input.bytes.extracting(at..<input.count), head: &head)
  }

  private mutating func receive(deadline: Instant, waitingFor what: String) throws(ClientError) {
    guard !isClosedByPeer else { throw .disconnected }
    input.removeFirst(inputOffset)
    inputOffset = 0
    isClosedByPeer = try !socket.receive(into: &input, deadline: deadline, waitingFor: what)
    // An alert of TLS (RFC 8446, section 6) instead of a response.
    if !server.isSecure, input.withUnsafeBytes({ $0.starts(with: [21, 3]) }) {
      throw .notSecure(address: server.authority, reason: "the node accepts only encrypted connections there; use https://")
    }
  }

  private func responseWithoutBody() -> ClientResponse {
    let found = input.bytes.extracting(inputOffset..<input.count)
    let seconds = head.first(.retryAfter).flatMap { Int(found.text($0)) }
    return ClientResponse(
      status: head.status, contentType: head.first(.contentType).map { found.text($0) } ?? "",
      retryAfter: seconds.map { TimeSpan.seconds(max(0, min($0, HTTPConnection.longestRetryAfterSeconds))) },
      maximumAge: head.first(.cacheControl).flatMap { HTTPConnection.maximumAge(found.text($0)) }, body: Bytes())
  }

  /// Reads `Cache-Control` (RFC 9111, section 5.2.2).
  private static func maximumAge(_ text: String) -> TimeSpan? {
    let directives = text.lowercased().split(separator: ",").map { $0.filter { $0 != " " && $0 != "\"" } }
    if directives.contains("no-store") || directives.contains("no-cache") { return .zero }
    let seconds = directives.compactMap { $0.hasPrefix("max-age=") ? Int($0.dropFirst("max-age=".count)) : nil }.first
    return seconds.map { .seconds(max(0, min($0, 1_000_000_000))) }
  }

  /// The longest `Retry-After` that is respected, in seconds.
  private static let longestRetryAfterSeconds = 3600

  private static func clientError(_ failure: HTTPDecodeError) -> ClientError {
    failure == .truncated ? .disconnected : .malformedResponse("\(failure.explanation)")
  }
}
