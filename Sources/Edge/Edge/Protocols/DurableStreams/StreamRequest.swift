internal import Core
internal import Feeds
internal import HTTP
internal import Security

/// One request to a durable stream. It lives from the request until its response, and waits for one answer of the shards at a time.
///
/// ```
///   status, read, write ─▶ shards
///         then { … } ◀──── receive
/// ```
///
/// The closures run while the object is alive, so they do not retain it.
final class StreamRequest {
  private enum Waiting {
    case nothing
    case status((StreamStatus?) -> Void)
    case page((ReadReply.Page) -> Void)
    case written((PublishResult.Outcome) -> Void)
  }

  unowned(unsafe) let session: HTTPSession
  unowned(unsafe) let connection: Connection
  /// The number of the response.
  let response: UInt32
  let topic: Bytes
  /// The number of the request to a shard, and what follows its answer.
  private var number: UInt32 = 0
  private var waiting = Waiting.nothing

  /// What to do with an error if the response has begun already. Otherwise the error is the response.
  var reportFailure: ((Problem) -> Void)?

  var edge: EdgeReactor { session.edge }

  init(_ session: HTTPSession, _ connection: Connection, response: UInt32, topic: Bytes) {
    self.session = session
    self.connection = connection
    self.response = response
    self.topic = topic
  }

  // MARK: Asking the shards

  func shard(of topic: Bytes) -> ShardID { topic.withUnsafeBytes { Topic.shard(of: $0, among: edge.settings.shardCount) } }

  private func nextTicket() -> Ticket {
    number = edge.requestNumbers.next()
    return edge.ticket(number, of: connection)
  }

  /// Requests the status of a stream; nil means that it does not exist.
  func findStatus(of topic: Bytes, then: @escaping (StreamStatus?) -> Void) {
    waiting = .status(then)
    edge.ask(shard(of: topic), nextTicket(), .stream(Topic(trusting: topic)))
  }

  /// Reads a page. The rules can change during a long response, so the client needs its grant for each page.
  func read(_ topic: Bytes, after offset: Offset, maximumBytes: Int, then: @escaping (ReadReply.Page) -> Void) {
    waiting = .page { [unowned self] page in
      if connection.allows(.subscribe, topic) { then(page) } else { fail(connection.accessProblem("You may no longer read this stream.")) }
    }
    let request = ReadRequest(filters: [Filter(Topic(trusting: topic))], start: .after(offset), maximumBytes: maximumBytes)
    edge.ask(shard(of: topic), nextTicket(), .read(request))
  }

  /// Writes the messages of one request, all or none of them. `then` receives the result of the last one.
  func write(_ write: StreamWrite, to topic: Bytes, then: @escaping (PublishResult.Outcome) -> Void) {
    waiting = .written(then)
    let ticket = nextTicket()
    let sender = connection.access.sender(on: topic)
    write.forEachRecord { draft, properties, payload, index, isLast in
      var draft = draft
      draft.sender = sender
      let entry = PublishEntry(ticket: ticket, length: 0, wantsAnswer: isLast, continuesRequest: index > 0)
      edge.publishing.enqueue(draft, topic: topic, contentType: write.contentType, properties: properties, payload: payload, entry)
    }
  }

  /// Writes a change without a message.
  func write(_ action: StreamChange.Action, to topic: Bytes, then: @escaping (PublishResult.Outcome) -> Void) {
    write(StreamWrite(StreamChange(action)), to: topic, then: then)
  }

  /// Whose quotas the client uses for new streams and producers.
  var owner: Bytes { connection.owner.bytes }

  // MARK: Answers

  private func takeWaiting(for number: UInt32) -> Waiting {
    guard number == self.number else { return .nothing }
    defer { waiting = .nothing }
    return waiting
  }

  func receive(_ reply: StreamReply) {
    guard case .status(let then) = takeWaiting(for: reply.ticket.number) else { return }
    switch reply.result {
    case .success(let status): then(status)
    case .failure(let error): fail(Problem(error))
    }
  }

  /// Returns false if the page belongs to someone else.
  func receive(_ reply: ReadReply) -> Bool {
    guard case .page(let then) = takeWaiting(for: reply.ticket.number) else { return false }
    switch reply.result {
    case .success(let page): then(page)
    case .failure(let error): fail(Problem(error))
    }
    return true
  }

  /// Returns false if the result belongs to someone else.
  func receive(_ outcome: PublishResult.Outcome, _ number: UInt32) -> Bool {
    guard case .written(let then) = takeWaiting(for: number) else { return false }
    then(outcome)
    return true
  }

  func fail(_ problem: Problem) { if let reportFailure { reportFailure(problem) } else { respond(problem) } }

  // MARK: Responding

  /// Ends the request with a response.
  func respond(
    _ status: HTTPStatus, type: Bytes? = nil, body: Bytes = Bytes(), isCacheable: Bool = false,
    _ fields: @escaping (inout ByteBuffer) -> Void = { _ in }
  ) {
    let (session, connection, edge) = (session, connection, edge)
    session.streamRequest = nil
    session.isPaused = false
    session.sendResponse(connection, response) { options, buffer in
      HTTPResponseEncoder.start(status, date: edge.http.date(), into: &buffer)
      if let type { HTTPFieldEncoder.field("Content-Type", bytes: type.bytes, into: &buffer) }
      if !status.hasNoBody { HTTPResponseEncoder.contentLength(body.count, into: &buffer) }
      HTTPResponseEncoder.connection(options.connection, into: &buffer)
      StreamRequest.appendSecurity(options, into: &buffer)
      if !isCacheable { HTTPFieldEncoder.field("Cache-Control", "no-store", into: &buffer) }
      fields(&buffer)
      HTTPResponseEncoder.end(into: &buffer)
      if !options.isHead, !status.hasNoBody { buffer.append(body) }
    }
    if !connection.isClosed { edge.resumeReading(connection) }
  }

  func respond(_ problem: Problem, _ fields: @escaping (inout ByteBuffer) -> Void = { _ in }) {
    var body = ByteBuffer(capacity: 256)
    problem.append(into: &body)
    respond(problem.status, type: Bytes("application/problem+json"), body: body.freeze()) { buffer in
      if let seconds = problem.retryAfterSeconds { HTTPFieldEncoder.field("Retry-After", decimal: seconds, into: &buffer) }
      fields(&buffer)
    }
  }

  /// A browser must not run the content of a stream as a page, whatever its type.
  static func appendSecurity(_ options: ResponseOptions, into buffer: inout ByteBuffer) {
    options.appendCrossOrigin(
      exposing: """
        ETag, Location, Retry-After, Stream-Closed, Stream-Cursor, Stream-Expires-At, Stream-Next-Offset, Stream-SSE-Data-Encoding, Stream-TTL, \
        Stream-Up-To-Date, Producer-Epoch, Producer-Seq, Producer-Expected-Seq, Producer-Received-Seq, Tidings-Gap
        """, into: &buffer)
    HTTPFieldEncoder.field("X-Content-Type-Options", "nosniff", into: &buffer)
    HTTPFieldEncoder.field("Cross-Origin-Resource-Policy", "cross-origin", into: &buffer)
    HTTPFieldEncoder.field("Content-Security-Policy", "sandbox", into: &buffer)
  }
}

extension ByteBuffer {
  mutating func append(nextOffset position: StreamPosition) { HTTPFieldEncoder.field("Stream-Next-Offset", text: position.description, into: &self) }
  mutating func appendStreamClosed() { HTTPFieldEncoder.field("Stream-Closed", "true", into: &self) }
}
