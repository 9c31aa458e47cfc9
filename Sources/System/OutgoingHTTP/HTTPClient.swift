internal import CCurl
public import Core
internal import HTTP

/// Sends requests to one server with libcurl, one at a time, over a persistent connection.
///
/// It uses the proxy in `http_proxy`, `https_proxy` or `all_proxy`, except for the hosts in `no_proxy` and for
/// loopback. It follows no redirect.
public final class HTTPClient {
  public let server: ServerURL
  private let credentials: ClientCredentials?
  private let timeout: TimeSpan
  private let maximumResponse: Int
  /// Holds the connection between requests.
  private let handle: UnsafeMutableRawPointer

  /// The default time for one request: connecting, sending and receiving together.
  public static let defaultTimeout = TimeSpan.seconds(30)
  /// The largest response that is accepted.
  public static let maximumResponseSize = 64 << 20

  /// libcurl must be initialized once, and not by several threads at the same time.
  private static let isStarted = tidings_curl_start() == CURLE_OK

  public init(
    server: ServerURL, credentials: ClientCredentials? = nil, timeout: TimeSpan = HTTPClient.defaultTimeout,
    maximumResponse: Int = HTTPClient.maximumResponseSize
  ) {
    guard HTTPClient.isStarted, let handle = curl_easy_init() else {
      preconditionFailure("libcurl has no memory to start")
    }
    self.handle = handle
    self.server = server
    self.credentials = credentials
    self.timeout = timeout
    self.maximumResponse = maximumResponse
  }

  deinit { curl_easy_cleanup(handle) }

  /// Sends a request and returns the response, with any status.
  ///
  /// The server may close a persistent connection just when it is used again. A request that is repeatable, such as
  /// GET, is then sent again on a new connection. Other requests are not repeated, because the server may have executed
  /// them.
  public func perform(_ request: ClientRequest) throws(ClientError) -> ClientResponse {
    try CurlTransfer(handle, to: server, request, timeout: timeout, maximumResponse: maximumResponse, stream: nil).run(
      as: credentials)
  }

  /// Sends a request and returns the response. Throws if the status is not a success.
  public func performExpectingSuccess(_ request: ClientRequest) throws(ClientError) -> ClientResponse {
    let response = try perform(request)
    guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
    return response
  }

  /// Requests an event stream and passes its bytes to `receive` as they arrive, until it ends or `receive` returns
  /// false. The client's timeout applies until the stream starts. Returns false if the server has nothing to send
  /// (204).
  func streamEvents(
    at target: String, maximumSilence: TimeSpan,
    _ receive: @escaping (UnsafeRawBufferPointer) throws(ClientError) -> Bool
  ) throws(ClientError) -> Bool {
    var request = ClientRequest(.get, target)
    request.headers = [("Accept", ClientResponse.eventStreamType), ("Cache-Control", "no-store")]
    let stream = CurlTransfer.Stream(maximumSilence: maximumSilence, receive: receive)
    let response = try CurlTransfer(
      handle, to: server, request, timeout: timeout, maximumResponse: maximumResponse, stream: stream
    ).run(
      as: credentials)
    if response.isEventStream { return true }
    if response.status == 204 { return false }
    guard response.status != 200 else {
      throw .malformedResponse("the content type is “\(response.contentType)”, not an event stream")
    }
    throw .rejected(ResponseProblem(response))
  }
}
