internal import Clocks
internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import Reading

/// Polls and long-polls: one response with the available messages. A long-poll waits for the first one.
extension HTTPSession {
  func poll(
    _ query: ReadQuery, _ parameters: ReadParameters, _ ifNoneMatch: String?, _ consumer: ConsumerBinding?, _ connection: Connection,
    _ options: ResponseOptions
  ) {
    let waits = (parameters.waitSeconds ?? 0) > 0
    responseSequence = reserveResponse(options)
    self.ifNoneMatch = ifNoneMatch
    let reader = Reader(goal: .poll(limit: parameters.limit, waits: waits), cursors: [edge.reading.makeCursor(for: query)])
    reader.consumer = consumer
    if waits {
      waitUntil = edge.host.instant + TimeSpan.seconds(parameters.waitSeconds ?? 0)
    }
    isPaused = true
    edge.reading.start(reader, on: connection, format: .json)
    edge.presence.apply(parameters.presence, connection)
  }

  // MARK: Reading

  func handle(_ event: ReadEvent, of reader: Reader, _ connection: Connection) {
    switch event {
    case .mayStart: announceStart(reader, connection)
    case .gap(let gap): report(gap, reader, connection)
    case .caughtUp: caughtUp(reader, connection)
    case .responseFull: respondToPoll(reader, connection)
    case .failed(let error): readFailed(error, reader, connection)
    }
  }

  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool {
    guard case .poll(let limit, let waits) = reader.goal else {
      let stream = startStream(connection)
      stream.handle(.mayStart, of: reader, connection)
      return stream.deliver(record, cursors, for: reader, connection)
    }
    if reader.eventCount >= limit || (reader.eventCount > 0 && reader.events.count + record.length > RequestLimits.bytesPerResponse) {
      reader.limitReached = true
      return false
    }
    append(record, cursors.shard, isCurrent: false, reader)
    edge.counters.catchUpEvents[(waits ? Transport.longPoll : .http).rawValue] += 1
    return true
  }

  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool {
    if startingStream != nil { return startStream(connection).deliverCurrent(record, shard, for: reader, connection) }
    reader.limitReached = reader.eventCount > 0 && reader.events.count + record.length > RequestLimits.bytesPerResponse
    if !reader.limitReached { append(record, shard, isCurrent: true, reader) }
    return !reader.limitReached
  }

  private func append(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ reader: Reader) {
    edge.fanout[.json].encoder.appendMessage(record, shard, at: edge.time(of: record, shard), isCurrent: isCurrent, into: &reader.events)
    reader.eventCount += 1
  }

  /// A response reports one gap: from the start of the first one to the end of the last one.
  func report(_ gap: SubscriptionGap, _ reader: Reader, _ connection: Connection) {
    if startingStream != nil { return startStream(connection).handle(.gap(gap), of: reader, connection) }
    var gap = gap
    if let earlier = reader.gap {
      gap.from = earlier.from
      gap.reason = earlier.reason
      gap.skipped = earlier.skipped.flatMap { first in gap.skipped.map { first &+ $0 } }
    }
    reader.gap = gap
  }

  func caughtUp(_ reader: Reader, _ connection: Connection) {
    guard case .poll(_, let waits) = reader.goal else { return startedStreamCaughtUp(reader, connection) }
    reader.hasEnded = waits ? edge.fanout.areClosed(reader.filters) : reader.cursors[0].shardCursors.allSatisfy(\.isLast)
    let mustRespond = reader.eventCount > 0 || reader.gap != nil || reader.hasEnded || !waits
    if mustRespond { respondToPoll(reader, connection) } else { startLongPoll(reader, connection) }
  }

  func readFailed(_ error: ShardError, _ reader: Reader, _ connection: Connection) {
    if startingStream != nil { return startStream(connection).handle(.failed(error), of: reader, connection) }
    reader.audience?.remove(reader: connection.key)
    connection.reader = nil
    edge.presence.pause(connection)
    waitUntil = nil
    isPaused = false
    respondWithProblem(connection, responseSequence, Problem(error))
  }

  /// Sends the response of a poll or long-poll.
  private func respondToPoll(_ reader: Reader, _ connection: Connection) {
    reader.audience?.remove(reader: connection.key)
    connection.reader = nil
    edge.presence.pause(connection)
    waitUntil = nil
    let shards = reader.cursors[0].shardCursors.map(\.shard)
    let offsets = reader.cursors[0].shardCursors.map(\.offset)
    guard let consumer = reader.consumer, consumer.acknowledgesAutomatically, reader.eventCount > 0 || reader.gap != nil else {
      edge.consumers.acknowledge(reader, shards, offsets)
      return sendPollResponse(reader, shards, offsets, connection)
    }
    // The response waits for the acknowledgement, which the client's next poll could otherwise overtake on another event loop or node.
    // If it fails, it may have been stored nevertheless, so the messages are sent in any case.
    let cursor = Cursor(cluster: edge.settings.cluster, positions: zip(shards, offsets).map { Position($0, $1) })
    edge.consumers.request(.acknowledge(name: consumer.name, cursor: cursor, reset: false), named: consumer.name, connection) { _, connection, _ in
      (connection.client as? HTTPSession)?.sendPollResponse(reader, shards, offsets, connection)
    }
  }

  private func sendPollResponse(_ reader: Reader, _ shards: [ShardID], _ offsets: [Offset], _ connection: Connection) {
    var cursor = ByteBuffer(capacity: 64)
    edge.fanout.renderer.appendCursor(shards, offsets, namingAll: true, into: &cursor)
    if let position = reader.valuesPosition { cursor.append(text: ReadQuery.Start.valuesMark + position.description) }
    var waits = false
    if case .poll(_, let does) = reader.goal { waits = does }
    let isEmpty = reader.eventCount == 0 && reader.gap == nil && !reader.hasEnded
    let tag = cursor.withUnsafeBytes { String(decoding: $0, as: UTF8.self) }
    let isUnchanged = !waits && reader.gap == nil && (ifNoneMatch.map { HTTPService.containsTag($0, tag) } ?? false)
    ifNoneMatch = nil
    isPaused = false
    edge.setTimer(connection, after: edge.settings.idleTimeout)
    var body = ByteBuffer(capacity: reader.events.count + 256)
    body.append("{\"events\":[")
    if reader.eventCount > 0 {
      // Each event ends with a comma. The last one is removed.
      reader.events.withUnsafeBytes { body.append(UnsafeRawBufferPointer(rebasing: $0.dropLast())) }
    }
    body.append("],\"cursor\":\"")
    body.append(cursor.bytes)
    body.append(UInt8(ascii: "\""))
    if let gap = reader.gap {
      body.append(",\"gap\":")
      edge.fanout.renderer.appendGap(gap, into: &body)
    }
    body.append(reader.hasEnded ? ",\"closed\":true}" : "}")
    let status: HTTPStatus = isUnchanged ? .notModified : waits && isEmpty ? .noContent : .ok
    sendResponse(connection, responseSequence) { options, buffer in
      body.withUnsafeBytes { bytes in
        edge.http.appendResponse(status, "application/json", bytes, options, into: &buffer) { buffer in
          HTTPFieldEncoder.field("Tidings-Cursor", bytes: cursor.bytes, into: &buffer)
          buffer.appendBehindField(if: reader.isBehind)
          if waits {
            HTTPFieldEncoder.field("Cache-Control", "no-store", into: &buffer)
            if edge.isDraining { HTTPFieldEncoder.field("Retry-After", decimal: 1, into: &buffer) }
          } else {
            buffer.append("ETag: \"")
            buffer.append(cursor.bytes)
            buffer.append("\"\r\nCache-Control: private, no-cache\r\nRetry-After: 1\r\n")
          }
        }
      }
    }
    if !connection.isClosed { edge.resumeReading(connection) }
  }

  // MARK: Waiting

  /// There are no messages yet. The next turn that brings one responds.
  private func startLongPoll(_ reader: Reader, _ connection: Connection) {
    guard let audience = reader.audience, let until = waitUntil else { return }
    // The rules may have changed since the request was checked.
    if until <= edge.host.instant || edge.isDraining || !connection.usesOnlyAllowedTopics { return respondToPoll(reader, connection) }
    audience.remove(reader: connection.key)
    audience.waiters.append((connection.key, audience.stream.end))
    connection.audience = nil
    isLongPolling = true
    waitingReader = reader
    connection.reader = nil
    edge.setTimer(connection, after: until - edge.host.instant)
  }

  func endLongPoll(_ connection: Connection) {
    guard let reader = waitingReader else { return }
    reader.audience?.remove(waiter: connection.key)
    waitingReader = nil
    isLongPolling = false
    waitUntil = nil
    edge.setTimer(connection, after: edge.settings.idleTimeout)
  }

  /// The wait time ended without a message.
  func longPollTimedOut(_ connection: Connection) {
    guard let reader = waitingReader else { return }
    // A message arrived in this turn. The response at the end of the turn contains it.
    if let audience = reader.audience, audience.hasMessages(for: connection.key) { return }
    endLongPoll(connection)
    let shards = reader.cursors[0].shardCursors.map(\.shard)
    for index in reader.cursors[0].shardCursors.indices { reader.cursors[0].shardCursors[index].offset = edge.fanout.feeds[shards[index].index].upTo }
    respondToPoll(reader, connection)
  }

  // MARK: Shared responses

  /// Whether the connection can receive the shared response: no other response precedes it, and it needs neither headers of
  /// its own nor an acknowledgement.
  func canShareResponse(_ reader: Reader, _ audience: Audience, _ position: UInt64) -> Bool {
    guard case .poll(let limit, _) = reader.goal, pendingResponses.count == 1, let options = pendingResponses.first.map(options) else {
      return false
    }
    guard case .persistent = options.connection, options.origin == nil, !options.isHead, ifNoneMatch == nil else { return false }
    return reader.consumer?.acknowledgesAutomatically != true && audience.stream.messages(from: position) <= limit
  }

  /// The returned piece is retained. The caller must release it.
  func renderSharedResponse(_ audience: Audience, from position: UInt64) -> RenderArena.Piece {
    var body = ByteBuffer(capacity: 4096)
    appendPollBody(audience, from: position, into: &body)
    var answer = ByteBuffer(capacity: body.count + 512)
    body.withUnsafeBytes { bytes in
      edge.http.appendResponse(.ok, "application/json", bytes, ResponseOptions(connection: .persistent), into: &answer) { buffer in
        buffer.append("Tidings-Cursor: ")
        edge.fanout.renderer.appendCursor(audience.shards, edge.fanout.cursor(of: audience), into: &buffer)
        buffer.append("\r\nCache-Control: no-store\r\n")
      }
    }
    let piece = answer.withUnsafeBytes { edge.fanout[.json].arena.store($0) }
    edge.fanout[.json].arena.retain(piece.chunk)
    return piece
  }

  private func appendPollBody(_ audience: Audience, from position: UInt64, into body: inout ByteBuffer) {
    body.append("{\"events\":[")
    audience.stream.forEachPiece(in: position..<audience.stream.end) { piece in
      body.append(UnsafeRawBufferPointer(start: piece.start, count: piece.count))
    }
    // Each event ends with a comma. The last one is removed.
    body.truncate(to: body.count - 1)
    body.append("],\"cursor\":\"")
    edge.fanout.renderer.appendCursor(audience.shards, edge.fanout.cursor(of: audience), into: &body)
    body.append(edge.fanout.areClosed(audience.filters) ? "\",\"closed\":true}" : "\"}")
  }

  /// Returns false if the connection continues as a reader instead.
  func respondToLongPoll(
    _ connection: Connection, _ reader: Reader, _ audience: Audience, _ shared: RenderArena.Piece?
  ) -> Bool {
    waitingReader = nil
    isLongPolling = false
    waitUntil = nil
    guard let shared, connection.output.isEmpty else {
      // The limit or the headers of this response differ. The reader reads the messages from the recent pushes.
      connection.reader = reader
      edge.fanout.addReader(to: audience, connection.key)
      waitUntil = edge.host.instant
      edge.reading.scheduleReader(of: connection)
      return false
    }
    edge.presence.pause(connection)
    pendingResponses.removeFirst()
    topics.removeAll()
    isPaused = false
    edge.setTimer(connection, after: edge.settings.idleTimeout)
    switch edge.host.send(shared.start, count: shared.count, to: connection.socket) {
    case .bytes(let sent):
      edge.fanout.counters.bytes += sent
      if sent < shared.count { edge.http.queueRest(shared, from: sent, for: connection) }
    case .wouldBlock:
      edge.http.queueRest(shared, from: 0, for: connection)
    case .closed, .failed:
      edge.close(connection)
      return true
    }
    edge.resumeReading(connection)
    return true
  }
}

/// Long-polls that wait for the same messages receive the same bytes.
extension HTTPService {
  /// Responds to all long-polls that have new messages. Identical requests receive the same bytes.
  func respondToLongPolls() {
    while let index = fanout.audiencesToAnswer.popLast() {
      guard let audience = fanout.audiences[index] else { continue }
      audience.hasResponsesDue = false
      let end = audience.stream.end
      let told = audience.waiters.filter { $0.position < end }
      audience.waiters.removeAll { $0.position < end }
      if let oldest = audience.stream.oldestUnsent {
        fanout.latencies[Transport.longPoll.rawValue].record(from: oldest, to: host.wallTime, times: told.count)
      }
      var sharedFrom = UInt64.max
      var shared: RenderArena.Piece?
      var sharedMessages = 0
      for waiter in told {
        guard let connection = connections[waiter.connection], let session = connection.client as? HTTPSession, let reader = session.waitingReader
        else {
          continue
        }
        let isPlain = session.canShareResponse(reader, audience, waiter.position)
        if isPlain, sharedFrom != waiter.position || shared == nil {
          if let shared { fanout[.json].arena.release(shared.chunk) }
          shared = session.renderSharedResponse(audience, from: waiter.position)
          sharedMessages = audience.stream.messages(from: waiter.position)
          sharedFrom = waiter.position
        }
        if session.respondToLongPoll(connection, reader, audience, isPlain ? shared : nil) {
          fanout.counters.deliveries[Transport.longPoll.rawValue] += sharedMessages
        }
      }
      if let shared { fanout[.json].arena.release(shared.chunk) }
    }
  }

  func queueRest(_ piece: RenderArena.Piece, from sent: Int, for connection: Connection) {
    fanout[.json].arena.retain(piece.chunk)
    connection.output.sharedSegments.append(OutputQueue.SharedSegment(piece, of: .json, from: sent))
    edge.markBlocked(connection)
  }

  /// Whether a list of entity tags contains `tag`, by weak comparison.
  static func containsTag(_ list: String, _ tag: String) -> Bool {
    let bytes = Bytes(list)
    var tags = EntityTags(0..<bytes.count)
    while let element = tags.next(in: bytes.bytes) {
      switch element {
      case .any: return true
      case .tag(let range, _): if bytes.bytes.text(range) == tag { return true }
      }
    }
    return false
  }
}
