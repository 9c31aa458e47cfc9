public import Core
internal import HTTP

/// Sends requests to one node, one at a time, over a persistent connection.
public final class HTTPClient {
  public let server: ServerURL
  let credentials: ClientCredentials?
  private let timeout: TimeSpan
  private let maximumResponse: Int
  private var connection: HTTPConnection?

  /// The default time for one request: connecting, sending and receiving together.
  public static let defaultTimeout = TimeSpan.seconds(30)
  /// The largest response that is accepted.
  public static let maximumResponseSize = 64 << 20

  public init(
    server: ServerURL, credentials: ClientCredentials? = nil, timeout: TimeSpan = HTTPClient.defaultTimeout,
    maximumResponse: Int = HTTPClient.maximumResponseSize
  ) {
    self.server = server
    self.credentials = credentials
    self.timeout = timeout
    self.maximumResponse = maximumResponse
  }

  /// Sends a request and returns the response, with any status.
  ///
  /// The node may close a persistent connection just when it is used again. A request that is repeatable, such as GET, is then sent again on a
  /// new connection. Other requests are not repeated, because the node may have executed them.
  public func perform(_ request: ClientRequest) throws(ClientError) -> ClientResponse {
    let deadline = ClientClock.now + timeout
    if let kept = connection.take(), kept.isReusable {
      do throws(ClientError) {
        return try perform(request, over: kept, deadline)
      } catch {
        guard error == .disconnected, request.isRepeatable else { throw error }
      }
    }
    return try perform(request, over: HTTPConnection(to: server, deadline: deadline), deadline)
  }

  private func perform(
    _ request: ClientRequest, over opened: consuming HTTPConnection, _ deadline: Instant
  ) throws(ClientError) -> ClientResponse {
    var connection = opened
    try connection.send(request, credentials: credentials, deadline: deadline)
    var response = try connection.receiveHead(deadline: deadline)
    var body = ByteBuffer()
    while try connection.receiveBody(into: &body, deadline: deadline, waitingFor: "the rest of a response") {
      guard body.count <= maximumResponse else { throw .malformedResponse("it is too large") }
    }
    response.body = body.freeze()
    self.connection = consume connection
    return response
  }

  /// Sends a request and returns the response. Throws if the status is not a success.
  public func performExpectingSuccess(_ request: ClientRequest) throws(ClientError) -> ClientResponse {
    let response = try perform(request)
    guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
    return response
  }
}
