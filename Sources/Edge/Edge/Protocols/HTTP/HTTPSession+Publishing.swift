internal import Access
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
  var lease: Lease?
  var wantsCommit = true
  var closesTopic = false
  var isJSON = false
  var isRetained = false
}

/// What the headers of a publish have resulted in. It also applies to later requests with the same headers.
struct RepeatablePublish {
  let pattern: HTTPRequestPattern
  let headers: PublishHeaders
  let options: ResponseOptions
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

  static func lease(_ text: String) -> Lease? { (try? TimeSpan(reading: text)).flatMap { Lease($0) } }

  static func leaseRule(_ name: String) -> String {
    "\(name) must be a time from \(Lease.bounds.lowerBound.text) to \(Lease.bounds.upperBound.text), such as \(Lease.standard.span.text)."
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
      if continueBody(after: outcome, number, shard, connection) { return }
      if streamRequest?.receive(outcome, number) != true { finishItem(number, shard, outcome, connection) }
      return
    }
    // Nothing but the response is due for most publishes of a pipeline. The first of a turn has done the rest, see `sendReadyResponses`.
    if index == 0, case .accepted(let offset, let time) = outcome, pendingResponses.count > 1, case .waiting = pendingResponses[1].state,
      connection.isWriteScheduled, !isPaused, !hasFinalRequest
    {
      appendPublishResponse(pendingResponses[0], Position(shard, offset), time, isDuplicate: false, connection)
      return removeFirstResponse()
    }
    switch outcome {
    case .accepted(let offset, let time): pendingResponses[index].state = .published(shard, offset, time, isDuplicate: false)
    case .duplicate(let offset, let time): pendingResponses[index].state = .published(shard, offset, time, isDuplicate: true)
    case .refused(let refusal): return respondWithProblem(connection, number, Problem(ofPublish: refusal))
    }
    if index == 0 { sendReadyResponses(connection) }
  }

  @inline(__always) func appendPublishResponse(
    _ response: PendingResponse, _ position: Position, _ time: WallTime, isDuplicate: Bool, _ connection: Connection
  ) {
    topics.withUnsafeBytes {
      edge.http.appendPublishResponse(
        UnsafeRawBufferPointer(rebasing: $0[response.topic]), position, time, isDuplicate: isDuplicate, options(of: response),
        into: &connection.output.own)
    }
  }

  private static var topicsPath: StaticString { "/v1/topics/" }

  /// `POST` and `PUT /v1/topics/{topic}`. It allocates no objects.
  func publish(_ connection: Connection, _ options: ResponseOptions, retain: Bool, body: RawSpan) {
    let topicStart = topics.count
    var headers = PublishHeaders(isRetained: retain)
    if let problem = decodeTopic() ?? permissionProblem(from: topicStart, connection) ?? parsePublishHeaders(&headers) {
      return refusePublish(problem, options, connection)
    }
    lastPublish = HTTPRequestPattern(head, fixedPathBytes: Self.topicsPath.utf8CodeUnitCount).map {
      RepeatablePublish(pattern: $0, headers: headers, options: options)
    }
    enqueue(body, topic: topicStart..<topics.count, headers, options, connection, edge)
  }

  /// Publishes the requests at the start of `input` that have the same headers as the last one. Returns the number of consumed bytes.
  func publishRepeated(_ input: RawSpan, _ connection: Connection) -> Int {
    let edge = edge
    guard let last = lastPublish, !edge.isDraining, wasAccessEnforced == edge.access.isEnforced,
      !wasAccessEnforced || edge.access.isCurrent(connection.access)
    else { return 0 }
    let (pattern, headers, options) = (last.pattern, last.headers, last.options)
    var offset = 0
    // A topic is decoded and checked once for all requests in a row that have it.
    var known: (path: Range<Int>, topic: Range<Int>)?
    let hasRateLimit = connection.access.limits.messages != nil
    while !isPaused {
      let rest = input.extracting(offset..<input.byteCount)
      guard let (path, body) = decoder.match(pattern, of: headSpan, in: rest) else { break }
      let pathInInput = offset + path.lowerBound..<offset + path.upperBound
      offset += body.upperBound
      edge.counters.requests += 1
      var problem: Problem?
      let topic: Range<Int>
      if let known, !hasRateLimit,
        input.withUnsafeBytes({ UnsafeRawBufferPointer(rebasing: $0[known.path]).isEqual(to: .init(rebasing: $0[pathInInput])) })
      {
        topic = known.topic
      } else {
        let topicStart = topics.count
        problem = decodeTopic(path, in: rest) ?? permissionProblem(from: topicStart, connection)
        topic = topicStart..<topics.count
        known = (pathInInput, topic)
      }
      if let problem {
        refusePublish(problem, options, connection)
      } else {
        enqueue(rest.extracting(body), topic: topic, headers, options, connection, edge)
      }
      if pendingResponses.count >= RequestLimits.pipelined { isPaused = true }
      // After an immediate response, the caller checks whether the client accepts more.
      if problem != nil || !headers.wantsCommit { break }
    }
    return offset
  }

  private func refusePublish(_ problem: Problem, _ options: ResponseOptions, _ connection: Connection) {
    edge.counters.publishErrors += 1
    respondWithProblem(connection, reserveResponse(options), problem)
  }

  @inline(__always) private func enqueue(
    _ body: RawSpan, topic: Range<Int>, _ facts: PublishHeaders, _ options: ResponseOptions, _ connection: Connection, _ edge: EdgeReactor
  ) {
    let sequence = reserveResponse(edge.requestNumbers.next(), options, topic: topic)
    var draft = RecordDraft()
    if facts.isRetained { draft.flags.insert(.retain) }
    draft.timeToLiveMilliseconds = facts.timeToLive
    let hasMessage = facts.isRetained || body.byteCount > 0 || !facts.type.isEmpty
    if facts.closesTopic { draft.close(hasMessage: hasMessage) }
    if let lease = facts.lease { draft.renew(lease, hasMessage: hasMessage) }
    draft.flags.formUnion(RecordFlags(payload: body, isJSON: facts.isJSON))
    let ticket = facts.wantsCommit ? edge.ticket(sequence, of: connection) : Ticket.none
    self.topics.withUnsafeBytes { topics in
      draft.sender = connection.access.sender(on: UnsafeRawBufferPointer(rebasing: topics[topic]))
      headBytes.withUnsafeBytes { head in
        body.withUnsafeBytes { payload in
          edge.publishing.enqueue(
            draft, topic: UnsafeRawBufferPointer(rebasing: topics[topic]), type: UnsafeRawBufferPointer(rebasing: head[facts.type]),
            contentType: UnsafeRawBufferPointer(rebasing: head[facts.contentType]),
            key: UnsafeRawBufferPointer(rebasing: head[facts.key]), owner: connection.owner, payload: payload,
            PublishEntry(ticket: ticket, length: 0, expectedHead: facts.expectedHead, wantsAnswer: facts.wantsCommit))
        }
      }
    }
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
      draft.sender = connection.access.sender(on: UnsafeRawBufferPointer(rebasing: topics[topic]))
      headBytes.withUnsafeBytes { head in
        edge.publishing.enqueue(
          draft, topic: UnsafeRawBufferPointer(rebasing: topics[topic]), type: nothing, contentType: nothing,
          key: UnsafeRawBufferPointer(rebasing: head[facts.key]), owner: connection.owner, payload: nothing,
          PublishEntry(ticket: edge.ticket(sequence, of: connection), length: 0, expectedHead: facts.expectedHead))
      }
    }
    pendingResponses[pendingResponses.count - 1].topic = topic
  }

  /// Decodes the topic in the path, and appends it to the session's `topics`.
  func decodeTopic() -> Problem? { decodeTopic(head.path.dropFirst(Self.topicsPath.utf8CodeUnitCount), in: headSpan) }

  private func decodeTopic(_ range: Range<Int>, in span: RawSpan) -> Problem? {
    let start = topics.count
    guard PercentCoding.decode(range, in: span, into: &topics) else {
      return Problem(.badRequest, "The topic in the path has invalid percent-encoding.")
    }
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
    if let text = head.first(.tidingsLease) {
      guard let lease = RequestValueParser.lease(span.text(text)) else { return Problem(.badRequest, RequestValueParser.leaseRule("Tidings-Lease")) }
      facts.lease = lease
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
