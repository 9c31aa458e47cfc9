public import Core
internal import SSE

/// Subscribes to topics over Server-Sent Events. It reconnects and resumes after every error that a retry can solve.
///
/// No event is lost, because the order is fixed: pass the events to the `EventSink`, flush it, store the cursor, read
/// more. If the process is killed, the next run repeats at most the events that were flushed after the last stored
/// cursor.
public final class ResumingSubscriber {
  /// The connection counts as failed after this time without input. By default, nodes send a heartbeat at least every
  /// 25 s.
  public static let maximumSilence = TimeSpan.seconds(45)
  /// The time to connect and to receive the head of the response.
  public static let connectTimeout = TimeSpan.seconds(15)
  /// No event is larger, including its JSON encoding.
  static let maximumEventSize = 160 << 20

  private let client: HTTPClient
  private let request: EventsQuery
  private let cursorFile: CursorFile?
  private let limit: Int?
  private let sink: any EventSink
  private var generator: SeededGenerator
  private var backoff = Backoff()
  private var cursor = Bytes()
  /// The part of the first cursor that events do not repeat.
  private var loaded: DatabaseSnapshot?
  private var eventCount = 0
  /// Whether the last event of the stream said that a topic is closed. The stream then ends because nothing follows,
  /// which the node confirms.
  private var hasTopicClosed = false

  /// Creates a subscriber that stops after `limit` events. `seed` makes the delays between retries random.
  public init(
    server: ServerURL, credentials: ClientCredentials? = nil, request: EventsQuery,
    cursorFile: CursorFile? = nil, limit: Int? = nil, sink: any EventSink, seed: UInt64
  ) {
    client = HTTPClient(
      server: server, credentials: credentials, timeout: ResumingSubscriber.connectTimeout,
      maximumResponse: ResumingSubscriber.maximumProblemSize)
    self.request = request
    self.cursorFile = cursorFile
    self.limit = limit
    self.sink = sink
    generator = SeededGenerator(seed: seed)
  }

  private var hasReachedLimit: Bool { limit.map { eventCount >= $0 } ?? false }

  /// Runs until the limit is reached, all topics are closed, or an error occurs that a retry cannot solve.
  public func run() throws(ClientError) {
    if let kept = try cursorFile?.read() { cursor = Bytes(kept) }
    var first = cursor.text
    if first.isEmpty, case .cursor(let given) = request.start { first = given }
    loaded = (try? Cursor(parsing: first))?.seen
    var lastReason = ""
    var hasConfirmedEnd = false
    while !hasReachedLimit {
      var retryAfter: TimeSpan?
      var reason = "the node ended the stream"
      do throws(ClientError) {
        let hasMore = try streamOnce()
        if hasReachedLimit || !hasMore { return }
        if hasTopicClosed, !hasConfirmedEnd {
          hasConfirmedEnd = true
          continue
        }
      } catch {
        guard error.isTransient else { throw error }
        if case .rejected(let problem) = error { retryAfter = problem.retryAfter }
        reason = "\(error)"
      }
      hasConfirmedEnd = false
      let wait = backoff.nextDelay(atLeast: retryAfter, using: &generator)
      if reason != lastReason { sink.showNotice("\(reason); retrying") }
      lastReason = reason
      ClientClock.wait(wait)
    }
  }

  /// Returns false if all topics are closed.
  private func streamOnce() throws(ClientError) -> Bool {
    hasTopicClosed = false
    var decoder = SSEDecoder(lastEventID: cursor, maximumEventSize: ResumingSubscriber.maximumEventSize)
    let target = request.target(resumingAt: cursor.isEmpty ? nil : cursor.text)
    return try client.streamEvents(at: target, maximumSilence: ResumingSubscriber.maximumSilence) {
      [self] bytes throws(ClientError) in
      backoff.reset()
      try processBody(bytes, &decoder)
      try sink.flush()
      try storeCursor(decoder.lastEventID)
      return !hasReachedLimit
    }
  }

  /// The most bytes that are read of a problem document.
  private static let maximumProblemSize = 1 << 20

  /// Passes on all complete events, and stops when the limit is reached.
  private func processBody(_ body: UnsafeRawBufferPointer, _ decoder: inout SSEDecoder) throws(ClientError) {
    var at = 0
    while !hasReachedLimit {
      switch decoder.next(body.bytes, &at) {
      case .needMore: return
      case .retry(let milliseconds): backoff.setBase(.milliseconds(min(milliseconds, 1 << 30)))
      case .tooBig: throw .malformedResponse("an event is larger than any message")
      case .event:
        let failure = decoder.withEvent { _, type, data in
          type.withUnsafeBytes { type in data.withUnsafeBytes { deliver(type, $0) } }
        }
        if let failure { throw failure }
      }
    }
  }

  private func deliver(_ type: UnsafeRawBufferPointer, _ data: UnsafeRawBufferPointer) -> ClientError? {
    hasTopicClosed = type.elementsEqual("tidings.closed".utf8)
    do throws(ClientError) {
      if type.elementsEqual("tidings.gap".utf8) {
        try sink.writeGap(data)
      } else if type.elementsEqual("tidings.revoked".utf8) {
        sink.showNotice(
          "you may no longer read these topics, the others continue: \(String(decoding: data, as: UTF8.self))")
      } else if type.elementsEqual("tidings.auth-expires".utf8) {
        sink.showNotice("your token or certificate expires within a minute, which ends this subscription")
      } else if hasTopicClosed {
        try sink.writeClosed(data)
      } else {
        try sink.writeEvent(data)
        eventCount += 1
      }
      return nil
    } catch {
      return error
    }
  }

  private func storeCursor(_ received: Bytes) throws(ClientError) {
    var fresh = received
    if let loaded, var whole = try? Cursor(parsing: received.text) {
      whole.seen = loaded
      fresh = Bytes(whole.description)
    }
    guard !fresh.isEmpty, fresh != cursor else { return }
    cursor = fresh
    try cursorFile?.write(fresh.text)
  }
}
