internal import Core
internal import EdgeKit
internal import HTTP
internal import Security
internal import ShardAPI
internal import Streams

/// The headers of a request to create, extend or close a durable stream.
struct StreamHeaders {
  var contentType = Bytes()
  /// Whether the request closes the stream.
  var closes = false
  var timeToLive: UInt32?
  var expiresAt: WallTime?
  var sequence: Bytes?
  var producer: StreamProducer?
  /// The path of the stream to fork, and where.
  var forkedFrom: Bytes?
  var forkPosition: StreamPosition?
  var forkSubOffset: UInt32 = 0

  static func read(_ head: HTTPRequestHead, _ span: RawSpan) -> Result<StreamHeaders, Problem> {
    var headers = StreamHeaders()
    do throws(Problem) {
      try headers.readContent(head, span)
      try headers.readLifeSpan(head, span)
      try headers.readProducer(head, span)
      try headers.readFork(head, span)
      return .success(headers)
    } catch { return .failure(error) }
  }

  private mutating func readContent(_ head: HTTPRequestHead, _ span: RawSpan) throws(Problem) {
    if let type = head.first(.contentType), !type.isEmpty {
      guard type.count <= RequestLimits.contentTypeLength, MediaType.isWellFormed(type, in: span) else {
        throw Problem(.badRequest, "Content-Type is not a valid media type. Example: application/json.")
      }
      contentType = Bytes(copying: span.extracting(type))
    }
    // Every other value means the same as no header.
    closes = head.fields.first(named: "stream-closed", in: span).map { span.text($0).lowercased() == "true" } ?? false
    if let value = head.fields.first(named: "stream-seq", in: span) {
      guard (1...StreamLimits.nameLength).contains(value.count) else {
        throw Problem(.badRequest, "Stream-Seq must have 1 to \(StreamLimits.nameLength) bytes.")
      }
      sequence = Bytes(copying: span.extracting(value))
    }
  }

  private mutating func readLifeSpan(_ head: HTTPRequestHead, _ span: RawSpan) throws(Problem) {
    if let value = head.fields.first(named: "stream-ttl", in: span) {
      guard let seconds = StreamHeaders.number(span, value), let number = UInt32(exactly: seconds) else {
        throw Problem(
          .badRequest, "Stream-TTL must be a whole number of seconds without sign or leading zeros, such as 3600.")
      }
      timeToLive = number
    }
    if let value = head.fields.first(named: "stream-expires-at", in: span) {
      guard let time = WallTime(timestamp: span.extracting(value)) else {
        throw Problem(.badRequest, "Stream-Expires-At must be a time such as 2027-01-31T12:00:00Z.")
      }
      expiresAt = time
    }
    if timeToLive != nil, expiresAt != nil {
      throw Problem(.badRequest, "Use either Stream-TTL or Stream-Expires-At, not both.")
    }
  }

  private mutating func readProducer(_ head: HTTPRequestHead, _ span: RawSpan) throws(Problem) {
    let name = head.fields.first(named: "producer-id", in: span)
    let epoch = head.fields.first(named: "producer-epoch", in: span)
    let sequence = head.fields.first(named: "producer-seq", in: span)
    if name == nil, epoch == nil, sequence == nil { return }
    guard let name, let epoch, let sequence else {
      throw Problem(.badRequest, "Producer-Id, Producer-Epoch and Producer-Seq must be used together.")
    }
    guard (1...StreamLimits.nameLength).contains(name.count) else {
      throw Problem(.badRequest, "Producer-Id must have 1 to \(StreamLimits.nameLength) bytes.")
    }
    guard let epoch = StreamHeaders.number(span, epoch), let sequence = StreamHeaders.number(span, sequence) else {
      throw Problem(
        .badRequest, "Producer-Epoch and Producer-Seq must be whole numbers from 0 to \(StreamLimits.largestNumber).")
    }
    producer = StreamProducer(name: Bytes(copying: span.extracting(name)), epoch: epoch, sequence: sequence)
  }

  private mutating func readFork(_ head: HTTPRequestHead, _ span: RawSpan) throws(Problem) {
    let position = head.fields.first(named: "stream-fork-offset", in: span)
    let subOffset = head.fields.first(named: "stream-fork-sub-offset", in: span)
    guard let source = head.fields.first(named: "stream-forked-from", in: span) else {
      if position != nil || subOffset != nil {
        throw Problem(.badRequest, "Stream-Fork-Offset and Stream-Fork-Sub-Offset require Stream-Forked-From.")
      }
      return
    }
    var topic = ByteBuffer()
    guard let path = StreamPath.topic(in: source, span), PercentCoding.decode(path, in: span, into: &topic),
      Topic.validationError(topic.bytes) == nil
    else { throw Problem(.badRequest, "Stream-Forked-From must be the path of a stream, such as /v1/streams/chat/42.") }
    forkedFrom = topic.freeze()
    if let position {
      guard let position = StreamPosition(span.text(position)) else {
        throw Problem(.badRequest, "Stream-Fork-Offset must be an offset that this server has returned.")
      }
      forkPosition = position
    }
    if let subOffset {
      guard let number = StreamHeaders.number(span, subOffset), let value = UInt32(exactly: number) else {
        throw Problem(.badRequest, "Stream-Fork-Sub-Offset must be a whole number.")
      }
      forkSubOffset = value
    }
  }

  /// Parses a number without sign and leading zeros.
  private static func number(_ span: RawSpan, _ range: Range<Int>) -> UInt64? {
    let text = span.text(range)
    guard !text.isEmpty, text.utf8.allSatisfy(\.isDigit), text == "0" || !text.hasPrefix("0"), let value = UInt64(text),
      value <= StreamLimits.largestNumber
    else { return nil }
    return value
  }
}

/// The paths of durable streams.
enum StreamPath {
  /// The topic in a path, still percent-encoded.
  static func topic(in path: Range<Int>, _ span: RawSpan) -> Range<Int>? {
    HTTPPath.rest(of: path, in: span, after: "/v1/streams/") ?? HTTPPath.rest(of: path, in: span, after: "/v1/stream/")
  }
}
