internal import Core
internal import Feeds
internal import HTTP
internal import Security
internal import Reading

extension ByteBuffer {
  /// Marks a response from a broker that is cut off from the others. They may have newer messages, or may have deleted these.
  mutating func appendBehindField(if isBehind: Bool) {
    if isBehind { HTTPFieldEncoder.field("Tidings-Behind", "true", into: &self) }
  }
}

extension HTTPService {
  func handle(_ reply: HistoryReply) {
    guard let connection = edge.connection(of: reply.ticket), let session = connection.client as? HTTPSession,
      session.responseSequence == reply.ticket.number, let shard = session.historyShard
    else { return }
    session.historyShard = nil
    session.isPaused = false
    switch reply.result {
    case .failure(let refusal):
      session.respondWithProblem(connection, session.responseSequence, Problem(refusal))
    case .success(let records):
      var body = ByteBuffer(capacity: 4096)
      body.append("{\"events\":[")
      var oldest: RecordView?
      for record in records {
        record.withUnsafeBytes { bytes in
          let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
          fanout[.json].encoder.appendMessage(view, shard, at: edge.time(of: view, shard), isCurrent: false, into: &body)
          oldest = view
        }
      }
      if !records.isEmpty { body.truncate(to: body.count - 1) }
      body.append(UInt8(ascii: "]"))
      if let oldest, records.count == session.historyLimit, oldest.previous > .zero {
        body.append(",\"before\":\"")
        fanout.renderer.appendCursor(shard, oldest.offset, into: &body)
        body.append(UInt8(ascii: "\""))
      }
      body.append(UInt8(ascii: "}"))
      extendLifetime(records)
      session.sendResponse(connection, session.responseSequence) { options, buffer in
        body.withUnsafeBytes { appendResponse(.ok, "application/json", $0, options, into: &buffer) { $0.appendBehindField(if: reply.isBehind) } }
      }
    }
    if !connection.isClosed { edge.resumeReading(connection) }
  }
}

extension HTTPSession {
  /// `GET /v1/topics/{topic}`: the current value, as it was published.
  func readCurrentValue(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    let span = headSpan
    var name = ByteBuffer()
    guard let range = HTTPPath.rest(of: head.path, in: span, after: "/v1/topics/"),
      PercentCoding.decode(range, in: span, into: &name)
    else {
      return respondWithProblem(connection, sequence, Problem(.badRequest, "The topic in the path has invalid percent-encoding."))
    }
    let topic = name.freeze()
    if let problem = topic.withUnsafeBytes(Topic.validationError) {
      return respondWithProblem(connection, sequence, Problem(.badRequest, "Invalid topic: \(problem.description)."))
    }
    guard connection.allows(.subscribe, topic), let filter = try? Filter(topic) else {
      return respondWithProblem(connection, sequence, connection.accessProblem("You may not read this topic."))
    }
    responseSequence = sequence
    ifNoneMatch = head.first(.ifNoneMatch).map { span.text($0) }
    isPaused = true
    let reader = Reader(
      goal: .currentValue { [unowned self] in respond(with: $0, $1, connection) },
      cursors: [edge.reading.makeCursor(for: ReadQuery(filters: [filter], start: .current))])
    edge.reading.start(reader, on: connection, format: .json)
  }

  private func respond(with page: ReadReply.Page, _ shard: ShardID, _ connection: Connection) {
    let ifNoneMatch = self.ifNoneMatch
    self.ifNoneMatch = nil
    isPaused = false
    guard let value = page.pieces.first(where: { $0.count > 0 }) else {
      var problem = Problem(.notFound, "This topic has no current value. Set one with PUT, or read its messages at /v1/events or /v1/history.")
      problem.isBehind = page.isBehind
      respondWithProblem(connection, responseSequence, problem)
      return edge.resumeReading(connection)
    }
    value.withUnsafeBytes { bytes in
      let record = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
      let tag = Position(shard, record.offset).description
      let isUnchanged = ifNoneMatch.map { HTTPService.containsTag($0, tag) } ?? false
      let hasBody = !isUnchanged && pendingIndex(responseSequence).map { !pendingResponses[$0].isHead } ?? false
      let payload = record.payload
      var body: SharedBody?
      if hasBody, payload.count >= SharedValues.minimumBytes, let payloadStart = payload.baseAddress, let start = bytes.baseAddress {
        body = edge.http.sharedValues.body(
          at: Position(shard, record.offset), value.slice(payloadStart - start..<payloadStart - start + payload.count))
      }
      sendResponse(connection, responseSequence, body: body) { options, buffer in
        HTTPResponseEncoder.start(isUnchanged ? .notModified : .ok, date: edge.http.date(), into: &buffer)
        if !isUnchanged {
          if record.contentType.isEmpty {
            HTTPResponseEncoder.contentType("application/octet-stream", into: &buffer)
          } else {
            HTTPFieldEncoder.field("Content-Type", bytes: record.contentType.bytes, into: &buffer)
          }
          HTTPResponseEncoder.contentLength(payload.count, into: &buffer)
        }
        HTTPFieldEncoder.field("ETag", text: "\"\(tag)\"", into: &buffer)
        HTTPFieldEncoder.field("Cache-Control", "no-cache", into: &buffer)
        buffer.appendBehindField(if: page.isBehind)
        buffer.append("Last-Modified: ")
        buffer.append(httpDate: record.time)
        buffer.append("\r\nTidings-Position: ")
        buffer.append(text: tag)
        buffer.append("\r\nTidings-Cursor: ")
        edge.fanout.renderer.appendCursor(shard, page.upTo, into: &buffer)
        buffer.append("\r\n")
        if !record.type.isEmpty { HTTPFieldEncoder.field("Tidings-Event", bytes: record.type.bytes, into: &buffer) }
        if !record.sender.isEmpty {
          // Clients remove the spaces around a header's value, which would turn one user into another.
          buffer.append("Tidings-Sender: ")
          PercentCoding.encode(path: record.sender.bytes, into: &buffer)
          buffer.append("\r\n")
        }
        // A browser must not run published content as a page of this origin.
        HTTPFieldEncoder.field("X-Content-Type-Options", "nosniff", into: &buffer)
        HTTPFieldEncoder.field("Content-Security-Policy", "sandbox", into: &buffer)
        HTTPResponseEncoder.connection(options.connection, into: &buffer)
        options.appendCrossOrigin(into: &buffer)
        HTTPResponseEncoder.end(into: &buffer)
        if hasBody, body == nil { buffer.append(payload) }
      }
    }
    if !connection.isClosed { edge.resumeReading(connection) }
  }

  /// `GET /v1/history`: the messages of one topic, newest first.
  func readHistory(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    var parameters = ReadParameters()
    if let problem = parameters.parseQuery(head.query, in: headSpan) {
      return respondWithProblem(connection, sequence, problem)
    }
    if !parameters.presence.isEmpty {
      return respondWithProblem(connection, sequence, Problem(.badRequest, PresenceOptions.notSupportedHere))
    }
    guard parameters.filters.count == 1, let filter = parameters.filters.first, !filter.hasWildcard,
      let shard = filter.shard(among: edge.settings.shardCount)
    else {
      return respondWithProblem(connection, sequence, Problem(.badRequest, "History requires exactly one topic=TOPIC without wildcards."))
    }
    guard connection.allows(.subscribe, filter.bytes) else {
      return respondWithProblem(connection, sequence, connection.accessProblem("You may not read '\(filter)'."))
    }
    if let before = parameters.before, before.cluster != edge.settings.cluster {
      return respondWithProblem(
        connection, sequence, Problem(.badRequest, "before is a cursor of another cluster. Omit it to start at the newest message."))
    }
    responseSequence = sequence
    isPaused = true
    historyShard = shard
    historyLimit = min(parameters.limit, RequestLimits.history)
    let before = parameters.before.map { $0[shard] }
    edge.ask(
      shard, edge.ticket(sequence, of: connection),
      .history(HistoryRequest(topic: Topic(trusting: filter.bytes), before: before, limit: historyLimit)))
  }
}
