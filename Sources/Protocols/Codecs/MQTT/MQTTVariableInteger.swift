import Core

/// Integers of one to four bytes, with seven bits in each byte and the lowest first (section 1.5.5 of 5.0).
public enum MQTTVariableInteger {
  /// The largest value.
  public static let maximum = 268_435_455

  /// The maximum size in bytes.
  static let maximumSize = 4

  /// The encoded size of `value` in bytes.
  @inlinable public static func size(of value: Int) -> Int {
    value < 1 << 7 ? 1 : value < 1 << 14 ? 2 : value < 1 << 21 ? 3 : 4
  }
}

extension ByteBuffer {
  /// Appends `value` in its shortest form ([MQTT-1.5.5-1]).
  mutating func append(variable value: Int) {
    precondition(value >= 0 && value <= MQTTVariableInteger.maximum, "the value is out of range for a variable integer")
    var rest = value
    while rest > 0x7f {
      append(UInt8(truncatingIfNeeded: rest) | 0x80)
      rest >>= 7
    }
    append(UInt8(rest))
  }

  /// Appends a text or binary data: two bytes for the length, then the bytes.
  mutating func append(field bytes: Bytes) {
    append(field: bytes.bytes)
  }

  mutating func append(field bytes: RawSpan) {
    precondition(bytes.byteCount <= 0xffff, "a field has at most 65,535 bytes")
    append(bigEndian: UInt16(bytes.byteCount))
    append(bytes)
  }

  mutating func append(field text: StaticString) {
    append(bigEndian: UInt16(text.utf8CodeUnitCount))
    append(text)
  }
}
