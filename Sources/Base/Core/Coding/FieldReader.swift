/// An error type that has a case for input that ends too early. `FieldReader` itself throws only this case.
public protocol FieldReaderError: Error {
  static var truncated: Self { get }
}

/// Reads little-endian fields from untrusted bytes.
///
/// If a field is missing, the reader throws `Failure.truncated`. It never reads outside the bytes. Modules use their
/// own error type and add their own fields in extensions.
public struct FieldReader<Failure: FieldReaderError>: ~Escapable {
  public let bytes: RawSpan
  /// The position of the next field.
  public private(set) var byteOffset = 0

  @_lifetime(copy bytes)
  public init(_ bytes: RawSpan) { self.bytes = bytes }

  public var isAtEnd: Bool { byteOffset == bytes.byteCount }

  /// The number of unread bytes. Check element counts against it before you allocate memory for them.
  public var remaining: Int { bytes.byteCount - byteOffset }

  /// Skips the next `count` bytes and returns their range.
  @_lifetime(self: copy self)
  public mutating func skip(_ count: Int) throws(Failure) -> Range<Int> {
    guard count >= 0, count <= remaining else { throw .truncated }
    defer { byteOffset += count }
    return byteOffset..<byteOffset + count
  }

  @_lifetime(self: copy self)
  private mutating func number<T: FixedWidthInteger & BitwiseCopyable>(_ type: T.Type) throws(Failure) -> T {
    let range = try skip(MemoryLayout<T>.size)
    return bytes.littleEndian(T.self, at: range.lowerBound)
  }

  @_lifetime(self: copy self)
  public mutating func u8() throws(Failure) -> UInt8 { try number(UInt8.self) }
  @_lifetime(self: copy self)
  public mutating func u16() throws(Failure) -> UInt16 { try number(UInt16.self) }
  @_lifetime(self: copy self)
  public mutating func u32() throws(Failure) -> UInt32 { try number(UInt32.self) }
  @_lifetime(self: copy self)
  public mutating func u64() throws(Failure) -> UInt64 { try number(UInt64.self) }
  @_lifetime(self: copy self)
  public mutating func i64() throws(Failure) -> Int64 { try number(Int64.self) }
  @_lifetime(self: copy self)
  public mutating func node() throws(Failure) -> NodeID { NodeID(try u64()) }
  @_lifetime(self: copy self)
  public mutating func shard() throws(Failure) -> ShardID { ShardID(try u16()) }

  /// Returns the bytes of `range` as text, or nil if they are not valid UTF-8.
  public func text(_ range: Range<Int>) -> String? {
    bytes.extracting(range).textIfUTF8
  }
}
