internal import Core
internal import EdgeKit
internal import HTTP
internal import JSON
internal import SSE
internal import Security
internal import ShardAPI

/// Publishes the body of one request as messages, while it arrives. At its end the topic is closed.
///
/// ```
///   body, piece by piece ─▶ receive ─▶ lines, events or chunks ─ flush, once per turn ─▶ messages
///                           finish ──▶ close the topic ─▶ response
///                           interrupt ▶ the event tidings.interrupted
/// ```
///
/// The producer may pause for any time. While its connection is open, the node renews the topic's lease for it. So the
/// topic also ends if this node fails.
final class BodyPublisher {
  enum Split: String {
    case lines, events, chunks
  }

  /// The maximum number of turns whose messages are not stored yet. Then no more of the body is read.
  private static let maximumWaiting = 16
  /// The limit for the bytes of records without a result. A small input can expand to this much in one step, during
  /// which other clients wait.
  private static let maximumUnansweredBytes = 512 << 10
  /// The minimum size that a record is counted with, because an empty line costs as much time as a short text.
  private static let leastWeight = 512
  /// The most that a record has besides its topic and its payload.
  private static let largestOverhead =
    RecordLayout.headerSize + RequestLimits.typeLength + RequestLimits.contentTypeLength + Owner.prefixLength
    + EdgeKey.length
    + RecordLayout.longestSender + 1

  private let split: Split
  private let topic: Bytes
  private let type: Bytes
  private let contentType: Bytes
  /// Those of the request, for each of its messages.
  private let properties: Bytes
  private let isJSON: Bool
  private let timeToLive: UInt32
  private let closesTopic: Bool
  private let lease: Lease?
  /// Whether subscribers are told if the body breaks off. It requires `manage`: otherwise any publisher could tell
  /// readers that another publisher's upload has failed.
  private let announcesInterruption: Bool
  /// The request number of the newest renewal of the lease.
  private var renewal: UInt32?
  /// Chunks are divided if they are larger than a message may be.
  private var largestChunk: Int { max(4, edge.clusterSettings.maximumMessage) }
  private unowned let edge: EdgeContext
  private let authority: any NodeAuthority
  let response: UInt32

  /// The beginning of a line, or what arrived in this turn.
  private var pending = ByteBuffer()
  /// Input that is not split yet, because earlier messages must be stored first. Splitting can expand it greatly: a
  /// single line feed becomes a record with the whole topic.
  private var unsplit = Bytes()
  private var events = SSEDecoder()
  /// The newest message. It is held back until the next one, because only the last message of a batch asks for a
  /// result.
  private var next: (type: Bytes, payload: Bytes)?
  /// The messages that wait for an answer, each with the bytes of the records that its answer covers.
  private var waiting = Queue<(number: UInt32, bytes: Int)>()
  /// The bytes of all records without an answer, and of those that follow the last one in `waiting`.
  private var unansweredBytes = 0
  private var uncoveredBytes = 0
  private(set) var messages = 0
  private(set) var problem: Problem?
  private var hasEnded = false
  /// Where the newest message is stored.
  private(set) var newest: (shard: ShardID, offset: Offset, time: WallTime)?

  init(
    _ http: HTTPService, _ split: Split, to topic: Bytes, _ headers: PublishHeaders, _ properties: MessageProperties,
    closes: Bool, isManager: Bool, _ head: RawSpan, response: UInt32
  ) {
    edge = http.edge
    authority = http.authority
    self.split = split
    self.topic = topic
    self.response = response
    type = headers.type.isEmpty ? properties.cloudEventType : Bytes(copying: head.extracting(headers.type))
    self.properties = properties.encoded
    let sent = headers.contentType
    let isLines =
      MediaType.matches("application/x-ndjson", sent, in: head)
      || MediaType.matches("application/jsonl", sent, in: head)
    // The type of the whole body is not the type of one line or event.
    contentType =
      isLines ? Bytes("application/json") : split == .events ? Bytes() : Bytes(copying: head.extracting(sent))
    isJSON = isLines || headers.isJSON
    timeToLive = headers.timeToLive
    closesTopic = closes
    announcesInterruption = isManager
    lease = headers.lease ?? (closes ? Lease.standard : nil)
  }

  /// Whether the rest of the body must wait.
  var isFull: Bool { !hasRoom || !unsplit.isEmpty }
  private var hasRoom: Bool {
    waiting.count < BodyPublisher.maximumWaiting && unansweredBytes < BodyPublisher.maximumUnansweredBytes
  }
  /// The beginning of a line or an event. Chunks do not outlast their turn.
  var unpublishedBytes: Int { split == .chunks ? 0 : pending.count + events.heldBytes }
  var isComplete: Bool { hasEnded && waiting.isEmpty }

  // MARK: Splitting

  func receive(_ piece: RawSpan, _ client: Client) {
    guard problem == nil else { return }
    var offset = 0
    switch split {
    case .chunks:
      if pending.count + piece.byteCount > largestChunk { publishChunk(client) }
      pending.append(piece)
      offset = piece.byteCount
    case .lines:
      while offset < piece.byteCount, problem == nil, hasRoom {
        let end = piece.firstIndex(of: UInt8(ascii: "\n"), from: offset) ?? piece.byteCount
        pending.append(piece.extracting(offset..<end))
        offset = min(end + 1, piece.byteCount)
        if end < piece.byteCount { publishLine(client) }
      }
    case .events:
      decoding: while problem == nil, hasRoom {
        switch events.next(piece, &offset) {
        case .needMore:
          offset = piece.byteCount
          break decoding
        case .retry: continue
        case .event:
          events.withEvent { _, type, data in publish(Bytes(copying: data), type: Bytes(copying: type), client) }
        case .tooBig: fail(Problem(.contentTooLarge, "An event is larger than --max-message."))
        }
      }
    }
    unsplit = Bytes(copying: piece.extracting(offset..<piece.byteCount))
    if split == .lines, pending.count > edge.clusterSettings.maximumMessage { fail(Self.lineTooLarge) }
  }

  private static var lineTooLarge: Problem { Problem(.contentTooLarge, "A line is larger than --max-message.") }

  /// Continues with the input that waits.
  func resume(_ client: Client) {
    guard !unsplit.isEmpty, hasRoom else { return }
    let rest = unsplit
    receive(rest.bytes, client)
    flush(client)
  }

  private func publishLine(_ client: Client) {
    if pending.count > 0, pending.bytes.byte(at: pending.count - 1) == UInt8(ascii: "\r") {
      pending.truncate(to: pending.count - 1)
    }
    guard pending.count <= edge.clusterSettings.maximumMessage else { return fail(Self.lineTooLarge) }
    publish(Bytes(copying: pending.bytes), type: type, client)
    pending.removeAll()
  }

  /// Publishes what has arrived, except an incomplete character at its end.
  private func publishChunk(_ client: Client) {
    while !pending.isEmpty, problem == nil {
      let available = min(pending.count, largestChunk)
      let isLast = hasEnded && available == pending.count
      let length =
        isLast
        ? available
        : pending.withBytes { UTF8Validator.completeLength(of: $0.extracting(0..<available)) }
      guard length > 0 else { return }
      publish(Bytes(copying: pending.bytes.extracting(0..<length)), type: type, client)
      pending.removeFirst(length)
    }
  }

  /// Publishes what has arrived in this turn. Small chunks that arrive together become one message.
  func flush(_ client: Client) {
    if split == .chunks { publishChunk(client) }
    publishNext(client, wantsAnswer: true)
  }

  // MARK: Publishing

  private func publish(_ payload: Bytes, type: Bytes, _ client: Client) {
    do throws(Problem) { try EventType.check(type.bytes) } catch {
      return fail(Problem(.badRequest, "An event has an invalid type."))
    }
    guard checkAccess(client) else { return }
    // Ask for the previous message's result if the two may end up in different batches: the shard could refuse it
    // alone.
    let both = 2 * (topic.count + properties.count + Self.largestOverhead) + payload.count + (next?.payload.count ?? 0)
    publishNext(client, wantsAnswer: !edge.hasRoom(for: both, in: edge.shard(of: topic)))
    guard problem == nil else { return }
    next = (type, payload)
    messages += 1
  }

  private func checkAccess(_ client: Client) -> Bool {
    if client.allows(.publish, topic) { return true }
    if problem == nil { announceInterruption(client) }
    fail(client.accessProblem("You may no longer publish to this topic.", topic: topic))
    return false
  }

  /// Starts or renews the lease, and sets the timer for the next renewal.
  func renewLease(_ client: Client) {
    client.setTimer(after: (lease ?? Lease.standard).renewalInterval)
    guard let lease, !hasEnded, checkAccess(client) else { return }
    // Renewals of short leases count against the limits, or idle requests could write more than their user may. The
    // first renewal was admitted with the request.
    if renewal != nil, lease.milliseconds < Lease.standard.milliseconds {
      do {
        try client.checkRateLimit()
        try client.checkWriteLimit()
      } catch { return }
    }
    var draft = RecordDraft()
    draft.renew(lease, hasMessage: false)
    let number = edge.requestNumbers.next()
    renewal = number
    enqueue(draft, type: Bytes(), Bytes(), properties: Bytes(), Bytes(), as: number, client)
  }

  private func publishNext(_ client: Client, wantsAnswer: Bool) {
    guard let message = next else { return }
    next = nil
    var draft = RecordDraft()
    let isJSON = isJSON || split == .events
    draft.flags = RecordFlags(payload: message.payload.bytes, isJSON: isJSON)
    let contentType = split == .events && draft.flags.contains(.json) ? Bytes("application/json") : contentType
    send(draft, type: message.type, contentType, message.payload, client, wantsAnswer: wantsAnswer)
  }

  private func send(
    _ draft: RecordDraft, type: Bytes, _ contentType: Bytes, _ payload: Bytes, _ client: Client, wantsAnswer: Bool
  ) {
    var draft = draft
    draft.timeToLiveMilliseconds = timeToLive
    let parts = topic.count + type.count + contentType.count + properties.count + payload.count
    let bytes = max(Self.leastWeight, RecordLayout.headerSize + parts + client.access.sender(on: topic).count)
    unansweredBytes += bytes
    uncoveredBytes += bytes
    let number = wantsAnswer ? edge.requestNumbers.next() : nil
    if let number { waiting.append((number, exchange(&uncoveredBytes, with: 0))) }
    enqueue(draft, type: type, contentType, properties: properties, payload, as: number, client)
  }

  private func enqueue(
    _ draft: RecordDraft, type: Bytes, _ contentType: Bytes, properties: Bytes, _ payload: Bytes, as number: UInt32?,
    _ client: Client
  ) {
    let topic = topic
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, properties: properties.bytes,
      payload: payload.bytes)
    message.draft = draft
    message.number = number
    do {
      if draft.flags.contains(.noMessage) {
        // A request whose messages were all accepted must be able to keep its topic open, and to close it.
        try authority.publish(marker: &message, for: client, requiring: .manage)
      } else {
        try client.publish(&message)
      }
    } catch { fail(error) }
  }

  // MARK: The end

  /// The body is complete.
  func finish(_ client: Client) {
    hasEnded = true
    if split == .lines, !pending.isEmpty { publishLine(client) }
    flush(client)
    guard closesTopic, problem == nil else { return }
    var draft = RecordDraft()
    draft.close(hasMessage: false)
    send(draft, type: Bytes(), Bytes(), Bytes(), client, wantsAnswer: true)
  }

  /// The producer has gone. Subscribers are told, and the topic stays open for the time of the lease, so that the
  /// producer can continue.
  func interrupt(_ client: Client) {
    hasEnded = true
    flush(client)
    if problem == nil { announceInterruption(client) }
  }

  private func announceInterruption(_ client: Client) {
    guard announcesInterruption else { return }
    authority.announceInterruption(of: Topic(trusting: topic), by: client, timeToLiveMilliseconds: timeToLive)
  }

  func fail(_ problem: Problem) {
    if self.problem == nil { self.problem = problem }
    next = nil
  }

  /// Handles the result of a message. Returns false if it belongs to another request.
  func receive(_ outcome: PublishResult.Outcome, _ number: UInt32, _ shard: ShardID) -> Bool {
    if number == renewal {
      // The next renewal makes up for one that has failed for another reason.
      if case .refused(let error) = outcome, case .topicClosed = error { fail(Problem(ofPublish: error)) }
      return true
    }
    guard let index = waiting.index(ofRequest: number, { $0.number }) else { return false }
    unansweredBytes -= waiting.remove(at: index).bytes
    switch outcome {
    case .accepted(let offset, let time), .duplicate(let offset, let time): newest = (shard, offset, time)
    case .refused(let error): fail(Problem(ofPublish: error))
    }
    return true
  }
}

extension HTTPSession {
  func publishBody(_ piece: RawSpan, _ client: Client) {
    guard let publisher = bodyPublisher ?? beginPublishingBody(client) else { return }
    publisher.receive(piece, client)
    if publisher.problem != nil { finishPublishingBody(client) }
  }

  func publishEndOfBody(_ client: Client) {
    guard let publisher = bodyPublisher ?? beginPublishingBody(client) else { return }
    state.publishingEnded()
    publisher.finish(client)
    finishPublishingBody(client)
  }

  /// Checks the request before its body is published. Returns nil if the request has been refused. Then no more of it
  /// is read.
  @discardableResult func beginPublishingBody(_ client: Client) -> BodyPublisher? {
    guard let split = head.first(.tidingsSplit) else { return nil }
    let span = headSpan
    var options = responseOptions(client)
    options.connection = .close
    let isPublish = route.handler == nil && head.method == .post
    let topicStart = responses.topics.count
    var topic: Bytes { responses.topics.withBytes { Bytes(copying: $0.extracting(topicStart...)) } }
    do throws(Problem) {
      try examineRequest(client, &options)
      guard isPublish else {
        throw Problem(.badRequest, "Tidings-Split can only be used with POST /v1/topics/{topic}.")
      }
      guard let kind = BodyPublisher.Split(rawValue: span.text(split)) else {
        throw Problem(.badRequest, "Tidings-Split must be 'lines', 'events' or 'chunks'.")
      }
      try decodeTopic()
      let publisher = try makePublisher(kind, to: topic, options, client)
      state.publishingStarted(by: publisher)
      publisher.renewLease(client)
      return publisher
    } catch {
      let topic = topic
      respondWithProblem(client, reserveResponse(options), isPublish ? record(error, topic: topic, client) : error)
      return nil
    }
  }

  private func makePublisher(_ kind: BodyPublisher.Split, to topic: Bytes, _ options: ResponseOptions, _ client: Client)
    throws(Problem) -> BodyPublisher
  {
    try client.requireAccess(toTopic: topic.bytes)
    try client.checkLimits(topic: topic)
    let span = headSpan
    var facts = PublishHeaders()
    try facts.parse(&head, span, http)
    if facts.version != nil || !facts.key.isEmpty {
      throw Problem(
        .badRequest,
        "Tidings-Split cannot be combined with If-Match or Idempotency-Key, because the body becomes several messages.")
    }
    if !facts.isStored || topic.withUnsafeBytes(edge.clusterSettings.isUnstored) {
      throw Problem(needsStorage: "Tidings-Split")
    }
    let properties = try MessageProperties(head.fields, span)
    let closes = head.first(.tidingsClose).map { span.text($0) != "false" } ?? true
    let isManager = client.allows(.manage, topic)
    if closes, !isManager {
      throw client.accessProblem(
        "Tidings-Split closes the topic, which needs the permission 'manage'. To leave it open, send Tidings-Close: false.",
        topic: topic)
    }
    // This response closes the connection. `reserveResponse` would stop the input now, before the body has been read.
    let response = edge.requestNumbers.next()
    responses.reserve(response, options, topic: 0..<0)
    return BodyPublisher(
      http, kind, to: topic, facts, properties, closes: closes, isManager: isManager, span,
      response: response)
  }

  /// Handles the result of a message. Returns false if it belongs to another request.
  func continueBody(after outcome: PublishResult.Outcome, _ number: UInt32, _ shard: ShardID, _ client: Client) -> Bool
  {
    guard let publisher = bodyPublisher else { return false }
    let wasFull = publisher.isFull
    guard publisher.receive(outcome, number, shard) else { return false }
    // Resume in the client's turn, because one reply from a shard can make room for megabytes in each of many bodies.
    if wasFull { client.runInTurn { self.resumeBody(client) } } else { finishPublishingBody(client) }
    return true
  }

  private func resumeBody(_ client: Client) {
    bodyPublisher?.resume(client)
    finishPublishingBody(client)
    // The decoder may have stopped just before the end of the body, which needs no further input.
    if bodyPublisher?.isFull == false { client.resumeInput(evenIfEmpty: true) }
  }

  /// Responds when everything is stored, or when the rest of the body is no longer wanted.
  func finishPublishingBody(_ client: Client) {
    guard let publisher = bodyPublisher else { return }
    if let problem = publisher.problem {
      state.close()
      return respondWithProblem(client, publisher.response, problem)
    }
    guard publisher.isComplete else { return client.resumeInput() }
    state.close()
    let body = Bytes.object { json in
      json.member("messages", publisher.messages)
      guard let newest = publisher.newest else { return }
      json.member("cursor", text: edge.renderer.text(of: [Position(newest.shard, newest.offset)]))
      json.member("time", newest.time)
    }
    sendResponse(client, publisher.response) { options, buffer in
      body.withUnsafeBytes {
        http.appendResponse(.ok, "application/json", $0, options, into: &buffer) { $0.appendNoStoreField() }
      }
    }
  }
}
