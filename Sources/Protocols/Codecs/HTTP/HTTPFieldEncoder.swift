public import Core

/// Encodes header lines. Values from outside can never end a line or add another one.
public enum HTTPFieldEncoder {
  /// Appends a header with a constant value.
  @inlinable @inline(__always) public static func field(
    _ name: StaticString, _ value: StaticString, into buffer: inout ByteBuffer
  ) {
    buffer.append(name)
    buffer.append(": ")
    buffer.append(value)
    buffer.append("\r\n")
  }

  /// Appends a header with a numeric value.
  @inlinable @inline(__always) public static func field(
    _ name: StaticString, decimal value: Int, into buffer: inout ByteBuffer
  ) {
    buffer.append(name)
    buffer.append(": ")
    buffer.append(decimal: value)
    buffer.append("\r\n")
  }

  /// Appends a header whose value comes from outside. Control characters are replaced by spaces.
  public static func field(_ name: StaticString, bytes value: RawSpan, into buffer: inout ByteBuffer) {
    buffer.append(name)
    buffer.append(": ")
    appendSanitized(value, into: &buffer)
    buffer.append("\r\n")
  }

  /// Appends a header whose value comes from outside, as text. Control characters are replaced by spaces.
  public static func field(_ name: StaticString, text value: String, into buffer: inout ByteBuffer) {
    value.withBytes { field(name, bytes: $0, into: &buffer) }
  }

  /// Appends a header whose name also comes from outside. Returns false and appends nothing if the name is not a valid
  /// token.
  @discardableResult
  public static func field(name: RawSpan, bytes value: RawSpan, into buffer: inout ByteBuffer) -> Bool {
    guard name.byteCount > 0, name.first(notIn: .token, from: 0, to: name.byteCount) == name.byteCount else {
      return false
    }
    buffer.append(name)
    buffer.append(": ")
    appendSanitized(value, into: &buffer)
    buffer.append("\r\n")
    return true
  }

  /// Appends the empty line after the headers.
  @inlinable public static func end(into buffer: inout ByteBuffer) {
    buffer.append("\r\n")
  }

  static func appendSanitized(_ value: RawSpan, into buffer: inout ByteBuffer) {
    var start = 0
    while start < value.byteCount {
      let stop = value.firstControl(from: start, to: value.byteCount)
      buffer.append(value.extracting(start..<stop))
      if stop < value.byteCount { buffer.append(UInt8.space) }
      start = stop + 1
    }
  }
}
