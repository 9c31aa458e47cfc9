internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Security
internal import ShardAPI
internal import Streams

/// One request to a durable stream. It lives from the request until its response, and waits for one answer of the
/// shards at a time.
///
/// ```
///   status, read, write ─▶ shards
///         then { … } ◀──── receive
/// ```
///
/// The question that waits for its answer keeps the object alive, so the closures do not retain it.
final class StreamRequest {
  let http: Request
  let service: StreamService
  let topic: Bytes
  /// Counts the questions. Only the answer to the last one counts.
  private var number = 0

  /// What to do with an error if the response has begun already. Otherwise the error is the response.
  var reportFailure: ((Problem) -> Void)?

  var edge: EdgeContext { http.edge }
  var client: Client { http.client }

  init(_ http: Request, _ service: StreamService, topic: Bytes) {
    self.http = http
    self.service = service
    self.topic = topic
  }

  // MARK: Asking the shards

  private func waiting<Value>(_ then: @escaping (Value) -> Void) -> (Result<Value, Problem>) -> Void {
    number += 1
    return { [self, asked = number] result in
      guard asked == number else { return }
      switch result {
      case .success(let value): withExtendedLifetime(self) { then(value) }
      case .failure(let problem): fail(problem)
      }
    }
  }

  /// Requests the status of a stream; nil means that it does not exist. The client must be allowed to read it.
  func findStatus(of topic: Bytes, then: @escaping (StreamStatus?) -> Void) {
    let lookup = FeatureRequest(StreamLookup(Topic(trusting: topic)), .forClient)
    client.ask(edge.shard(of: topic), .feature(lookup), then: waiting { (answer: StreamAnswer) in then(answer.status) })
  }

  /// The same without that permission: a writer is told where its stream ends, and a deleted stream keeps its name while
  /// the fork of any user exists. Never show the client the status of another stream than this one.
  func findStatusAsNode(of topic: Bytes, then: @escaping (StreamStatus?) -> Void) {
    let answer = waiting(then)
    service.authority.ask(edge.shard(of: topic), StreamLookup(Topic(trusting: topic)), for: client) {
      answer(
        (FeatureAnswer<StreamAnswer>($0)?.result ?? .failure(.unknownOutcome)).map(\.status).mapError { Problem($0) })
    }
  }

  func eraseExpired(then: @escaping () -> Void) {
    let question = FeatureRequest(ErasureRequest.expired(Filter(Topic(trusting: topic))), .forClient)
    client.ask(edge.shard(of: topic), .feature(question), then: waiting { (_: ErasureAnswer) in then() })
  }

  func read(_ topic: Bytes, after offset: Offset, maximumBytes: Int, then: @escaping (ReadReply.Page) -> Void) {
    let request = PageQuery.messages([Filter(Topic(trusting: topic))], after: offset, maximumBytes: maximumBytes)
    client.read(request, at: { $0.shard(of: topic) }, then: waiting(then))
  }

  /// Writes the messages of one request, all or none of them. `then` receives the result of the last one.
  func write(_ write: StreamWrite, to topic: Bytes, then: @escaping (PublishResult.Outcome) -> Void) {
    publish(then: then) { number throws(Problem) in
      func send() throws(Problem) {
        try write.forEachRecord(of: topic, number: number) { record throws(Problem) in try client.publish(&record) }
      }
      // Without messages there is one record. If it only closes the stream, it can use the reserve of the limit.
      if write.messages.isEmpty { try send() } else { try client.admitRequest(topic: topic, send) }
    }
  }

  /// Writes a change without a message. It removes a stream, or follows from a request that was admitted, so no limit
  /// refuses it.
  func write(_ action: StreamChange.Action, to topic: Bytes, then: @escaping (PublishResult.Outcome) -> Void) {
    let permission: Permissions.Action = if case .renew = action { .subscribe } else { .manage }
    publish(then: then) { number throws(Problem) in
      try StreamWrite(StreamChange(action)).forEachRecord(of: topic, number: number) { record throws(Problem) in
        try service.authority.publish(marker: &record, for: client, requiring: permission)
      }
    }
  }

  private func publish(
    then: @escaping (PublishResult.Outcome) -> Void, _ send: (_ number: UInt32) throws(Problem) -> Void
  ) {
    let number = edge.requestNumbers.next()
    let answer = waiting(then)
    do { try send(number) } catch { return fail(error) }
    http.awaitPublishes(from: number, count: 1) { _, _, outcome in
      answer(.success(outcome))
      return false
    }
  }

  /// Whose quotas the client uses for new streams and producers.
  var owner: Bytes { client.owner.bytes }

  func fail(_ problem: Problem) { if let reportFailure { reportFailure(problem) } else { respond(problem) } }

  // MARK: Responding

  /// Ends the request with a response.
  func respond(
    _ status: HTTPStatus, type: Bytes? = nil, body: Bytes = Bytes(), caching: Caching = .never,
    _ fields: (inout ByteBuffer) -> Void = { _ in }
  ) {
    let options = http.options
    http.respond(raw: { buffer in
      HTTPResponseEncoder.start(status, date: http.http.date(), into: &buffer)
      if let type { HTTPFieldEncoder.field("Content-Type", bytes: type.bytes, into: &buffer) }
      if !status.hasNoBody { HTTPResponseEncoder.contentLength(body.count, into: &buffer) }
      HTTPResponseEncoder.connection(options.connection, into: &buffer)
      StreamRequest.appendSecurity(options, into: &buffer)
      caching.append(into: &buffer)
      fields(&buffer)
      HTTPResponseEncoder.end(into: &buffer)
      if !options.isHead, !status.hasNoBody { buffer.append(body) }
    })
  }

  func respond(_ problem: Problem, _ fields: (inout ByteBuffer) -> Void = { _ in }) {
    respond(problem.status, type: Bytes("application/problem+json"), body: .object { $0.members(of: problem) }) {
      buffer in
      if let seconds = problem.retryAfterSeconds {
        HTTPFieldEncoder.field("Retry-After", decimal: seconds, into: &buffer)
      }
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
  mutating func append(nextOffset position: StreamPosition) {
    HTTPFieldEncoder.field("Stream-Next-Offset", text: position.description, into: &self)
  }
  mutating func appendStreamClosed() { HTTPFieldEncoder.field("Stream-Closed", "true", into: &self) }
}
