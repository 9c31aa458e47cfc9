import Core

/// Decodes the body of one message, for all ways in which its length can be specified.
struct HTTPBodyDecoder {
  /// The number of bytes that remain of the body, or of the current chunk.
  private var remaining: Int
  /// The number of bytes of chunk data so far, including the complete current chunk, less the extra bytes.
  private var received: Int
  private var extensionBytes: UInt32 = 0
  private var trailers = HeadScanner(hasStartLine: true)
  private var stage: Stage
  /// Whether the limits apply to the whole body, and not only to the parts that are kept here.
  private let isLimited: Bool

  enum Framing {
    case none
    case sized(Int)
    case chunked
    /// The body ends when the peer closes the connection.
    case untilClose
  }

  private enum Stage: UInt8 {
    case sized, untilClose
    /// Before the size line of a chunk; before the line break after a chunk; within a chunk.
    case chunkSize, chunkEnd, chunkData
  }

  /// The body may exceed its limit by `extraBytes`.
  init(_ framing: Framing, isLimited: Bool = true, extraBytes: Int = 0) {
    received = -extraBytes
    self.isLimited = isLimited
    switch framing {
    case .none:
      stage = .sized
      remaining = 0
    case .sized(let count):
      stage = .sized
      remaining = count
    case .chunked:
      stage = .chunkSize
      remaining = 0
    case .untilClose:
      stage = .untilClose
      remaining = 0
    }
  }

  /// Whether the body ends when the connection closes.
  var endsWithConnection: Bool { stage == .untilClose }

  mutating func next(_ input: RawSpan, limits: HTTPLimits) throws(HTTPDecodeError) -> HTTPDecodeStep {
    switch stage {
    case .sized:
      guard remaining > 0 else { return .end(consumed: 0) }
      return nextPiece(input, from: 0)
    case .untilClose:
      guard input.byteCount > 0 else { return .needMore }
      guard input.byteCount <= limits.body - received else { throw .bodyTooLarge }
      received += input.byteCount
      return .body(0..<input.byteCount, consumed: input.byteCount)
    case .chunkData: return nextPiece(input, from: 0)
    case .chunkSize: return try startChunk(input, from: 0, limits)
    case .chunkEnd:
      if input.byteCount > 0, input.byte(at: 0) != .carriageReturn { throw .unterminatedChunk }
      guard input.byteCount > 1 else { return .needMore }
      guard input.byte(at: 1) == .lineFeed else { throw .unterminatedChunk }
      return try startChunk(input, from: 2, limits)
    }
  }

  /// Returns as much of the remaining data as is available.
  private mutating func nextPiece(_ input: RawSpan, from start: Int) -> HTTPDecodeStep {
    let count = min(remaining, input.byteCount - start)
    guard count > 0 else { return .needMore }
    remaining -= count
    if stage != .sized { stage = remaining == 0 ? .chunkEnd : .chunkData }
    return .body(start..<start + count, consumed: start + count)
  }

  /// Starts the next chunk. The size line is not consumed until the first byte of the chunk, or the complete trailer
  /// section, has arrived.
  private mutating func startChunk(_ input: RawSpan, from start: Int, _ limits: HTTPLimits) throws(HTTPDecodeError)
    -> HTTPDecodeStep
  {
    guard let line = try ChunkSizeLine.read(input, from: start, limit: limits.chunkLine) else { return .needMore }
    if !isLimited {
      received = 0
      extensionBytes = 0
    }
    guard line.extensionBytes <= limits.chunkExtensions - Int(extensionBytes) else { throw .tooManyChunkExtensions }
    guard line.size > 0 else { return try readTrailers(input, from: line.end, limits) }
    guard line.size <= limits.body - received || !isLimited else { throw .bodyTooLarge }
    guard input.byteCount > line.end else { return .needMore }
    extensionBytes += UInt32(line.extensionBytes)
    received += line.size
    remaining = line.size
    stage = .chunkData
    return nextPiece(input, from: line.end)
  }

  /// Validates trailers like headers and then ignores them, because they must not change the meaning of the headers.
  private mutating func readTrailers(_ input: RawSpan, from start: Int, _ limits: HTTPLimits) throws(HTTPDecodeError)
    -> HTTPDecodeStep
  {
    switch trailers.scan(input, base: start, startLineLimit: 0, limit: limits.trailers) {
    case .needMore: return .needMore
    case .tooLong: throw .trailersTooLarge
    case .failure(let failure): throw failure
    case .complete(let end):
      var at = start
      while at < end - 2 { _ = try FieldLine.read(input, at: &at, end: end) }
      return .end(consumed: end)
    }
  }
}
