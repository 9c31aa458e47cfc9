public import Core
internal import Glibc
internal import HTTP
internal import JSON

/// Publishes each line of its input as one message, in order, or its text as it arrives.
///
/// All lines that have arrived are sent in one request. Single lines are therefore sent immediately, and many lines in
/// large batches.
public final class LinePublisher {
  /// The most bytes that one call reads.
  static let readSize = 64 << 10
  /// The longest line that is accepted.
  public static let maximumLineSize = 64 << 20
  /// How long a batch is retried, if its lines have keys.
  public static let retryTimeout = TimeSpan.seconds(60)

  /// A line that was not published, or whose result is unknown.
  public struct FailedLine: Hashable, Sendable {
    public let line: Int
    public let reason: String
  }

  public struct Summary: Hashable, Sendable {
    public var published = 0
    public var failed = 0
  }

  /// Gets the number of the first message that looks like JSON and is sent as text, unless a content type was given.
  public var onJSONSentAsText: (Int) -> Void = { _ in }

  private let client: HTTPClient
  private let input: Int32
  private let canRetry: Bool
  private let dividesLines: Bool
  private let onFailure: (FailedLine) -> Void
  private var batch: LineBatch
  private var pending = ByteBuffer()
  private var lineNumber = 0
  private var watchesForJSON: Bool
  private var summary = Summary()
  /// A topic that is closed at the end has a lease, so that it also ends if this process disappears.
  private let leasedTopic: String?
  private var renewalDue = Instant.zero
  private var generator: SeededGenerator

  /// Creates a publisher that reads from the descriptor `input` (default: standard input) and does not close it.
  ///
  /// With `keyPrefix`, each line gets an idempotency key, and batches are retried if the connection fails. The prefix
  /// must be different for each run. Without it, a failed connection ends the run.
  ///
  /// Without `dividesLines`, everything that has arrived becomes one message, also if it is only a part of a line.
  /// Such a piece is text by default, even if it happens to be valid JSON, because subscribers join the pieces.
  public init(
    client: HTTPClient, options: PublishOptions, input: Int32 = 0, keyPrefix: String? = nil, dividesLines: Bool = true,
    seed: UInt64, onFailure: @escaping (FailedLine) -> Void
  ) {
    self.client = client
    self.input = input
    canRetry = keyPrefix != nil
    self.dividesLines = dividesLines
    leasedTopic = options.closesTopic ? options.topic : nil
    watchesForJSON = options.contentType == nil && !options.linesAreEvents
    var options = options
    if !dividesLines, options.contentType == nil { options.contentType = PublishOptions.plainText }
    batch = LineBatch(options, keyPrefix: keyPrefix)
    generator = SeededGenerator(seed: seed)
    self.onFailure = onFailure
  }

  /// Publishes all lines until the end of the input. The last line does not need a line break.
  public func run() throws(ClientError) -> Summary {
    var isAtEnd = false
    while !isAtEnd {
      isAtEnd = try !readInput()
      try addLines(includingLast: isAtEnd)
      try send()
    }
    return summary
  }

  private func readInput() throws(ClientError) -> Bool {
    while true {
      if let leasedTopic { try waitForInput(renewingLeaseOf: leasedTopic) }
      let count = Glibc.read(input, pending.reserve(LinePublisher.readSize), LinePublisher.readSize)
      if count > 0 {
        pending.advance(count)
        return true
      }
      if count == 0 { return false }
      if errno == EAGAIN {
        var entry = pollfd(fd: input, events: Int16(POLLIN), revents: 0)
        poll(&entry, 1, -1)
      } else if errno != EINTR {
        throw .input(reason: systemErrorMessage(errno))
      }
    }
  }

  private func waitForInput(renewingLeaseOf topic: String) throws(ClientError) {
    var entry = pollfd(fd: input, events: Int16(POLLIN), revents: 0)
    repeat {
      guard ClientClock.now >= renewalDue else { continue }
      let renewal = Bytes.object { json in
        json.member("topic", topic)
        json.member("lease", Lease.standard.span.text)
      }
      var request = ClientRequest(.post, "/v1/publish")
      request.body = Bytes("[\(renewal.text)]")
      // If the node refuses the lease, it also refuses the lines, which are reported.
      _ = try performWithRetries(request)
      renewalDue = ClientClock.now + Lease.standard.renewalInterval
    } while poll(&entry, 1, Int32(clamping: max(0, (renewalDue - ClientClock.now).milliseconds + 1))) == 0
  }

  private func addLines(includingLast isAtEnd: Bool) throws(ClientError) {
    var start = 0
    while start < pending.count, let end = messageEnd(from: start, isAtEnd) {
      lineNumber += 1
      if watchesForJSON { checkForJSON(start..<end) }
      if try !addLine(start..<end) {
        try send()
        _ = try addLine(start..<end)
      }
      start = dividesLines ? end + 1 : end
    }
    pending.removeFirst(min(start, pending.count))
    guard pending.count <= LinePublisher.maximumLineSize else {
      throw .input(reason: "line \(lineNumber + 1) is longer than \(ByteSize.text(LinePublisher.maximumLineSize))")
    }
  }

  /// Returns where the next message ends, or nil if the rest of a line or of a character is missing.
  private func messageEnd(from start: Int, _ isAtEnd: Bool) -> Int? {
    if dividesLines {
      let end = lineEnd(from: start)
      return end < pending.count || isAtEnd ? end : nil
    }
    let end = isAtEnd ? pending.count : pending.withBytes(UTF8Validator.completeLength)
    return end > start ? end : nil
  }

  /// Returns the offset of the next line feed, or the end of the buffer.
  private func lineEnd(from start: Int) -> Int {
    pending.withUnsafeBytes { bytes in
      guard let base = bytes.baseAddress, let found = memchr(base + start, 0x0A, bytes.count - start) else {
        return bytes.count
      }
      return UnsafeRawPointer(found) - base
    }
  }

  private func checkForJSON(_ range: Range<Int>) {
    let options = batch.options
    let isSentAsText = pending.withUnsafeBytes { bytes in
      let line = UnsafeRawBufferPointer(rebasing: bytes[range])
      return PublishOptions.looksLikeJSON(line.bytes) && options.contentType(of: line.bytes) != PublishOptions.json
    }
    if isSentAsText { onJSONSentAsText(lineNumber) }
    // Only the first piece is the beginning of something. A later one can start anywhere in the text.
    watchesForJSON = !isSentAsText && dividesLines
  }

  /// Adds a line to the batch. Returns false if the batch is full and must be sent first.
  private func addLine(_ range: Range<Int>) throws(ClientError) -> Bool {
    let addition = pending.withUnsafeBytes {
      batch.add(UnsafeRawBufferPointer(rebasing: $0[range]), number: lineNumber)
    }
    if case .invalid(let reason) = addition { reportFailure(lineNumber, reason) }
    return addition != .full
  }

  private func reportFailure(_ line: Int, _ reason: String) {
    summary.failed += 1
    onFailure(FailedLine(line: line, reason: reason))
  }

  private func send() throws(ClientError) {
    let numbers = batch.lineNumbers
    guard !numbers.isEmpty else { return }
    defer { batch.removeAll() }
    do throws(ClientError) {
      let response = try BatchResponse(performWithRetries(batch.request()), expecting: numbers.count)
      for failure in response.failures where numbers.indices.contains(failure.index) {
        reportFailure(numbers[failure.index], failure.reason)
      }
      summary.published += numbers.count - response.failures.count
    } catch {
      // If the node refuses the whole batch, none of its lines were published. After any other error, the result is
      // unknown.
      let isKnown = if case .rejected = error { true } else { false }
      for number in numbers {
        reportFailure(number, isKnown ? "\(error)" : "\(error); the message may have been published")
      }
      guard isKnown, !error.isTransient else { throw error }
    }
  }

  private func performWithRetries(_ request: ClientRequest) throws(ClientError) -> ClientResponse {
    let end = ClientClock.now + LinePublisher.retryTimeout
    var backoff = Backoff()
    while true {
      var retryAfter: TimeSpan?
      do throws(ClientError) {
        let response = try client.perform(request)
        let isTransient = response.status == 408 || response.status == 429 || response.status >= 500
        guard isTransient, canRetry, ClientClock.now < end else { return response }
        retryAfter = response.retryAfter
      } catch {
        guard canRetry, error.isTransient, ClientClock.now < end else { throw error }
      }
      ClientClock.wait(backoff.nextDelay(atLeast: retryAfter, using: &generator))
    }
  }
}
