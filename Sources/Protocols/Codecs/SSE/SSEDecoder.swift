public import Core

/// Decodes an event stream as defined in the WHATWG HTML standard, section 9.2.6. The input can be split anywhere.
///
/// The decoder does not check that text is valid UTF-8; the reader of an event replaces invalid bytes. If the stream
/// ends within an event, discard the decoder: the standard requires that an incomplete event is dropped.
public struct SSEDecoder: ~Copyable {
  /// The default limit for the current line and the event's data together, in bytes.
  public static let defaultMaximumEventSize = 16 << 20

  private let maximumEventSize: Int
  private var line = ByteBuffer()
  private var data = ByteBuffer()
  private var type = ByteBuffer()
  private var nextID = ByteBuffer()
  private var id = ByteBuffer()
  private var isFirstLine = true
  private var endedWithCarriageReturn = false
  private var isDelivered = false
  private var isTooBig = false

  /// Creates a decoder. `lastEventID` is the last ID that the client received on its previous connection.
  public init(lastEventID: Bytes = Bytes(), maximumEventSize: Int = SSEDecoder.defaultMaximumEventSize) {
    self.maximumEventSize = maximumEventSize
    nextID.append(lastEventID)
    id.append(lastEventID)
  }

  /// The value to send as `Last-Event-ID` when the client reconnects. An ID without data updates it too.
  public var lastEventID: Bytes { Bytes(copying: id.bytes) }

  /// The memory that an incomplete event uses.
  public var heldBytes: Int { line.count + data.count + type.count + nextID.count + id.count }

  /// A copy of the event that `next` completed.
  public var event: SSEEvent {
    SSEEvent(
      lastEventID: Bytes(copying: id.bytes), type: type.isEmpty ? Bytes("message") : Bytes(copying: type.bytes),
      data: Bytes(copying: data.bytes))
  }

  /// Gives access to the completed event without a copy. The type is empty if the stream did not set one.
  public func withEvent<R>(
    _ body: (_ id: RawSpan, _ type: RawSpan, _ data: RawSpan) -> R
  ) -> R {
    body(id.bytes, type.bytes, data.bytes)
  }

  /// Decodes input from `offset` and advances `offset` past the consumed bytes. The decoder does not need them again.
  public mutating func next(_ input: RawSpan, _ offset: inout Int) -> SSEStep {
    if isDelivered { startEvent() }
    while !isTooBig, offset < input.byteCount {
      if endedWithCarriageReturn {
        endedWithCarriageReturn = false
        if input.byte(at: offset) == LineBreaks.lineFeed {
          offset += 1
          continue
        }
      }
      let end = LineBreaks.first(in: input, from: offset)
      let part = input.extracting(offset..<end)
      guard part.byteCount <= maximumEventSize - line.count - data.count else {
        isTooBig = true
        break
      }
      guard end < input.byteCount else {
        line.append(part)
        offset = end
        return .needMore
      }
      endedWithCarriageReturn = input.byte(at: end) == LineBreaks.carriageReturn
      offset = end + 1
      if let step = endLine(part) { return step }
    }
    guard isTooBig else { return .needMore }
    offset = input.byteCount
    return .tooBig
  }

  private mutating func startEvent() {
    data.removeAll()
    type.removeAll()
    isDelivered = false
  }

  /// Processes a complete line: the part that is already buffered, followed by `part`.
  private mutating func endLine(_ part: RawSpan) -> SSEStep? {
    if line.isEmpty, !isFirstLine { return processLine(part) }
    line.append(part)
    if isFirstLine, line.bytes.starts(with: SSEDecoder.byteOrderMark) {
      line.removeFirst(SSEDecoder.byteOrderMark.utf8CodeUnitCount)
    }
    isFirstLine = false
    // Swapped out, because `processLine` mutates the decoder while it reads the line.
    var whole = ByteBuffer()
    swap(&whole, &line)
    let step = processLine(whole.bytes)
    whole.removeAll()
    swap(&whole, &line)
    return step
  }

  private static var byteOrderMark: StaticString { "\u{feff}" }

  private mutating func processLine(_ line: RawSpan) -> SSEStep? {
    guard !line.isEmpty else { return dispatch() }
    let colon = line.firstIndex(of: UInt8(ascii: ":")) ?? line.byteCount
    let name = line.extracting(..<colon)
    var valueStart = min(colon + 1, line.byteCount)
    if valueStart < line.byteCount, line.byte(at: valueStart) == UInt8(ascii: " ") { valueStart += 1 }
    let value = line.extracting(valueStart...)
    if name.isEqual(to: "data") {
      data.append(value)
      data.append(LineBreaks.lineFeed)
    } else if name.isEqual(to: "id") {
      if !value.contains(0) { SSEDecoder.set(&nextID, value) }
    } else if name.isEqual(to: "event") {
      SSEDecoder.set(&type, value)
    } else if name.isEqual(to: "retry") {
      return SSEDecoder.parseRetry(value)
    }
    return nil
  }

  private mutating func dispatch() -> SSEStep? {
    id.removeAll()
    id.append(contentsOf: nextID)
    guard !data.isEmpty else {
      type.removeAll()
      return nil
    }
    data.truncate(to: data.count - 1)
    isDelivered = true
    return .event
  }

  private static func set(_ buffer: inout ByteBuffer, _ value: RawSpan) {
    buffer.removeAll()
    buffer.append(value)
  }

  /// Parses a delay, which must consist of digits only. Returns nil for anything else, and `Int.max` if the number is
  /// too large.
  private static func parseRetry(_ value: RawSpan) -> SSEStep? {
    guard !value.isEmpty, value.allSatisfy({ $0 >= UInt8(ascii: "0") && $0 <= UInt8(ascii: "9") }) else { return nil }
    var milliseconds = 0
    for index in 0..<value.byteCount {
      let (tens, overflows) = milliseconds.multipliedReportingOverflow(by: 10)
      let (sum, overflowsToo) = tens.addingReportingOverflow(Int(value.byte(at: index) - UInt8(ascii: "0")))
      guard !overflows, !overflowsToo else { return .retry(milliseconds: .max) }
      milliseconds = sum
    }
    return .retry(milliseconds: milliseconds)
  }
}
