internal import Core

/// A part of the text of a durable stream, such as `2.17;`: part 17 since the name was used for the third time. Both
/// numbers begin with 0.
struct StreamPart: Equatable {
  var life: Int
  var number: Int

  var text: String { "\(life).\(number);" }

  static func parts(of text: String) throws(CheckError) -> [StreamPart] {
    var parts: [StreamPart] = []
    for part in text.split(separator: ";") {
      let numbers = part.split(separator: ".").compactMap { Int($0) }
      guard numbers.count == 2 else {
        throw CheckError("a reader received the unknown text '\(part)' from a durable stream")
      }
      parts.append(StreamPart(life: numbers[0], number: numbers[1]))
    }
    return parts
  }
}

/// What is known about a durable stream, from its creation until it is deleted or expires.
struct StreamLife {
  /// While a request is repeated, it may have been carried out or not.
  enum Progress: Comparable { case no, requested, acknowledged }

  /// In seconds.
  let timeToLive: Int?
  var creation = Progress.requested
  var closing = Progress.no
  var deletion = Progress.no
  /// The number of parts that were sent, and that were acknowledged.
  var sent = 0
  var acknowledged = 0
  /// The number of acknowledged requests with a producer number.
  var producerRequests = 0
  /// When the last acknowledged write was first sent. The time to live begins later.
  var writtenAt = Instant.zero
  /// When the last response came. If no request was lost, the time to live begins earlier.
  var usedAt = Instant.zero
  /// A reader has found out that it expired.
  var isFoundExpired = false
  /// A lost request may still be carried out later.
  var hasLostCreation = false
  var hasLostWrite = false
  var hasLostRead = false

  /// Nothing expires more than 10 s early.
  func mayHaveExpired(at now: Instant) -> Bool { timeToLive.map { now >= writtenAt + .seconds($0 - 10) } ?? false }

  /// Whether it must have expired. The time of a shard can be a tenth too slow.
  func hasExpired(at now: Instant, tolerance: TimeSpan) -> Bool {
    guard let timeToLive, creation == .acknowledged, !hasLostWrite, !hasLostRead else { return false }
    return now > usedAt + .milliseconds(timeToLive * 10_000 / 9) + tolerance
  }
}

/// The position of a reader: what it continues with, and how many parts it has read.
struct StreamReaderPosition {
  var offset: String
  var life: Int
  var count: Int
}

/// What was known when a reader sent its request. The response must not show an earlier state.
struct StreamRead {
  /// Nil if it reads from the beginning.
  let position: StreamReaderPosition?
  let life: Int
  let known: StreamLife
  /// Whether the stream was deleted or had expired.
  let isGone: Bool
}

struct StreamResponse {
  var status: Int
  var text: String
  var next: String
  var isUpToDate: Bool
  var isClosed: Bool
}

/// A name for durable streams, with everything that was sent to it. Responses to readers are checked against it.
struct CheckedStream {
  let topic: String
  /// Each use of the name, from a creation to the deletion or the expiry.
  private(set) var lives: [StreamLife] = []

  init(topic: String) { self.topic = topic }

  /// Whether a topic belongs to these clients. Other topics have no levels.
  static func isTopic(_ name: UnsafeRawBufferPointer) -> Bool { name.count >= 2 && name[1] == UInt8(ascii: "/") }

  /// The current use of the name.
  var life: StreamLife {
    get { lives[lives.count - 1] }
    set { lives[lives.count - 1] = newValue }
  }

  mutating func begin(timeToLive: Int?) { lives.append(StreamLife(timeToLive: timeToLive)) }

  func isGone(at now: Instant, tolerance: TimeSpan) -> Bool {
    life.deletion == .acknowledged || life.hasExpired(at: now, tolerance: tolerance)
  }

  func read(from position: StreamReaderPosition?, at now: Instant, tolerance: TimeSpan) -> StreamRead {
    StreamRead(position: position, life: lives.count - 1, known: life, isGone: isGone(at: now, tolerance: tolerance))
  }

  /// Checks a response. Returns where the reader continues; nil if it must start again.
  func check(_ response: StreamResponse, to read: StreamRead, at now: Instant) throws(CheckError)
    -> StreamReaderPosition?
  {
    switch response.status {
    case 200, 204: return try checkText(response, read, at: now)
    case 404:
      guard read.isGone || read.known.creation != .acknowledged || hasChanged(since: read, at: now) else {
        throw CheckError("stream \(topic) does not exist, although it was created, and neither deleted nor expired")
      }
      return nil
    case 400:
      // The offset of a deleted stream can be after the end of the next one.
      guard let position = read.position, position.life < lives.count - 1 else {
        throw CheckError("stream \(topic) refused the offset that it had returned: \(response.text)")
      }
      return nil
    case 500...599: return read.position
    default:
      throw CheckError(
        "a reader of stream \(topic) received the unexpected status \(response.status): \(response.text)")
    }
  }

  /// Checks the answer that no text is being written.
  func checkNothingIsWritten(_ read: StreamRead, at now: Instant) throws(CheckError) {
    let mayBeOver =
      read.isGone || read.known.creation != .acknowledged || read.known.closing != .no || life.closing != .no
    guard mayBeOver || hasChanged(since: read, at: now) else {
      throw CheckError("stream \(topic) is being written, but a reader was told the opposite")
    }
  }

  /// Whether the stream may have ended, or another one may have begun, since the request was sent.
  private func hasChanged(since read: StreamRead, at now: Instant) -> Bool {
    lives.count > read.life + 1 || life.deletion != .no || read.known.mayHaveExpired(at: now)
  }

  private func checkText(_ response: StreamResponse, _ read: StreamRead, at now: Instant) throws(CheckError)
    -> StreamReaderPosition?
  {
    let parts = try StreamPart.parts(of: response.text)
    let current = parts.first?.life ?? read.life
    guard lives.indices.contains(current),
      current > read.life || (current == read.life && !read.isGone) || (parts.isEmpty && lives.count > read.life + 1)
    else {
      throw CheckError(
        "stream \(topic) returned '\(response.text)', although it was deleted or had expired before the request")
    }
    let start = read.position.map { $0.life == current ? $0.count : 0 } ?? 0
    for (index, part) in parts.enumerated() where part != StreamPart(life: current, number: start + index) {
      throw CheckError(
        "stream \(topic) returned part \(part.text) instead of \(StreamPart(life: current, number: start + index).text)"
      )
    }
    let count = start + parts.count
    guard count <= lives[current].sent else {
      throw CheckError("stream \(topic) returned \(count) parts, but only \(lives[current].sent) were sent")
    }
    let isUnchanged = current == read.life && !hasChanged(since: read, at: now)
    if response.isClosed, isUnchanged || !parts.isEmpty {
      guard lives[current].closing != .no, count == lives[current].sent else {
        throw CheckError(
          "stream \(topic) ended after \(count) of \(lives[current].sent) parts (closed: \(lives[current].closing))")
      }
    }
    guard isUnchanged else {
      return parts.isEmpty ? nil : StreamReaderPosition(offset: response.next, life: current, count: count)
    }
    if response.isUpToDate {
      guard count >= read.known.acknowledged else {
        throw CheckError(
          "stream \(topic) reported its end after \(count) parts, although \(read.known.acknowledged) were acknowledged before"
        )
      }
      guard response.isClosed || read.known.closing != .acknowledged else {
        throw CheckError("stream \(topic) reported its end, but not that it is closed, which was acknowledged before")
      }
    }
    return StreamReaderPosition(offset: response.next, life: current, count: count)
  }
}
