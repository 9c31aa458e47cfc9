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
    _ body: (_ id: UnsafeRawBufferPointer, _ type: UnsafeRawBufferPointer, _ data: UnsafeRawBufferPointer) -> R
  ) -> R {
    id.withUnsafeBytes { id in type.withUnsafeBytes { type in data.withUnsafeBytes { body(id, type, $0) } } }
  }

  /// Decodes input from `offset` and advances `offset` past the consumed bytes. The decoder does not need them again.
  public mutating func next(_ input: UnsafeRawBufferPointer, _ offset: inout Int) -> SSEStep {
    if isDelivered { startEvent() }
    while !isTooBig, offset < input.count {
      if endedWithCarriageReturn {
        endedWithCarriageReturn = false
        if input[offset] == LineBreaks.lineFeed {
          offset += 1
          continue
        }
      }
      let end = LineBreaks.first(in: input, from: offset)
      let part = UnsafeRawBufferPointer(rebasing: input[offset..<end])
      guard part.count <= maximumEventSize - line.count - data.count else {
        isTooBig = true
        break
      }
      guard end < input.count else {
        line.append(part)
        offset = end
        return .needMore
      }
      endedWithCarriageReturn = input[end] == LineBreaks.carriageReturn
      offset = end + 1
      if let step = endLine(part) { return step }
    }
    guard isTooBig else { return .needMore }
    offset = input.count
    return .tooBig
  }

  private mutating func startEvent() {
    data.removeAll()
    type.removeAll()
    isDelivered = false
  }

  /// Processes a complete line: the part that is already buffered, followed by `part`.
  private mutating func endLine(_ part: UnsafeRawBufferPointer) -> SSEStep? {
    if line.isEmpty, !isFirstLine { return processLine(part) }
    line.append(part)
    if isFirstLine, line.withUnsafeBytes({ $0.starts(with: SSEDecoder.byteOrderMark) }) {
      line.removeFirst(SSEDecoder.byteOrderMark.count)
    }
    isFirstLine = false
    // Swapped out, because `processLine` mutates the decoder while it reads the line.
    var whole = ByteBuffer()
    swap(&whole, &line)
    let step = whole.withUnsafeBytes { processLine($0) }
    whole.removeAll()
    swap(&whole, &line)
    return step
  }

  private static var byteOrderMark: [UInt8] { [0xef, 0xbb, 0xbf] }

  private mutating func processLine(_ line: UnsafeRawBufferPointer) -> SSEStep? {
    guard !line.isEmpty else { return dispatch() }
    let colon = line.firstIndex(of: UInt8(ascii: ":")) ?? line.count
    let name = UnsafeRawBufferPointer(rebasing: line[..<colon])
    var valueStart = min(colon + 1, line.count)
    if valueStart < line.count, line[valueStart] == UInt8(ascii: " ") { valueStart += 1 }
    let value = UnsafeRawBufferPointer(rebasing: line[valueStart...])
    if SSEDecoder.matches(name, "data") {
      data.append(value)
      data.append(LineBreaks.lineFeed)
    } else if SSEDecoder.matches(name, "id") {
      if !value.contains(0) { SSEDecoder.set(&nextID, value) }
    } else if SSEDecoder.matches(name, "event") {
      SSEDecoder.set(&type, value)
    } else if SSEDecoder.matches(name, "retry") {
      return SSEDecoder.parseRetry(value)
    }
    return nil
  }

  private mutating func dispatch() -> SSEStep? {
    nextID.withUnsafeBytes { SSEDecoder.set(&id, $0) }
    guard !data.isEmpty else {
      type.removeAll()
      return nil
    }
    data.truncate(to: data.count - 1)
    isDelivered = true
    return .event
  }

  private static func set(_ buffer: inout ByteBuffer, _ value: UnsafeRawBufferPointer) {
    buffer.removeAll()
    buffer.append(value)
  }

  private static func matches(_ name: UnsafeRawBufferPointer, _ word: StaticString) -> Bool {
    name.count == word.utf8CodeUnitCount && name.indices.allSatisfy { name[$0] == word.utf8Start[$0] }
  }

  /// Parses a delay, which must consist of digits only. Returns nil for anything else, and `Int.max` if the number is
  /// too large.
  private static func parseRetry(_ value: UnsafeRawBufferPointer) -> SSEStep? {
    guard !value.isEmpty, value.allSatisfy({ $0 >= UInt8(ascii: "0") && $0 <= UInt8(ascii: "9") }) else { return nil }
    var milliseconds = 0
    for digit in value {
      let (tens, overflows) = milliseconds.multipliedReportingOverflow(by: 10)
      let (sum, overflowsToo) = tens.addingReportingOverflow(Int(digit - UInt8(ascii: "0")))
      guard !overflows, !overflowsToo else { return .retry(milliseconds: .max) }
      milliseconds = sum
    }
    return .retry(milliseconds: milliseconds)
  }
}
