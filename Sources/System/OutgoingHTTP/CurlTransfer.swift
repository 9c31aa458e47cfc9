internal import CCurl
internal import Core
internal import Glibc
internal import HTTP

/// One request and its response, which libcurl transfers. It turns libcurl's errors into a `ClientError`.
final class CurlTransfer {
  /// The receiver of a response that is an event stream.
  struct Stream {
    let maximumSilence: TimeSpan
    let receive: (UnsafeRawBufferPointer) throws(ClientError) -> Bool
  }

  /// The longest `Retry-After` that is respected, in seconds.
  private static let longestRetryAfterSeconds = 3600

  private let handle: UnsafeMutableRawPointer
  private let server: ServerURL
  private let request: ClientRequest
  private let timeout: TimeSpan
  private let maximumResponse: Int
  private let stream: Stream?
  private var deadline: Instant
  /// The number of bytes sent and received, and when it last changed.
  private var activity = (bytes: 0, at: ClientClock.now)
  private var response = ClientResponse(status: 0, contentType: "", body: Bytes())
  private var body = ByteBuffer()
  private var isSent = false
  /// The result, if a callback has ended the transfer.
  private var ending: Result<Void, ClientError>?

  init(
    _ handle: UnsafeMutableRawPointer, to server: ServerURL, _ request: ClientRequest, timeout: TimeSpan,
    maximumResponse: Int, stream: Stream?
  ) {
    self.handle = handle
    self.server = server
    self.request = request
    self.timeout = timeout
    self.maximumResponse = maximumResponse
    self.stream = stream
    deadline = ClientClock.now + timeout
  }

  func run(as credentials: ClientCredentials?) throws(ClientError) -> ClientResponse {
    var headers: UnsafeMutablePointer<curl_slist>?
    for line in request.headerLines(credentials) { headers = curl_slist_append(headers, line) }
    let message = UnsafeMutablePointer<CChar>.allocate(capacity: Int(CURL_ERROR_SIZE))
    message.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
    defer {
      // This keeps the connection, and removes the pointers to memory of this transfer.
      curl_easy_reset(handle)
      curl_slist_free_all(headers)
      message.deallocate()
    }
    try check(tidings_curl_set_pointer(handle, CURLOPT_ERRORBUFFER, message))
    try check(tidings_curl_set_pointer(handle, CURLOPT_HTTPHEADER, headers))
    try setServer()
    try setCallbacks()
    if case .s3(let key, let secret, let region) = credentials {
      try check(tidings_curl_set_text(handle, CURLOPT_AWS_SIGV4, "aws:amz:\(region):s3"))
      try check(tidings_curl_set_text(handle, CURLOPT_USERNAME, key))
      try check(tidings_curl_set_text(handle, CURLOPT_PASSWORD, secret))
    }
    if let name = request.method.name { try check(tidings_curl_set_text(handle, CURLOPT_CUSTOMREQUEST, "\(name)")) }
    if let content = request.body {
      try check(tidings_curl_set_number(handle, CURLOPT_POSTFIELDSIZE, content.count))
      try check(tidings_curl_set_pointer(handle, CURLOPT_POSTFIELDS, content.readPointer))
    }
    let code = withExtendedLifetime(self) { curl_easy_perform(handle) }
    if let ending {
      try ending.get()
    } else if code != CURLE_OK {
      throw error(code, message.pointee == 0 ? String(cString: curl_easy_strerror(code)) : String(cString: message))
    }
    var content = ByteBuffer()
    swap(&content, &body)
    response.body = content.freeze()
    response.sender = server.description
    return response
  }

  private func check(_ code: CURLcode) throws(ClientError) {
    guard code == CURLE_OK else {
      throw .input(reason: "libcurl refuses a part of the request: \(String(cString: curl_easy_strerror(code)))")
    }
  }

  /// Where Debian, Red Hat and SUSE keep the trusted authorities. The libcurl in a release knows only the first place.
  private static let authorityFiles = [
    "/etc/ssl/certs/ca-certificates.crt", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/ca-bundle.pem",
  ]

  private func setServer() throws(ClientError) {
    try check(tidings_curl_set_text(handle, CURLOPT_URL, server.address(of: request.target)))
    // '.' and '..' are ordinary levels of a topic.
    try check(tidings_curl_set_number(handle, CURLOPT_PATH_AS_IS, 1))
    try check(tidings_curl_set_number(handle, CURLOPT_HTTP_VERSION, Int(CURL_HTTP_VERSION_1_1)))
    try check(tidings_curl_set_number(handle, CURLOPT_NOSIGNAL, 1))
    try check(tidings_curl_set_number(handle, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1))
    // libcurl divides this time among the addresses of a host.
    try check(tidings_curl_set_number(handle, CURLOPT_CONNECTTIMEOUT_MS, timeout.milliseconds))
    if stream == nil { try check(tidings_curl_set_number(handle, CURLOPT_TIMEOUT_MS, timeout.milliseconds)) }
    // A proxy would connect to its own loopback, and would see passwords that are not meant to leave this machine.
    if server.isLoopback || !request.usesProxy { try check(tidings_curl_set_text(handle, CURLOPT_PROXY, "")) }
    if let authorities = server.trustedAuthorities {
      return try check(tidings_curl_trust(handle, authorities.readPointer, authorities.count))
    }
    if let path = Self.authorityFiles.first(where: { access($0, R_OK) == 0 }) {
      try check(tidings_curl_set_text(handle, CURLOPT_CAINFO, path))
    }
    // Programs that use OpenSSL obey these variables, but libcurl does not read them.
    for (variable, option) in [("SSL_CERT_FILE", CURLOPT_CAINFO), ("SSL_CERT_DIR", CURLOPT_CAPATH)] {
      if let path = getenv(variable), path.pointee != 0 { try check(tidings_curl_set_text(handle, option, path)) }
    }
  }

  // MARK: Callbacks

  private static func of(_ context: UnsafeMutableRawPointer?) -> CurlTransfer {
    Unmanaged<CurlTransfer>.fromOpaque(context.unsafelyUnwrapped).takeUnretainedValue()
  }

  private func setCallbacks() throws(ClientError) {
    let code = tidings_curl_set_callbacks(
      handle, Unmanaged.passUnretained(self).toOpaque(),
      { context, _, _, _, _ in CurlTransfer.of(context).maySend() ? CURL_PREREQFUNC_OK : CURL_PREREQFUNC_ABORT },
      { start, _, count, context in
        CurlTransfer.of(context).receiveHeader(
          String(decoding: UnsafeRawBufferPointer(start: start, count: count), as: UTF8.self))
        return count
      },
      { start, _, count, context in
        CurlTransfer.of(context).receiveBody(UnsafeRawBufferPointer(start: start, count: count)) ? count : 0
      }, { context, _, received, _, sent in CurlTransfer.of(context).isInTime(after: Int(received + sent)) ? 0 : 1 })
    try check(code)
  }

  private func stop(_ result: Result<Void, ClientError>) -> Bool {
    if ending == nil { ending = result }
    return false
  }

  /// If a persistent connection ends without a response, libcurl sends any request again, also a publish that may have
  /// been stored.
  private func maySend() -> Bool {
    guard !isSent || request.isRepeatable else { return stop(.failure(.disconnected)) }
    isSent = true
    return true
  }

  private var isStreaming: Bool { stream != nil && response.isEventStream }

  /// The deadline of a stream moves with each event. libcurl asks at least once per second.
  private func isInTime(after bytes: Int) -> Bool {
    let now = ClientClock.now
    if bytes != activity.bytes { activity = (bytes, now) }
    let isSilent = request.maximumSilence.map { now - activity.at >= $0 } ?? false
    return (now < deadline && !isSilent) || stop(.failure(timeoutError))
  }

  private var timeoutError: ClientError {
    let awaited =
      !isSent ? "a connection to \(server.authority)" : response.status == 0 ? "a response" : "the rest of a response"
    return .timedOut(waitingFor: isStreaming ? "an event or a heartbeat" : awaited)
  }

  private func receiveHeader(_ line: String) {
    if line.hasPrefix("HTTP/") {
      // Interim responses can come first.
      response = ClientResponse(
        status: tidings_curl_number(handle, CURLINFO_RESPONSE_CODE), contentType: "", body: Bytes())
    }
    guard let colon = line.firstIndex(of: ":") else { return }
    var value = line[colon...].dropFirst().drop { $0.isWhitespace }
    while value.last?.isWhitespace == true { value.removeLast() }
    switch line[..<colon].lowercased() {
    case "content-type": response.contentType = String(value)
    case "retry-after":
      response.retryAfter = Int(value).map { TimeSpan.seconds(max(0, min($0, CurlTransfer.longestRetryAfterSeconds))) }
    case "cache-control": response.maximumAge = response.maximumAge ?? CurlTransfer.maximumAge(value)
    default: break
    }
  }

  /// Reads `Cache-Control` (RFC 9111, section 5.2.2).
  private static func maximumAge(_ text: Substring) -> TimeSpan? {
    let directives = text.lowercased().split(separator: ",").map { $0.filter { $0 != " " && $0 != "\"" } }
    if directives.contains("no-store") || directives.contains("no-cache") { return .zero }
    let seconds = directives.compactMap { $0.hasPrefix("max-age=") ? Int($0.dropFirst("max-age=".count)) : nil }.first
    return seconds.map { .seconds(max(0, min($0, 1_000_000_000))) }
  }

  private func receiveBody(_ bytes: UnsafeRawBufferPointer) -> Bool {
    guard let stream, isStreaming else {
      guard bytes.count <= maximumResponse - body.count else {
        return stop(.failure(.malformedResponse("it is too large")))
      }
      body.append(bytes)
      return true
    }
    // The receiver can wait for its own output. That time is not silence of the server.
    defer { deadline = ClientClock.now + stream.maximumSilence }
    do throws(ClientError) {
      if try stream.receive(bytes) { return true }
      return stop(.success(()))
    } catch { return stop(.failure(error)) }
  }

  // MARK: Errors

  private func error(_ code: CURLcode, _ message: String) -> ClientError {
    let address = server.authority
    switch code {
    case CURLE_UNSUPPORTED_PROTOCOL, CURLE_WEIRD_SERVER_REPLY:
      return .malformedResponse(
        server.isSecure
          ? "it is not HTTP" : "it is not HTTP; if \(address) accepts only encrypted connections, use https://")
    case CURLE_OPERATION_TIMEDOUT: return timeoutError
    // The server may have the request, whatever happened afterwards.
    case _ where isSent: return .disconnected
    case CURLE_COULDNT_RESOLVE_HOST:
      return .unresolvable(host: server.host, reason: "the name is not known, or no name server answers")
    case CURLE_PEER_FAILED_VERIFICATION:
      return .notSecure(address: address, reason: "the certificate is not valid: \(message)")
    case CURLE_SSL_CACERT_BADFILE:
      return .notSecure(address: address, reason: "the trusted certificates cannot be used: \(message)")
    // OpenSSL's words for a response that is not TLS at all.
    case CURLE_SSL_CONNECT_ERROR
    where ["wrong version number", "packet length too long"].contains(where: { message.firstRange(of: $0) != nil }):
      return .malformedResponse("it is not TLS; if \(address) accepts only plain connections, use http://")
    // A load balancer without a ready node accepts the connection and closes it, so a retry can succeed.
    case CURLE_SSL_CONNECT_ERROR:
      return .unreachable(address: address, reason: "the connection ended during the TLS handshake (\(message))")
    case CURLE_URL_MALFORMAT: return .input(reason: "\(server) is not a valid address: \(message)")
    case CURLE_COULDNT_CONNECT:
      let number = Int32(clamping: tidings_curl_number(handle, CURLINFO_OS_ERRNO))
      // libcurl's message names the host that it has tried. If that is another one, it is a proxy.
      let isDirect = message.firstRange(of: "\(server.host) port \(server.port) ") != nil
      let reason = number == 0 ? message : systemErrorMessage(number)
      return .unreachable(
        address: address, reason: isDirect || server.isLoopback || number == 0 ? reason : "the proxy fails: \(message)")
    default: return .unreachable(address: address, reason: message)
    }
  }
}
