// Parsers read and write memory only through spans and these functions. Each function checks its bounds in every
// build, so a mistake in a parser stops the process instead of touching other memory.

// MARK: Loads

/// Swift marks all loads from a `RawSpan` as unsafe, because some types have invalid bit patterns. Integers have none,
/// and `unsafeLoadUnaligned(fromByteOffset:)` checks the bounds.
extension RawSpan {
  @inlinable @inline(__always) public func byte(at offset: Int) -> UInt8 {
    // A negative offset becomes a large number, so one comparison checks both ends.
    precondition(UInt(bitPattern: offset) < UInt(bitPattern: byteCount), "offset outside the bytes")
    return unsafe unsafeLoad(fromUncheckedByteOffset: offset, as: UInt8.self)
  }

  /// Eight bytes, with the first in the lowest bits.
  @inlinable @inline(__always) public func word(at offset: Int) -> UInt64 { littleEndian(UInt64.self, at: offset) }

  @inlinable @inline(__always)
  public func littleEndian<T: FixedWidthInteger & BitwiseCopyable>(_ type: T.Type, at offset: Int) -> T {
    T(littleEndian: unsafe unsafeLoadUnaligned(fromByteOffset: offset, as: type))
  }

  @inlinable @inline(__always)
  public func bigEndian<T: FixedWidthInteger & BitwiseCopyable>(_ type: T.Type, at offset: Int) -> T {
    T(bigEndian: unsafe unsafeLoadUnaligned(fromByteOffset: offset, as: type))
  }

  @inlinable @inline(__always)
  public func vector<V: SIMD & BitwiseCopyable>(_ type: V.Type, at offset: Int) -> V where V.Scalar: FixedWidthInteger {
    unsafe unsafeLoadUnaligned(fromByteOffset: offset, as: type)
  }
}

extension SIMDMask<SIMD16<Int8>> {
  /// The 16 results of a comparison as two words, in which a byte is 0xff for true. Both types have 16 bytes.
  @inlinable @inline(__always) public var words: SIMD2<UInt64> { unsafe unsafeBitCast(self, to: SIMD2<UInt64>.self) }
}

// MARK: Whole spans

/// These functions pass a pointer on together with the span's own length, and do no arithmetic with either.
extension RawSpan {
  @inlinable @inline(__always) public func isEqual(to other: RawSpan) -> Bool {
    unsafe withUnsafeBytes { own in unsafe other.withUnsafeBytes { unsafe own.isEqual(to: $0) } }
  }

  @inlinable @inline(__always) public func isEqual(to other: [UInt8]) -> Bool {
    unsafe other.withUnsafeBytes { unsafe isEqual(to: $0.bytes) }
  }

  /// Invalid UTF-8 is replaced.
  public var text: String { unsafe withUnsafeBytes { unsafe String(decoding: $0, as: UTF8.self) } }

  /// Nil unless the bytes are valid UTF-8.
  public var textIfUTF8: String? { unsafe withUnsafeBytes { unsafe String(validating: $0, as: UTF8.self) } }

  public var array: [UInt8] { unsafe withUnsafeBytes { unsafe [UInt8]($0) } }
}

extension [UInt8] {
  public mutating func append(bytes: RawSpan) { unsafe bytes.withUnsafeBytes { unsafe append(contentsOf: $0) } }
}

// MARK: Stores

extension MutableRawSpan {
  /// Copies `bytes` to `offset`. `extracting` checks that they fit.
  @inlinable @inline(__always) public mutating func store(_ bytes: RawSpan, at offset: Int) {
    var target = _mutatingExtracting(offset..<offset + bytes.byteCount)
    unsafe target.withUnsafeMutableBytes { target in
      unsafe bytes.withUnsafeBytes { unsafe target.copyMemory(from: $0) }
    }
  }

  @inlinable @inline(__always) public mutating func store(_ byte: UInt8, at offset: Int) {
    storeBytes(of: byte, toByteOffset: offset, as: UInt8.self)
  }

  /// The counterpart of `RawSpan.word(at:)`.
  @inlinable @inline(__always) public mutating func store(word: UInt64, at offset: Int) {
    storeBytes(of: word.littleEndian, toByteOffset: offset, as: UInt64.self)
  }
}

/// Lends `count` bytes, from the stack if they are few. They have no defined values until `body` writes them.
@inlinable @inline(__always)
public func withTemporaryBytes<Result>(count: Int, _ body: (inout MutableRawSpan) -> Result) -> Result {
  unsafe withUnsafeTemporaryAllocation(byteCount: count, alignment: 1) { memory in
    var bytes = unsafe MutableRawSpan(_unsafeBytes: memory)
    return body(&bytes)
  }
}

// MARK: Spans of other values

extension StaticString {
  /// A literal lies in the program's constants, which are never freed.
  @inlinable @inline(__always) public var bytes: RawSpan {
    @_lifetime(borrow self) get {
      let span = unsafe RawSpan(_unsafeStart: UnsafeRawPointer(utf8Start), byteCount: utf8CodeUnitCount)
      return unsafe _overrideLifetime(span, borrowing: self)
    }
  }
}

extension String {
  /// Lends the UTF-8 of the text.
  @inlinable public func withBytes<Result>(_ body: (RawSpan) -> Result) -> Result {
    var text = self
    return text.withUTF8 { unsafe body(UnsafeRawBufferPointer($0).bytes) }
  }
}

extension UnsafeRawBufferPointer {
  /// A part of the bytes, for the tables that take their keys as pointers. `init(rebasing:)` would not check the range in
  /// a release.
  @inlinable @inline(__always) public func slice(_ range: Range<Int>) -> UnsafeRawBufferPointer {
    precondition(range.lowerBound >= 0 && range.upperBound <= count, "slice outside the bytes")
    return unsafe UnsafeRawBufferPointer(rebasing: self[range])
  }
}
