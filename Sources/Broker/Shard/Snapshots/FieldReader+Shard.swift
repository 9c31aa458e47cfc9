internal import Core

/// Explains why the bytes of a snapshot are invalid.
struct FormatError: FieldReaderError {
  static let truncated = FormatError(reason: "unexpected end of data")

  let reason: String
}

extension FieldReader<FormatError> {
  @_lifetime(self: copy self)
  mutating func time() throws(FormatError) -> WallTime { WallTime(milliseconds: try i64()) }

  /// Skips a 16-bit length and the bytes after it. Returns the range of these bytes.
  @_lifetime(self: copy self)
  mutating func field() throws(FormatError) -> Range<Int> { try skip(Int(try u16())) }

  @_lifetime(self: copy self)
  mutating func copiedField() throws(FormatError) -> Bytes { Bytes(copying: bytes.extracting(try field())) }

  @_lifetime(self: copy self)
  mutating func longField() throws(FormatError) -> Bytes { Bytes(copying: bytes.extracting(try skip(Int(try u32())))) }
}

extension ByteBuffer {
  mutating func append(field bytes: UnsafeRawBufferPointer) {
    append(littleEndian: UInt16(clamping: bytes.count))
    append(bytes)
  }

  mutating func append(field bytes: Bytes) {
    bytes.withUnsafeBytes { append(field: $0) }
  }

}
