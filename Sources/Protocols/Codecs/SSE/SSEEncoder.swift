public import Core

/// Encodes an event stream as defined in the WHATWG HTML standard, section 9.2.
public enum SSEEncoder {
  /// Appends one event. Check `id` and `type` with `isAcceptableID` and `isAcceptableType` first. If the type is
  /// missing or empty, clients use the type `message`.
  ///
  /// Every CR LF, CR or LF in `data` is a line break, which clients receive as one LF. Empty data is a valid event.
  /// With `isCompact`, no space follows `data:`, unless the line itself begins with one.
  public static func append(
    id: RawSpan? = nil, type: RawSpan? = nil, data: RawSpan,
    isCompact: Bool = false, into buffer: inout ByteBuffer
  ) {
    if let id { append(field: "id: ", id, into: &buffer) }
    if let type, !type.isEmpty { append(field: "event: ", type, into: &buffer) }
    append(lines: data, isCompact: isCompact, into: &buffer)
    buffer.append(LineBreaks.lineFeed)
  }

  /// Appends the time that a client waits before it reconnects. No empty line follows: it would end an event, and
  /// some clients would report an event without data.
  public static func append(retryMilliseconds: Int, into buffer: inout ByteBuffer) {
    precondition(retryMilliseconds >= 0, "the retry delay must not be negative")
    buffer.append("retry: ")
    buffer.append(decimal: retryMilliseconds)
    buffer.append(LineBreaks.lineFeed)
  }

  /// Whether `type` can be an event type: valid UTF-8 without line breaks or NUL.
  public static func isAcceptableType(_ type: RawSpan) -> Bool { isSingleLineText(type) }

  /// Whether `id` can be an event ID: valid UTF-8 without line breaks or NUL. Clients ignore an ID that contains NUL.
  public static func isAcceptableID(_ id: RawSpan) -> Bool { isSingleLineText(id) }

  public static func isOneLine(_ text: RawSpan) -> Bool { LineBreaks.first(in: text) == text.byteCount }

  private static func isSingleLineText(_ text: RawSpan) -> Bool {
    isOneLine(text) && !text.contains(0) && UTF8Validator.isValid(text)
  }

  private static func append(field name: StaticString, _ value: RawSpan, into buffer: inout ByteBuffer) {
    assert(isSingleLineText(value), "check the value with isAcceptableID or isAcceptableType first")
    buffer.append(name)
    buffer.append(value)
    buffer.append(LineBreaks.lineFeed)
  }

  private static func append(
    lines text: RawSpan, isCompact: Bool, into buffer: inout ByteBuffer
  ) {
    var start = 0
    while true {
      let end = LineBreaks.first(in: text, from: start)
      buffer.append("data:")
      // Clients remove one space.
      if !isCompact || (start < end && text.byte(at: start) == UInt8(ascii: " ")) { buffer.append(UInt8(ascii: " ")) }
      buffer.append(text.extracting(start..<end))
      buffer.append(LineBreaks.lineFeed)
      guard end < text.byteCount else { return }
      start = end + 1
      if text.byte(at: end) == LineBreaks.carriageReturn, start < text.byteCount,
        text.byte(at: start) == LineBreaks.lineFeed
      {
        start += 1
      }
    }
  }
}
