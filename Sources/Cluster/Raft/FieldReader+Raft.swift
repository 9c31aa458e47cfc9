internal import Core

typealias RaftReader = FieldReader<RaftMessageError>

extension FieldReader<RaftMessageError> {
  @_lifetime(self: copy self)
  mutating func boolean() throws(RaftMessageError) -> Bool {
    switch try u8() {
    case 0: return false
    case 1: return true
    case let other: throw .notBoolean(other)
    }
  }

  @_lifetime(self: copy self)
  mutating func term() throws(RaftMessageError) -> Term {
    let value = try u64()
    guard value <= RaftLimits.maximumNumber else { throw .outOfBounds }
    return value
  }

  @_lifetime(self: copy self)
  mutating func offset() throws(RaftMessageError) -> Offset { Offset(try term()) }

  @_lifetime(self: copy self)
  mutating func position() throws(RaftMessageError) -> LogPosition {
    LogPosition(offset: try offset(), term: try term())
  }

  /// Reads a position in a snapshot.
  @_lifetime(self: copy self)
  mutating func snapshotPosition() throws(RaftMessageError) -> Int {
    let value = try u64()
    guard value <= UInt64(RaftLimits.snapshotBytes) else { throw .outOfBounds }
    return Int(value)
  }

  /// Reads a 32-bit length and returns the range of the bytes after it.
  @_lifetime(self: copy self)
  mutating func range(atMost limit: Int) throws(RaftMessageError) -> Range<Int> {
    let count = Int(try u32())
    guard count <= limit else { throw .tooLong }
    return try skip(count)
  }
}
