internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Reading
internal import SSE
internal import Security
internal import ShardAPI
internal import Streams

/// A client that waits for new data of a durable stream, in a long-poll or with server-sent events.
///
/// ```
///   start: pages ─▶ events ───────┐
///   subscribe ─────────▶ deliver ─┴▶ caughtUp ─▶ event, or the response of the long-poll
/// ```
final class StreamWatcher: RequestProtocol {
  /// Server-sent events end after this time. The client continues with another request, which caches can combine with
  /// those of others.
  static let lifetime = TimeSpan.seconds(55)
  /// How often a `live=stream` response checks whether the stream still exists.
  static let checkInterval = TimeSpan.seconds(20)

  /// The request, which makes the calls to the shards.
  private let stream: StreamRequest
  private let scanner: StreamScanner
  private let data: StreamData
  private let query: StreamQuery
  private let isChunked: Bool
  /// The beginning of a character. It is sent with the next data, because an event must be valid UTF-8.
  var unfinished = Bytes()
  /// Whether more data follows when the client has received the last event.
  private var isCatchingUp = false
  /// The client has received the whole text of a closed stream.
  private var isComplete = false
  /// The cursor of the last event.
  private var cursor: UInt64?

  /// `data` contains what the scanner has found so far.
  init(_ stream: StreamRequest, _ scanner: StreamScanner, _ data: StreamData, _ query: StreamQuery) {
    self.stream = stream
    self.scanner = scanner
    self.data = data
    self.query = query
    isChunked = stream.http.isChunked
  }

  private var isLongPoll: Bool { query.mode == .longPoll }
  var profile: ClientProfile {
    ClientProfile(isLongPoll ? stream.service.longPolls : stream.service.events, traits: .deliversItself)
  }
  var request: Request { stream.http }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .outputSent: outputSent(client)
    case .timer: timerFired(client)
    case .drain, .accessEnded: drain(client)
    case .peerShutDown where isLongPoll: drain(client)
    case .inputEnded where !isLongPoll: client.close()
    case .closing: finishOutput(client)
    default: handleWhileWaiting(event, client)
    }
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .gap: endAtGap(client)
    case .caughtUp: caughtUp(client)
    default: client.handleByDefault(event)
    }
  }

  // MARK: Catching up

  /// Sends the data that exists already, as fast as the client reads it.
  func start(_ client: Client) {
    client.speak(self)
    if !isLongPoll { client.markConnected() }
    stream.reportFailure = { _ in client.closeWhenSent() }
    sendScanned(client)
  }

  private func sendScanned(_ client: Client) {
    if scanner.hasGap { return endAtGap(client) }
    if scanner.isAtEnd { data.reachEnd() }
    send(isUpToDate: scanner.isAtEnd, client)
    if data.isClosed { return finish(client) }
    if scanner.isAtEnd { subscribe(client) } else { isCatchingUp = true }
  }

  func outputSent(_ client: Client) {
    guard isCatchingUp else { return }
    isCatchingUp = false
    scanner.run(into: data) { [unowned self] in sendScanned(client) }
  }

  // MARK: Waiting

  /// Subscribes to the topic, where the scanner has reached its end.
  func subscribe(_ client: Client) {
    client.speak(self)
    if !isLongPoll { client.markConnected() }
    let edge = client.context
    let cursor = Cursor(
      cluster: edge.settings.cluster, positions: [Position(edge.shard(of: stream.topic), scanner.after)])
    let query = ReadQuery(filters: [Filter(Topic(trusting: stream.topic))], start: .cursor(cursor))
    do { try client.subscribe(to: query, as: .individual, advancing: nil) } catch { drain(client) }
  }

  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    guard scanner.belongsToStream(record) else { return true }
    if data.wantedBytes == 0 {
      guard !isLongPoll else {
        respond(isAtEnd: false, client)
        return false
      }
      send(isUpToDate: false, client)
    }
    data.add(record)
    return true
  }

  func caughtUp(_ client: Client) {
    // A large push can arrive in several pieces.
    let hasNews = (!data.isEmpty || data.isClosed) && !data.isWithinAppend
    if isLongPoll, hasNews || scanner.isReplaced { return respond(isAtEnd: true, client) }
    if hasNews { send(isUpToDate: true, client) }
    if scanner.isReplaced { return client.closeWhenSent() }
    if data.isClosed { finish(client) }
  }

  // MARK: Ending

  /// Messages that the client needs are gone. Nothing after them is sent.
  private func endAtGap(_ client: Client) {
    if query.mode == .events { sendGap(client) }
    // The client's next request finds out whether data has expired or the stream was deleted, and gets that status.
    if isLongPoll { respond(isAtEnd: false, client) } else { client.closeWhenSent() }
  }

  func timerFired(_ client: Client) {
    guard query.mode == .content else { return drain(client) }
    client.setTimer(after: StreamWatcher.checkInterval)
    // Skip the check while catching up and at the end, where the stream's existence is checked anyway.
    if client.readingState != .nothing, !data.isClosed { checkExistence(atEnd: false, client) }
  }

  func drain(_ client: Client) {
    if isLongPoll { respond(isAtEnd: true, client) } else { client.closeWhenSent() }
  }

  /// Names the request's topic explicitly, because the client has no reader while it catches up.
  func status(of client: Client) -> ClientStatus {
    ClientStatus(needs: .subscribe(stream.topic))
  }

  /// Ends the response at the end of a closed stream, or if the stream was deleted. A deleted stream may lack its last
  /// data, so that response must not look complete.
  private func checkExistence(atEnd isAtEnd: Bool, _ client: Client) {
    stream.reportFailure = { _ in if isAtEnd { client.closeWhenSent() } }
    stream.findStatus(of: stream.topic) { [unowned self] current in
      let exists = current?.start == data.status.start
      isComplete = isAtEnd && exists && current?.isClosed == true
      if isAtEnd || !exists { client.closeWhenSent() }
    }
  }

  private func finish(_ client: Client) {
    if query.mode == .content { checkExistence(atEnd: true, client) } else { client.closeWhenSent() }
  }

  // MARK: Sending

  /// Answers the long-poll, with the data that has arrived or without any.
  private func respond(isAtEnd: Bool, _ client: Client) {
    client.stopReading()
    // If an append has arrived only in part, send no data. The client gets all of it with its next request.
    let isWhole = !data.isWithinAppend
    stream.respond(
      with: isWhole ? data : StreamData(data.status, from: data.start, limit: 0), isAtEnd: isAtEnd && isWhole, query)
  }

  func sendGap(_ client: Client) {
    client.write(asChunk: isChunked) { output in
      output.append("event: tidings.gap\ndata:")
      output.appendObject { $0.member("reason", "expired") }
      output.append("\n\n")
    }
  }

  /// Sends the collected data, if there is any, and the position after it.
  private func send(isUpToDate: Bool, _ client: Client) {
    var bytes = data.take()
    if query.mode == .content {
      guard !bytes.isEmpty else { return }
      return client.write(asChunk: isChunked) { $0.append(bytes) }
    }
    let format = data.format
    let position = data.next
    let isClosed = data.isClosed
    if format == .text {
      if !unfinished.isEmpty { bytes = Bytes(joining: [unfinished, bytes]) }
      unfinished = isClosed ? Bytes() : bytes.unfinishedCharacter
      if !unfinished.isEmpty { bytes = bytes.slice(0..<bytes.count - unfinished.count) }
    }
    let edge = client.context
    // Only the first event advances beyond the client's cursor. Later events repeat that value until the clock passes
    // it.
    let next = StreamCursor.next(after: self.cursor == nil ? query.cursor : nil, edge)
    let cursor = max(next, self.cursor ?? 0)
    self.cursor = cursor
    let body = bytes.isEmpty ? nil : format.body(bytes)
    client.write(asChunk: isChunked) { buffer in
      if let body {
        if format == .binary {
          buffer.append("event: data\ndata: ")
          Base64.append(encoded: body.bytes, into: &buffer)
          buffer.append("\n\n")
        } else {
          let type = Bytes("data")
          SSEEncoder.append(type: type.bytes, data: body.bytes, isCompact: true, into: &buffer)
        }
      }
      buffer.append("event: control\ndata:")
      buffer.appendObject { json in
        json.member("streamNextOffset", position.description)
        if isClosed { json.member("streamClosed", true) } else { json.member("streamCursor", String(cursor)) }
        if isUpToDate { json.member("upToDate", true) }
      }
      buffer.append("\n\n")
    }
  }

  // MARK: Input

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { isLongPoll ? 0 : input.byteCount }
  func isInputPaused(_ client: Client) -> Bool { isLongPoll }

  func finishOutput(_ client: Client) {
    // With `live=stream`, omitting the last chunk tells the client that the data is incomplete.
    if isChunked, query.mode == .events || isComplete { HTTPChunkEncoder.lastChunk(into: &client.output.own) }
  }
}
