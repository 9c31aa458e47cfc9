internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import SSE
internal import Security
internal import Sessions

/// The headers of a publish request. The ranges refer to the bytes of the request's head.
struct PublishHeaders {
  var type: Range<Int> = 0..<0
  var contentType: Range<Int> = 0..<0
  var key: Range<Int> = 0..<0
  var timeToLive: UInt32 = 0
  var expectedHead: Offset?
  var wantsCommit = true
  var closesTopic = false
  var isJSON = false
}

/// Parses values that appear in headers, parameters and JSON members.
enum RequestValueParser {
  static func timeToLive(_ text: String) -> Result<UInt32, TextParseError> {
    do throws(TextParseError) {
      let span = try TimeSpan(reading: text)
      guard span > .zero, span.nanoseconds <= RequestLimits.timeToLive.nanoseconds else {
        return .failure(TextParseError("the time to live must be greater than 0 and at most 49 days"))
      }
      return .success(UInt32(max(1, span.milliseconds)))
    } catch {
      return .failure(error)
    }
  }

  /// Accepts `7`, `"7"`, `3.7` and `v1~…~3.7`. Only the offset matters.
  static func expectedHead(_ text: String) -> Offset? {
    var text = Substring(text)
    if text.hasPrefix("\""), text.hasSuffix("\""), text.utf8.count >= 2 { text = text.dropFirst().dropLast() }
    if text.hasPrefix("v1~") {
      guard let cursor = try? Cursor(parsing: String(text)), cursor.positions.count == 1 else { return nil }
      return cursor.positions[0].offset
    }
    if let dot = text.firstIndex(of: ".") {
      guard UInt16(text[..<dot]) != nil else { return nil }
      text = text[text.index(after: dot)...]
    }
    guard !text.isEmpty, text.utf8.allSatisfy(\.isDigit), let value = UInt64(text) else { return nil }
    return Offset(value)
  }
}

extension HTTPSession {
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection) {
    guard let index = pendingIndex(number) else {
      if bodyPublisher?.receive(outcome, number, shard) == true { return finishPublishingBody(connection) }
      if streamRequest?.receive(outcome, number) != true { finishItem(number, shard, outcome, connection) }
      return
    }
    let (edge, topic) = (edge, pendingResponses[index].topic)
    switch outcome {
    case .accepted(let offset, let time), .duplicate(let offset, let time):
      var isDuplicate = false
      if case .duplicate = outcome { isDuplicate = true }
      sendResponse(connection, number) { options, buffer in
        edge.scratch.removeAll()
        topics.withUnsafeBytes {
          edge.fanout.renderer.appendPublished(
            UnsafeRawBufferPointer(rebasing: $0[topic]), shard, offset, time, isDuplicate: isDuplicate, into: &edge.scratch)
        }
        edge.scratch.withUnsafeBytes { edge.http.appendPublishResponse($0, options, now: edge.host.wallTime, into: &buffer) }
      }
    case .refused(let refusal):
      respondWithProblem(connection, number, Problem(ofPublish: refusal))
    }
  }

  /// `POST` and `PUT /v1/topics/{topic}`. Nearly all messages take this path, so it allocates no objects.
  func publish(_ connection: Connection, _ options: ResponseOptions, retain: Bool, body: RawSpan) {
    let edge = edge
    let sequence = reserveResponse(options)
    let topicStart = self.topics.count
    if let problem = decodeTopic() ?? permissionProblem(from: topicStart, connection) {
      edge.counters.publishErrors += 1
      return respondWithProblem(connection, sequence, problem)
    }
    let topic = topicStart..<self.topics.count
    var facts = PublishHeaders()
    if let problem = parsePublishHeaders(&facts) {
      edge.counters.publishErrors += 1
      return respondWithProblem(connection, sequence, problem)
    }
    var draft = RecordDraft()
    if retain { draft.flags.insert(.retain) }
    draft.timeToLiveMilliseconds = facts.timeToLive
    if facts.closesTopic { draft.close(hasMessage: retain || body.byteCount > 0 || !facts.type.isEmpty) }
    draft.flags.formUnion(RecordFlags(payload: body, isJSON: facts.isJSON))
    let ticket = facts.wantsCommit ? edge.ticket(sequence, of: connection) : Ticket.none
    self.topics.withUnsafeBytes { topics in
      headBytes.withUnsafeBytes { head in
        body.withUnsafeBytes { payload in
          edge.publishing.enqueue(
            draft, topic: UnsafeRawBufferPointer(rebasing: topics[topic]), type: UnsafeRawBufferPointer(rebasing: head[facts.type]),
            contentType: UnsafeRawBufferPointer(rebasing: head[facts.contentType]),
            key: UnsafeRawBufferPointer(rebasing: head[facts.key]), payload: payload,
            PublishEntry(ticket: ticket, length: 0, expectedHead: facts.expectedHead, wantsAnswer: facts.wantsCommit))
        }
      }
    }
    pendingResponses[pendingResponses.count - 1].topic = topic
    if !facts.wantsCommit {
      sendResponse(connection, sequence) { options, buffer in
        let text: StaticString = "{\"accepted\":true}"
        edge.http.appendResponse(
          .accepted, "application/json", UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount), options, into: &buffer
        ) { _ in }
      }
    }
  }

  /// `DELETE /v1/topics/{topic}`: publishes a message that clears the current value.
  func clearValue(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    let topicStart = self.topics.count
    if let problem = decodeTopic() ?? permissionProblem(from: topicStart, connection) {
      return respondWithProblem(connection, sequence, problem)
    }
    let topic = topicStart..<self.topics.count
    var facts = PublishHeaders()
    if let problem = parsePublishHeaders(&facts) { return respondWithProblem(connection, sequence, problem) }
    var draft = RecordDraft()
    draft.flags = [.clear, .text]
    if facts.closesTopic { draft.close(hasMessage: true) }
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    self.topics.withUnsafeBytes { topics in
      headBytes.withUnsafeBytes { head in
        edge.publishing.enqueue(
          draft, topic: UnsafeRawBufferPointer(rebasing: topics[topic]), type: nothing, contentType: nothing,
          key: UnsafeRawBufferPointer(rebasing: head[facts.key]), payload: nothing,
          PublishEntry(ticket: edge.ticket(sequence, of: connection), length: 0, expectedHead: facts.expectedHead))
      }
    }
    pendingResponses[pendingResponses.count - 1].topic = topic
  }

  /// Decodes the topic in the path, and appends it to the session's `topics`.
  func decodeTopic() -> Problem? {
    let start = topics.count
    let span = headSpan
    guard let range = HTTPPath.rest(of: head.path, in: span, after: "/v1/topics/"),
      PercentCoding.decode(range, in: span, into: &topics)
    else { return Problem(.badRequest, "The topic in the path has invalid percent-encoding.") }
    let problem = topics.withUnsafeBytes { Topic.validationError(UnsafeRawBufferPointer(rebasing: $0[start...])) }
    if let problem { return Problem(.badRequest, "Invalid topic: \(problem.description).") }
    return nil
  }

  func permissionProblem(from start: Int, _ connection: Connection) -> Problem? {
    topics.withUnsafeBytes { bytes in
      let topic = UnsafeRawBufferPointer(rebasing: bytes[start...])
      if Topic.isSystem(topic) { return Problem(.forbidden, "Topics that begin with '$' are reserved for the system. Publish to another topic.") }
      return connection.allows(.publish, topic) ? connection.rateProblem() : connection.accessProblem("You may not publish to this topic.")
    }
  }

  func parsePublishHeaders(_ facts: inout PublishHeaders) -> Problem? {
    let span = headSpan
    if let contentType = head.first(.contentType) {
      guard contentType.count <= RequestLimits.contentTypeLength else {
        return Problem(.badRequest, "Content-Type can have at most \(RequestLimits.contentTypeLength) bytes.")
      }
      guard let isJSON = edge.http.examine(contentType: span.extracting(contentType)) else {
        return Problem(.unsupportedMediaType, "Content-Type is not a valid media type. Example: application/json.")
      }
      (facts.contentType, facts.isJSON) = (contentType, isJSON)
    }
    if let type = head.first(.tidingsEvent) {
      guard span.extracting(type).withUnsafeBytes(UTF8Validator.isValid) else { return Problem(.badRequest, "Tidings-Event must be UTF-8 text.") }
      let problem = span.extracting(type).withUnsafeBytes(EventType.problem)
      if let problem { return Problem(.badRequest, "Tidings-Event: \(problem)") }
      facts.type = type
    }
    if let key = head.first(.idempotencyKey) {
      guard key.count > 0, key.count <= RequestLimits.keyLength else {
        return Problem(.badRequest, "Idempotency-Key must have 1 to \(RequestLimits.keyLength) bytes.")
      }
      facts.key = key
    }
    if let text = head.first(.tidingsTTL) {
      switch RequestValueParser.timeToLive(span.text(text)) {
      case .success(let milliseconds): facts.timeToLive = milliseconds
      case .failure(let problem): return Problem(.badRequest, "Tidings-TTL: \(problem.description)")
      }
    }
    if let ack = head.first(.tidingsAck) {
      switch span.text(ack) {
      case "committed": break
      case "none": facts.wantsCommit = false
      default: return Problem(.badRequest, "Tidings-Ack must be 'committed' or 'none'.")
      }
    }
    if let close = head.first(.tidingsClose) {
      switch span.text(close) {
      case "true": facts.closesTopic = true
      case "false": break
      default: return Problem(.badRequest, "Tidings-Close must be 'true' or 'false'.")
      }
    }
    if let condition = head.first(.ifMatch) {
      guard let offset = RequestValueParser.expectedHead(span.text(condition)) else {
        return Problem(
          .badRequest, "If-Match must be the topic's newest offset as a number, a position or a cursor, or 0 if the topic has no messages.")
      }
      facts.expectedHead = offset
    }
    return nil
  }
}
