/// A span is not a `Collection`, so it lacks the searches of the standard library.
extension RawSpan {
  @inlinable @inline(__always) public var first: UInt8? { isEmpty ? nil : byte(at: 0) }

  /// The offset of the first byte at or after `start` that is `wanted`. It compares eight bytes at a time.
  @inlinable public func firstIndex(of wanted: UInt8, from start: Int = 0) -> Int? {
    let ones: UInt64 = 0x0101_0101_0101_0101
    var at = start
    while at <= byteCount &- 8 {
      let differences = word(at: at) ^ (ones &* UInt64(wanted))
      // A borrow can mark a byte wrongly only above a correctly marked one, and only the lowest mark is used.
      let marks = (differences &- ones) & ~differences & 0x8080_8080_8080_8080
      if marks != 0 { return at &+ marks.trailingZeroBitCount &>> 3 }
      at &+= 8
    }
    while at < byteCount {
      if byte(at: at) == wanted { return at }
      at &+= 1
    }
    return nil
  }

  @inlinable @inline(__always) public func firstIndex(where isWanted: (UInt8) -> Bool) -> Int? {
    var at = 0
    while at < byteCount {
      if isWanted(byte(at: at)) { return at }
      at &+= 1
    }
    return nil
  }

  @inlinable @inline(__always) public func contains(_ wanted: UInt8) -> Bool { firstIndex(of: wanted) != nil }

  @inlinable @inline(__always) public func allSatisfy(_ isAllowed: (UInt8) -> Bool) -> Bool {
    firstIndex { !isAllowed($0) } == nil
  }

  @inlinable @inline(__always) public func isEqual(to text: StaticString) -> Bool { isEqual(to: text.bytes) }

  @inlinable @inline(__always) public func starts(with prefix: RawSpan) -> Bool {
    extracting(first: prefix.byteCount).isEqual(to: prefix)
  }

  @inlinable @inline(__always) public func starts(with prefix: StaticString) -> Bool { starts(with: prefix.bytes) }

  /// Returns the bytes of `range` as text. Invalid UTF-8 is replaced.
  public func text(_ range: Range<Int>) -> String { extracting(range).text }
}

extension Bytes {
  /// Whether these bytes occur in `text`. Empty bytes occur in every text.
  public func occurs(in text: RawSpan) -> Bool {
    guard let first = bytes.first else { return true }
    var start = 0
    while let found = text.firstIndex(of: first, from: start) {
      if text.extracting(found...).starts(with: bytes) { return true }
      start = found + 1
    }
    return false
  }
}
