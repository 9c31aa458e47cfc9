internal import Core
internal import Feeds
internal import HTTP
internal import Reading
internal import SSE
internal import Security

/// A client that waits for new data of a durable stream, in a long-poll or with server-sent events.
///
/// ```
///   start: pages ─▶ events ───────┐
///   subscribe: Reader ─▶ deliver ─┴▶ caughtUp ─▶ event, or the response of the long-poll
/// ```
final class StreamWatcher: ClientProtocol {
  /// Server-sent events end after this time. The client continues with another request, which caches can combine with those of others.
  static let lifetime = TimeSpan.seconds(55)
  /// How often a response with the data itself finds out whether the stream still exists.
  static let checkInterval = TimeSpan.seconds(20)

  /// Waits for the shards. It returns to the session when the long-poll is answered.
  private let request: StreamRequest
  private let session: HTTPSession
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
  init(_ request: StreamRequest, _ scanner: StreamScanner, _ data: StreamData, _ query: StreamQuery) {
    self.request = request
    session = request.session
    self.scanner = scanner
    self.data = data
    self.query = query
    isChunked = request.session.head.minorVersion > 0
  }

  private var isLongPoll: Bool { query.mode == .longPoll }
  var transport: Transport { isLongPoll ? .longPoll : .sse }

  func handle(_ event: ClientEvent, _ connection: Connection) {
    switch event {
    case .outputSent: outputSent(connection)
    case .timer: timerFired(connection)
    case .drain, .accessEnded: drain(connection)
    case .inputEnded: inputEnded(connection)
    case .disconnected: connection.edge.close(connection)
    case .closing: finishOutput(connection)
    case .ended: session.connectionEnded(connection)
    default: connection.handleByDefault(event)
    }
  }

  func handle(_ event: ReadEvent, of reader: Reader, _ connection: Connection) {
    switch event {
    case .gap: endAtGap(connection)
    case .caughtUp: caughtUp(reader, connection)
    case .responseFull: respond(isAtEnd: false, connection)
    default: connection.handleByDefault(event, of: reader)
    }
  }

  // MARK: Catching up

  /// Sends the data that exists already, as fast as the client reads it.
  func start(_ connection: Connection) {
    connection.client = self
    request.reportFailure = { [unowned connection] _ in connection.edge.closeWhenSent(connection) }
    sendScanned(connection)
  }

  private func sendScanned(_ connection: Connection) {
    if scanner.hasGap { return endAtGap(connection) }
    if scanner.isAtEnd { data.reachEnd() }
    send(isUpToDate: scanner.isAtEnd, connection)
    if data.isClosed { return finish(connection) }
    if scanner.isAtEnd { subscribe(connection) } else { isCatchingUp = true }
  }

  func outputSent(_ connection: Connection) {
    guard isCatchingUp else { return }
    isCatchingUp = false
    scanner.run(into: data) { [unowned self, unowned connection] in sendScanned(connection) }
  }

  // MARK: Waiting

  /// Subscribes to the topic, where the scanner has reached its end.
  func subscribe(_ connection: Connection) {
    connection.client = self
    let edge = connection.edge
    let cursor = Cursor(cluster: edge.settings.cluster, positions: [Position(request.shard(of: request.topic), scanner.after)])
    let query = ReadQuery(filters: [Filter(Topic(trusting: request.topic))], start: .cursor(cursor))
    let reader = Reader(goal: .subscribe(.individual), cursors: [edge.reading.makeCursor(for: query)])
    reader.hasAnnouncedStart = true
    edge.reading.start(reader, on: connection, format: .individual)
  }

  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool {
    guard scanner.belongsToStream(record) else { return true }
    if data.wantedBytes == 0 {
      guard !isLongPoll else {
        reader.limitReached = true
        return false
      }
      send(isUpToDate: false, connection)
    }
    data.add(record)
    return true
  }

  func caughtUp(_ reader: Reader, _ connection: Connection) {
    // A large push can arrive in several pieces.
    let hasNews = (!data.isEmpty || data.isClosed) && !data.isWithinAppend
    if isLongPoll, hasNews || scanner.isReplaced { return respond(isAtEnd: true, connection) }
    if hasNews { send(isUpToDate: true, connection) }
    if scanner.isReplaced { return connection.edge.closeWhenSent(connection) }
    if data.isClosed { finish(connection) } else { connection.edge.reading.park(reader, connection) }
  }

  // MARK: Ending

  /// Retention has deleted messages that the client needs. Nothing after them is sent.
  private func endAtGap(_ connection: Connection) {
    if query.mode == .events { sendGap(connection) }
    // A response that has begun can only end. The client's next request gets the status.
    guard isLongPoll else { return connection.edge.closeWhenSent(connection) }
    returnToSession(connection)
    request.respond(StreamRequest.gapProblem)
  }

  func timerFired(_ connection: Connection) {
    guard query.mode == .content else { return drain(connection) }
    connection.edge.setTimer(connection, after: StreamWatcher.checkInterval)
    // While it catches up, and at the end, it checks anyway.
    if connection.reader != nil, !data.isClosed { checkExistence(atEnd: false, connection) }
  }

  func drain(_ connection: Connection) {
    if isLongPoll { respond(isAtEnd: true, connection) } else { connection.edge.closeWhenSent(connection) }
  }

  /// It has no reader while it catches up, so the topic of the request counts.
  func mayContinue(_ connection: Connection) -> Bool { connection.allows(.subscribe, request.topic) }

  /// Ends the response at the end of a closed stream, or if the stream was deleted. Its last data may then be missing, and nobody may take the rest for
  /// the whole.
  private func checkExistence(atEnd isAtEnd: Bool, _ connection: Connection) {
    request.reportFailure = { [unowned connection] _ in if isAtEnd { connection.edge.closeWhenSent(connection) } }
    request.findStatus(of: request.topic) { [unowned self, unowned connection] current in
      let exists = current?.start == data.status.start
      isComplete = isAtEnd && exists && current?.isClosed == true
      if isAtEnd || !exists { connection.edge.closeWhenSent(connection) }
    }
  }

  private func finish(_ connection: Connection) {
    if query.mode == .content { checkExistence(atEnd: true, connection) } else { connection.edge.closeWhenSent(connection) }
  }

  // MARK: Sending

  /// Answers the long-poll, with the data that has arrived or without any.
  private func respond(isAtEnd: Bool, _ connection: Connection) {
    returnToSession(connection)
    // The client receives what was appended together with its next request, when all of it has arrived.
    let isWhole = !data.isWithinAppend
    request.respond(with: isWhole ? data : StreamData(data.status, from: data.start, limit: 0), isAtEnd: isAtEnd && isWhole, query)
  }

  private func returnToSession(_ connection: Connection) {
    if let reader = connection.reader { connection.edge.reading.release(reader, of: connection) }
    connection.reader = nil
    connection.client = session
    connection.edge.setTimer(connection, after: connection.edge.settings.idleTimeout)
  }

  func sendGap(_ connection: Connection) {
    connection.write(as: isChunked ? .sse : .sseUntilClose) { $0.append("event: tidings.gap\ndata:{\"reason\":\"expired\"}\n\n") }
  }

  /// Sends the collected data, if there is any, and the position after it.
  private func send(isUpToDate: Bool, _ connection: Connection) {
    var bytes = data.take()
    if query.mode == .content {
      guard !bytes.isEmpty else { return }
      return connection.write(as: isChunked ? .sse : .sseUntilClose) { $0.append(bytes) }
    }
    let (format, position, isClosed) = (data.format, data.next, data.isClosed)
    if format == .text {
      if !unfinished.isEmpty { bytes = Bytes(joining: [unfinished, bytes]) }
      unfinished = isClosed ? Bytes() : bytes.unfinishedCharacter
      if !unfinished.isEmpty { bytes = bytes.slice(0..<bytes.count - unfinished.count) }
    }
    let edge = connection.edge
    // Only the first event steps beyond the client's cursor. The others keep that one until the time has reached it.
    let next = StreamCursor.next(after: self.cursor == nil ? query.cursor : nil, at: edge.host.wallTime, &edge.generator)
    let cursor = max(next, self.cursor ?? 0)
    self.cursor = cursor
    let body = bytes.isEmpty ? nil : format.body(bytes)
    connection.write(as: isChunked ? .sse : .sseUntilClose) { buffer in
      if let body {
        if format == .binary {
          buffer.append("event: data\ndata: ")
          body.withUnsafeBytes { Base64.append(encoded: $0, into: &buffer) }
          buffer.append("\n\n")
        } else {
          let type = Bytes("data")
          type.withUnsafeBytes { type in body.withUnsafeBytes { SSEEncoder.append(type: type, data: $0, isCompact: true, into: &buffer) } }
        }
      }
      buffer.append("event: control\ndata:{\"streamNextOffset\":\"")
      buffer.append(text: position.description)
      buffer.append(UInt8(ascii: "\""))
      if isClosed {
        buffer.append(",\"streamClosed\":true")
      } else {
        buffer.append(",\"streamCursor\":\"")
        buffer.append(decimal: cursor)
        buffer.append(UInt8(ascii: "\""))
      }
      if isUpToDate { buffer.append(",\"upToDate\":true") }
      buffer.append("}\n\n")
    }
  }

  // MARK: Input

  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int { isLongPoll ? 0 : input.count }
  func isInputPaused(_ connection: Connection) -> Bool { isLongPoll }

  func inputEnded(_ connection: Connection) {
    if isLongPoll { session.inputHasEnded = true } else { connection.edge.close(connection) }
  }

  func finishOutput(_ connection: Connection) {
    // Without the last chunk, the client of the data itself knows that some is missing.
    if isChunked, query.mode == .events || isComplete { HTTPChunkEncoder.lastChunk(into: &connection.output.own) }
  }

  // MARK: Answers of the shards

  func answered(_ reply: ShardReply, _ connection: Connection) -> Bool {
    switch reply {
    case .read(let reply): return request.receive(reply)
    case .stream(let reply):
      request.receive(reply)
      return true
    default: return false
    }
  }
}
