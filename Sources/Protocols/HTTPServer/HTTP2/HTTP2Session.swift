internal import Clocks
internal import Core
internal import EdgeKit
internal import HTTP2

/// An HTTP/2 connection. It turns each request into a client of its own, and sends all their responses.
///
/// ```
///   socket ─▶ HTTP2Server ─ requests ─▶ HTTP2Stream ─ HTTP/1.1 ─▶ a client with an HTTPSession
///   socket ◀─ HTTP2Server ◀─ frames ─── HTTP2Stream ◀─ HTTP/1.1 ──┘
/// ```
final class HTTP2Session: ClientProtocol {
  /// Output that waits for the socket, and output that waits in all streams together. Beyond either, the streams must
  /// wait.
  static let maximumOutput = 256 << 10
  /// How often a connection with streams is checked.
  static let watchInterval = TimeSpan.seconds(5)

  unowned let http: HTTPService
  var edge: EdgeContext { http.edge }
  /// Set when the session begins, because the server needs the session.
  private(set) var server: HTTP2Server!
  private(set) var streams: [Int32: HTTP2Stream] = [:]
  /// The output that waits in all streams.
  var bytesInStreams = 0
  private var key: SlotKey?
  private var lastInput: RunningInstant
  /// Whether the timer is set to `watchInterval`.
  private var isWatching = false
  /// Whether the session is in the list of those with output.
  private var isScheduled = false
  /// What happened to streams while the server handled input. Their clients are told afterwards.
  private var events: [(stream: HTTP2Stream, event: SocketEvents)] = []
  private var newStreams: [HTTP2Stream] = []

  init(_ http: HTTPService) {
    self.http = http
    lastInput = http.edge.runningTime
    server = HTTP2Server(self)
  }

  // MARK: The connection

  var profile: ClientProfile { ClientProfile(http.transport, traits: [.isCarrier, .keepsNoInput]) }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .started: connectionStarted(client)
    case .outputSent: schedule()
    case .timer: timerFired(client)
    case .drain: drain(client)
    case .signInExpired:
      // GOAWAY tells a balancer which of its requests to repeat on a new connection.
      server.finish()
      flush()
    case .ended: connectionEnded(client)
    default: client.handleByDefault(event)
    }
  }

  private func connectionStarted(_ client: Client) {
    key = client.key
    client.setTimer(after: http.settings.idleTimeout)
    schedule()
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    lastInput = edge.runningTime
    server.receive(input.bytes, at: lastInput)
    passOnEvents()
    schedule()
    watch(client)
    return input.byteCount
  }

  func isInputPaused(_ client: Client) -> Bool { client.output.pendingBytes > HTTP2Session.maximumOutput }

  func timerFired(_ client: Client) {
    let now = edge.runningTime
    if let began = server.headBegan, now - began >= http.settings.headTimeout { return client.close() }
    for stream in streams.values where stream.hasStalled(for: edge.settings.writeTimeout, at: now) {
      edge.counters.writeTimeouts += 1
      abort(stream)
    }
    server.cancelRequests(answeredBefore: now + TimeSpan(nanoseconds: -HTTP2Session.watchInterval.nanoseconds))
    schedule()
    let idle = now - lastInput
    if streams.isEmpty, idle >= http.settings.idleTimeout { drain(client) }
    isWatching = isBusy
    client.setTimer(after: isBusy ? HTTP2Session.watchInterval : http.settings.idleTimeout)
  }

  private var isBusy: Bool { !streams.isEmpty || server.headBegan != nil }

  /// Starts the periodic check for stalled streams and incomplete heads.
  private func watch(_ client: Client) {
    guard isBusy, !isWatching else { return }
    isWatching = true
    client.setTimer(after: HTTP2Session.watchInterval)
  }

  /// When the node drains, its streams are disconnected one by one, like other clients. The connection itself only
  /// refuses new requests.
  func status(of client: Client) -> ClientStatus {
    var status = ClientStatus(isIdle: true)
    status.carriesClients = streams.values.contains { !$0.isAbandoned }
    return status
  }

  func drain(_ client: Client) {
    server.finish()
    schedule()
  }

  func connectionEnded(_ client: Client) {
    for stream in streams.values { events.append((stream, .error)) }
    streams.removeAll()
    passOnEvents()
  }

  // MARK: Output

  private func schedule() {
    guard !isScheduled else { return }
    isScheduled = true
    http.sessionsWithOutput.append(self)
  }

  func outputAvailable(on stream: HTTP2Stream) {
    server.resume(stream.number)
    schedule()
  }

  func inputAvailable(on stream: HTTP2Stream) {
    events.append((stream, .readable))
    schedule()
  }

  func consumed(_ count: Int, of stream: HTTP2Stream) {
    guard count > 0 else { return }
    server.consume(count, of: stream.number)
    schedule()
  }

  /// Moves the output of all streams to the connection, as far as the client accepts it.
  func flush() {
    isScheduled = false
    // The connection may have ended since.
    guard let client = key.flatMap({ edge.client($0) }), !client.isClosed, client.session === self else { return }
    if client.output.pendingBytes < HTTP2Session.maximumOutput {
      server.appendOutput(to: &client.output.own, limit: HTTP2Session.maximumOutput)
    }
    for stream in streams.values where stream.isBlocked && stream.acceptsOutput {
      stream.isBlocked = false
      events.append((stream, .writable))
    }
    passOnEvents()
    if !server.isOpen { return client.closeWhenSent() }
    if !client.output.isEmpty { client.scheduleWrite() }
  }

  /// Tells the clients of the streams what has happened.
  private func passOnEvents() {
    while !newStreams.isEmpty || !events.isEmpty {
      let opened = newStreams
      let happened = events
      newStreams.removeAll()
      events.removeAll()
      if let client = key.flatMap(edge.client) {
        for stream in opened where !stream.isAbandoned { edge.accept(stream, within: client, speaking: .http) }
      }
      for (stream, event) in happened {
        if let key = stream.client, !stream.isAbandoned { edge.socketReady(of: key, event) }
      }
    }
  }

  /// The response cannot be completed.
  func abort(_ stream: HTTP2Stream) {
    server.reset(stream.number)
    schedule()
  }

  /// The edge has closed its side of the stream.
  func abandon(_ stream: HTTP2Stream) {
    stream.isAbandoned = true
    // Nobody will read the stream's remaining input. Return its share of the connection's flow-control window.
    consumed(stream.takeUnreadBytes(), of: stream)
    if streams[stream.number] === stream, stream.isIncomplete { abort(stream) }
  }
}

extension HTTP2Session: HTTP2StreamHandler {
  func requestArrived(_ request: HTTP2Request, on number: Int32, hasBody: Bool) {
    let isWebSocket = request.upgradeProtocol == Bytes("websocket")
    let isChunked = hasBody && !isWebSocket && request.first("content-length") == nil
    let stream = HTTP2Stream(
      number, self, isChunked: isChunked, isWebSocket: isWebSocket, isHead: request.method == Bytes("HEAD"))
    streams[number] = stream
    request.append(asText: &stream.input, isChunked: isChunked, isWebSocket: isWebSocket)
    newStreams.append(stream)
  }

  func dataReceived(_ data: RawSpan, on number: Int32) {
    guard let stream = streams[number], !stream.isAbandoned else {
      server.consume(data.byteCount, of: number)
      return
    }
    stream.append(data: data)
    events.append((stream, .readable))
  }

  func inputEnded(on number: Int32) {
    guard let stream = streams[number] else { return }
    stream.endInput()
    events.append((stream, .readable))
  }

  func streamClosed(_ number: Int32, isReset: Bool) {
    guard let stream = streams.removeValue(forKey: number) else { return }
    events.append((stream, .error))
  }

  func takeOutput(of number: Int32, into target: inout MutableRawSpan) -> (count: Int, isEnd: Bool) {
    guard let stream = streams[number] else { return (0, true) }
    let output = stream.takeOutput(into: &target)
    // The edge is done with the stream. The rest of the request, if there is any, is discarded.
    if output.isEnd, !stream.isAbandoned { events.append((stream, .error)) }
    return output
  }
}

extension HTTP2Request {
  /// Appends the request as HTTP/1.1. nghttp2 has checked names and values. A path with a space would change the
  /// meaning of the line, so it is replaced by one that no route accepts.
  fileprivate func append(asText buffer: inout ByteBuffer, isChunked: Bool, isWebSocket: Bool) {
    let isPlain = path.bytes.allSatisfy { $0 > 0x20 && $0 != 0x7f } && !path.isEmpty
    buffer.append(isWebSocket ? Bytes("GET") : method)
    buffer.append(" ")
    buffer.append(isPlain ? path : Bytes("/%"))
    buffer.append(" HTTP/1.1\r\nhost: ")
    buffer.append(authority.isEmpty ? first("host") ?? Bytes() : authority)
    buffer.append("\r\n")
    for (name, value) in fields where !["host", "expect", "te", "sec-websocket-key"].contains(name.text) {
      buffer.append(name)
      buffer.append(": ")
      buffer.append(value)
      buffer.append("\r\n")
    }
    if !cookies.isEmpty {
      buffer.append("cookie: ")
      for (index, cookie) in cookies.enumerated() {
        if index > 0 { buffer.append("; ") }
        buffer.append(cookie)
      }
      buffer.append("\r\n")
    }
    if isChunked { buffer.append("transfer-encoding: chunked\r\n") }
    // The key only proves that an HTTP/1.1 server has understood the handshake.
    buffer.append(
      isWebSocket
        ? "upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        : "connection: close\r\n\r\n")
  }
}
