internal import Core

/// Decodes fields of the messages between nodes. `ByteBuffer` encodes them, see below.
typealias WireReader = FieldReader<WireError>

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func boolean() throws(WireError) -> Bool {
    let value = try u8()
    guard value <= 1 else { throw .notBoolean(value) }
    return value == 1
  }

  /// An offset that a shard has assigned.
  @_lifetime(self: copy self)
  mutating func offset() throws(WireError) -> Offset {
    let value = try u64()
    guard value <= RecordValidator.largestOffset else { throw .outOfBounds }
    return Offset(value)
  }

  /// An offset from a client. It is not checked, because a client can send any value.
  @_lifetime(self: copy self)
  mutating func clientOffset() throws(WireError) -> Offset { Offset(try u64()) }

  @_lifetime(self: copy self)
  mutating func time() throws(WireError) -> WallTime { WallTime(milliseconds: try i64()) }

  /// The number of elements that follow. Each needs at least `size` bytes, so a forged number cannot cause a large
  /// allocation.
  @_lifetime(self: copy self)
  mutating func count(atMost limit: Int, size: Int) throws(WireError) -> Int {
    let count = Int(try u32())
    guard count <= limit else { throw .tooMany }
    guard count <= remaining / size else { throw .truncated }
    return count
  }

  /// A value that describes its own format.
  @_lifetime(self: copy self)
  mutating func value<T: Coded>(_ type: T.Type = T.self) throws(WireError) -> T {
    let found: (value: T, length: Int)
    do throws(CodingError) {
      found = try Coder.decodeFirst(type, from: bytes.extracting(last: remaining))
    } catch { throw WireError(error) }
    _ = try skip(found.length)
    return found.value
  }

  /// All remaining bytes, as a slice of `message`, which must contain exactly the bytes of this reader.
  @_lifetime(self: copy self)
  mutating func rest(of message: Bytes) throws(WireError) -> Bytes { message.slice(try skip(remaining)) }
}

extension ByteBuffer {
  mutating func append(boolean value: Bool) { append(value ? UInt8(1) : UInt8(0)) }
  mutating func append(_ offset: Offset) { append(littleEndian: offset.value) }
  mutating func append(_ time: WallTime) { append(littleEndian: time.milliseconds) }

  mutating func append(count: Int, atMost limit: Int) throws(WireError) {
    guard count <= limit else { throw .tooMany }
    append(littleEndian: UInt32(count))
  }

  mutating func append(value: some Coded) throws(WireError) {
    do throws(CodingError) { try Coder.encode(value, into: &self) } catch { throw WireError(error) }
  }
}
