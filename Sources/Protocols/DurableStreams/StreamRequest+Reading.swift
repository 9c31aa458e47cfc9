internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Reading
internal import ShardAPI
internal import Streams

/// Reading durable streams: what is available, or also what follows.
extension StreamRequest {
  /// The size of a response after which it is sent, although more data is available.
  static let responseBytes = 1 << 20

  func get(_ query: StreamQuery) {
    if let problem = query.problem { return respond(problem) }
    guard case .content = query.mode else { return requireStatus { [unowned self] in renew($0, query) } }
    findStatus(of: topic) { [unowned self] status in
      guard let status, !status.isDeleted, !status.isClosed else { return respond(.noContent) }
      renew(status, query)
    }
  }

  /// Records the read before it is answered, so that the client can rely on the whole time to live.
  private func renew(_ status: StreamStatus, _ query: StreamQuery) {
    guard status.isRenewalDue else { return get(status, query) }
    write(.renew, to: topic) { [unowned self] outcome in
      // A shard that cannot write at the moment can still be read.
      guard case .refused(let error) = outcome, let refusal = StreamRefusal(error), refusal != .renewedAlready else {
        return get(status, query)
      }
      respond(Problem(refusal))
    }
  }

  private func get(_ status: StreamStatus, _ query: StreamQuery) {
    switch query.start {
    case .beginning: get(status, from: .start, query)
    case .end: get(status, from: status.end, query)
    case .position(let given):
      requireRestored(given, of: topic, status) { [unowned self] in
        guard given <= status.end || given.part < status.ownPart else {
          return respond(Problem(.badRequest, "offset is after the end of the stream."))
        }
        get(status, from: given, query)
      }
    }
  }

  private func get(_ status: StreamStatus, from position: StreamPosition, _ query: StreamQuery) {
    findType(status, from: position) { [unowned self] status in
      if query.mode == .content, StreamFormat(status.properties?.contentType ?? Bytes()) == .json {
        return respond(
          Problem(
            .badRequest,
            "live=stream sends text or bytes, but this stream contains JSON messages. Use live=sse or live=long-poll."))
      }
      collect(StreamScanner(self, status, topic, from: position), status, from: position, afterGap: false, query)
    }
  }

  /// Adds the content type to the status of a topic that was never created as a stream. It is the type of the next
  /// message, or of the newest one.
  private func findType(_ status: StreamStatus, from position: StreamPosition, then: @escaping (StreamStatus) -> Void) {
    guard status.properties == nil else { return then(status) }
    let finish = { (type: Bytes) in
      var status = status
      status.properties = StreamProperties(contentType: type)
      then(status)
    }
    read(topic, after: status.offset(at: position), maximumBytes: 1) { [unowned self] page in
      if let type = page.firstContentType { finish(type) } else { readNewestType(status, then: finish) }
    }
  }

  /// Collects the first data before the response begins, so that the status code can report a gap in every mode.
  private func collect(
    _ scanner: StreamScanner, _ status: StreamStatus, from position: StreamPosition, afterGap: Bool,
    _ query: StreamQuery
  ) {
    let isStreamed = query.mode == .events || query.mode == .content
    let data = StreamData(
      status, from: position, limit: isStreamed ? edge.settings.reading.window : StreamRequest.responseBytes)
    scanner.run(into: data) { [unowned self] in
      if scanner.hasGap {
        // The beginning means the oldest data that still exists, unless the response stands for the whole stream.
        guard case .beginning = query.start, query.mode != .content else { return respond(StreamRequest.gapProblem) }
        return collect(scanner, status, from: position, afterGap: true, query)
      }
      if scanner.isAtEnd { data.reachEnd() }
      switch query.mode {
      case .longPoll where data.isEmpty && !data.isClosed && !afterGap:
        client.setTimer(after: query.wait)
        StreamWatcher(self, scanner, data, query).subscribe(client)
      case .available, .longPoll: respond(with: data, isAtEnd: scanner.isAtEnd, afterGap: afterGap, query)
      case .events: startEvents(scanner, data, afterGap: afterGap, query)
      case .content:
        startStream(type: data.contentType) { _ in }
        client.setTimer(after: StreamWatcher.checkInterval)
        StreamWatcher(self, scanner, data, query).start(client)
      }
    }
  }

  static var gapProblem: Problem {
    Problem(.gone, "Some of the requested data has expired. To read the rest, start again with offset=-1.")
  }

  /// Responds with the collected data. `afterGap` is whether earlier data has expired.
  func respond(with data: StreamData, isAtEnd: Bool, afterGap: Bool = false, _ query: StreamQuery) {
    var isFromEnd = false
    if case .end = query.start { isFromEnd = true }
    let next = data.next
    let isClosed = data.isClosed
    let hasNoContent = query.mode == .longPoll && data.isEmpty
    // The entity tag includes the stream's first offset, which distinguishes it from earlier streams of the same name.
    // Positions would not, because forks inherit them. It includes the length, which changes when a message is removed.
    let content = data.format.body(data.take())
    let range = "\(data.status.start.value):\(data.start):\(next):\(content.count)"
    let tag = isFromEnd || hasNoContent ? nil : "\(range):\(isClosed ? "closed" : "open")\(afterGap ? ":gap" : "")"
    var status: HTTPStatus = hasNoContent ? .noContent : .ok
    if let tag, http.knows(tag: tag) { status = .notModified }
    let cursor = query.mode == .available ? nil : StreamCursor.next(after: query.cursor, edge)
    let body = status == .ok ? content : Bytes()
    // Without data, only the cursor changes the client's next URL. A client that sends none would get the same cached
    // response again and again.
    let isCacheable = tag != nil || (!isFromEnd && query.cursor != nil)
    // A range with later data after it changes only if a message is removed. At the end, the next request may find
    // more.
    let caching: Caching =
      isCacheable ? http.caching(of: [Filter(Topic(trusting: topic))], isComplete: !isAtEnd && !hasNoContent) : .never
    respond(status, type: status == .ok ? data.contentType : nil, body: body, caching: caching) { buffer in
      buffer.append(nextOffset: next)
      if isAtEnd { HTTPFieldEncoder.field("Stream-Up-To-Date", "true", into: &buffer) }
      if isClosed { buffer.appendStreamClosed() }
      if afterGap { buffer.appendGapField() }
      if let cursor { HTTPFieldEncoder.field("Stream-Cursor", decimal: Int(cursor), into: &buffer) }
      if let tag { HTTPFieldEncoder.field("ETag", text: "\"\(tag)\"", into: &buffer) }
    }
  }

  // MARK: Streams

  private func startEvents(_ scanner: StreamScanner, _ data: StreamData, afterGap: Bool, _ query: StreamQuery) {
    let continuesText = data.format == .text && !afterGap && !(data.isClosed && data.isEmpty)
    readUnfinishedCharacter(data.status, endingAt: continuesText ? data.status.offset(at: data.start) : .zero) {
      [unowned self] unfinished in
      startStream(type: Bytes("text/event-stream")) { buffer in
        if data.format == .binary { HTTPFieldEncoder.field("Stream-SSE-Data-Encoding", "base64", into: &buffer) }
        if afterGap { buffer.appendGapField() }
      }
      client.setTimer(after: StreamWatcher.lifetime)
      let watcher = StreamWatcher(self, scanner, data, query)
      watcher.unfinished = unfinished
      if afterGap { watcher.sendGap(client) }
      watcher.start(client)
    }
  }

  /// Finds the first bytes of a character that the message at `offset` does not complete. Events contain only whole
  /// characters, so the client has not received them. `later` are the bytes that were found in the messages after it.
  private func readUnfinishedCharacter(
    _ status: StreamStatus, endingAt offset: Offset, later: Bytes = Bytes(), then: @escaping (Bytes) -> Void
  ) {
    guard offset > status.start else { return then(Bytes()) }
    read(topic, after: Offset(offset.value - 1), maximumBytes: 1) { [unowned self] page in
      let found = page.withFirstRecord {
        (offset: $0.offset, previous: $0.previous, end: [UInt8]($0.payload.suffix(3)))
      }
      guard let found, found.offset == offset, !found.end.isEmpty else { return then(Bytes()) }
      let end = found.end + later.array
      guard end.count < 3, end.allSatisfy({ $0 & 0xc0 == 0x80 }) else { return then(Bytes(end).unfinishedCharacter) }
      readUnfinishedCharacter(status, endingAt: found.previous, later: Bytes(end), then: then)
    }
  }

  private func startStream(type: Bytes, _ fields: (inout ByteBuffer) -> Void) {
    http.beginStream { buffer in
      HTTPFieldEncoder.field("Content-Type", bytes: type.bytes, into: &buffer)
      fields(&buffer)
      HTTPFieldEncoder.field("Cache-Control", "no-cache, no-store", into: &buffer)
      StreamRequest.appendSecurity(http.options, into: &buffer)
    }
  }
}

extension ByteBuffer {
  fileprivate mutating func appendGapField() { HTTPFieldEncoder.field("Tidings-Gap", "expired", into: &self) }
}
