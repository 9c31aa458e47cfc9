/// A growable byte buffer with a single owner. Encoders write into it, and sockets read into it.
///
/// Appending is amortized O(1). `freeze()` turns the buffer into shared, immutable `Bytes` without a copy.
public struct ByteBuffer: ~Copyable, @unchecked Sendable {
  // This is Sendable because the memory has exactly one owner: the value itself, which cannot be copied.
  @usableFromInline var base: UnsafeMutableRawPointer?
  @usableFromInline var used: Int
  public private(set) var capacity: Int

  @inlinable public init() {
    self.init(capacity: 0)
  }

  public init(capacity: Int) {
    base = capacity > 0 ? .allocate(byteCount: capacity, alignment: 16) : nil
    used = 0
    self.capacity = capacity
  }

  deinit { base?.deallocate() }

  @inlinable public var count: Int { used }
  @inlinable public var isEmpty: Bool { count == 0 }

  /// The bytes written so far.
  @inlinable public var bytes: RawSpan {
    @_lifetime(borrow self) get {
      let span = unsafe RawSpan(_unsafeStart: readPointer, byteCount: count)
      return unsafe _overrideLifetime(span, borrowing: self)
    }
  }

  /// Lends `bytes`. Swift 6.3 rejects `bytes` itself on a property of an object that is not used afterwards.
  @inlinable @inline(__always) public func withBytes<R, E: Error>(_ body: (RawSpan) throws(E) -> R) throws(E) -> R {
    try body(bytes)
  }

  @inlinable public func withUnsafeBytes<R, E: Error>(_ body: (UnsafeRawBufferPointer) throws(E) -> R) throws(E) -> R {
    try body(UnsafeRawBufferPointer(start: base, count: count))
  }

  @inlinable public func withUnsafeMutableBytes<R, E: Error>(
    _ body: (UnsafeMutableRawBufferPointer) throws(E) -> R
  ) throws(E) -> R {
    try body(UnsafeMutableRawBufferPointer(start: base, count: count))
  }

  /// The address of the first byte. It is valid until the buffer grows, is frozen or is destroyed.
  @inlinable public var readPointer: UnsafeRawPointer { UnsafeRawPointer(base ?? emptyBytesAddress) }

  /// Reserves space for `extra` more bytes and returns its address. Call `advance` after writing to it.
  @inlinable @inline(__always) public mutating func reserve(_ extra: Int) -> UnsafeMutableRawPointer {
    // Reserve at least one byte, so that there is an address to return even if `extra` is 0.
    if capacity &- count < max(extra, 1) { grow(by: max(extra, 1)) }
    return base.unsafelyUnwrapped + count
  }

  /// Makes sure that `extra` more bytes can be appended without another allocation.
  @inlinable @inline(__always) public mutating func makeRoom(for extra: Int) { _ = reserve(extra) }

  @inlinable public mutating func advance(_ written: Int) {
    precondition(written >= 0 && written <= capacity &- count, "advanced past the reserved space")
    used &+= written
  }

  @usableFromInline @inline(never) mutating func grow(by extra: Int) {
    let newCapacity = max(64, count + extra, capacity * 2)
    let bigger = UnsafeMutableRawPointer.allocate(byteCount: newCapacity, alignment: 16)
    if let base {
      bigger.copyMemory(from: base, byteCount: count)
      base.deallocate()
    }
    base = bigger
    capacity = newCapacity
  }

  @inlinable @inline(__always) public mutating func append(_ byte: UInt8) {
    reserve(1).storeBytes(of: byte, as: UInt8.self)
    used &+= 1
  }

  @inlinable @inline(always) public mutating func append(_ bytes: UnsafeRawBufferPointer) {
    guard let source = bytes.baseAddress, bytes.count > 0 else { return }
    reserve(bytes.count).copyMemory(from: source, byteCount: bytes.count)
    used &+= bytes.count
  }

  /// Appends bytes that the buffer already contains.
  @inlinable @inline(always) public mutating func append(copyOf range: Range<Int>) {
    precondition(range.lowerBound >= 0 && range.upperBound <= count)
    let end = reserve(range.count)
    end.copyMemory(from: readPointer + range.lowerBound, byteCount: range.count)
    used &+= range.count
  }

  @inlinable @inline(always) public mutating func append(contentsOf other: borrowing ByteBuffer) {
    append(UnsafeRawBufferPointer(start: other.base, count: other.count))
  }

  @inlinable public mutating func append(_ bytes: RawSpan) {
    bytes.withUnsafeBytes { append($0) }
  }

  /// A literal becomes a few stores of constants.
  @inlinable @inline(__always) public mutating func append(_ text: StaticString) {
    reserve(text.utf8CodeUnitCount).copyMemory(from: text.utf8Start, byteCount: text.utf8CodeUnitCount)
    used &+= text.utf8CodeUnitCount
  }

  /// Appends three literals with one check of the capacity.
  @inlinable @inline(__always) public mutating func append(_ a: StaticString, _ b: StaticString, _ c: StaticString) {
    let (second, third) = (a.utf8CodeUnitCount, a.utf8CodeUnitCount + b.utf8CodeUnitCount)
    let target = reserve(third + c.utf8CodeUnitCount)
    target.copyMemory(from: a.utf8Start, byteCount: a.utf8CodeUnitCount)
    (target + second).copyMemory(from: b.utf8Start, byteCount: b.utf8CodeUnitCount)
    (target + third).copyMemory(from: c.utf8Start, byteCount: c.utf8CodeUnitCount)
    used &+= third + c.utf8CodeUnitCount
  }

  /// Appends `length` bytes, all of which `fill` must write.
  @inlinable @inline(__always) public mutating func append(count length: Int, fill: (inout MutableRawSpan) -> Void) {
    let target = reserve(length)
    var added = unsafe MutableRawSpan(_unsafeStart: target, byteCount: length)
    fill(&added)
    used &+= length
  }

  @inlinable public mutating func append(_ bytes: [UInt8]) {
    bytes.withUnsafeBytes { append($0) }
  }

  // This overload is disfavoured, so that a string literal selects the one for `StaticString`.
  @_disfavoredOverload
  @inlinable public mutating func append(_ bytes: Bytes) {
    bytes.withUnsafeBytes { append($0) }
  }

  public mutating func append(text: String) {
    var text = text
    text.withUTF8 { append(UnsafeRawBufferPointer($0)) }
  }

  /// Appends `value` in decimal.
  public mutating func append(decimal value: Int) {
    if value < 0 { append(UInt8(ascii: "-")) }
    append(decimal: UInt64(value.magnitude))
  }

  public mutating func append(decimal value: UInt64) {
    if value < 10 { return append(UInt8(ascii: "0") + UInt8(value)) }
    if value < 100 { return append(littleEndian: UInt16(truncatingIfNeeded: 0x3030 | value / 10 | (value % 10) << 8)) }
    let isLong = value >= 100_000_000
    if isLong { append(decimal: value / 100_000_000) }
    let digits = ByteBuffer.eightDigits(isLong ? value % 100_000_000 : value)
    let zeroes = isLong ? 0 : digits.trailingZeroBitCount &>> 3
    reserve(8).storeBytes(of: ((digits | 0x3030_3030_3030_3030) &>> (zeroes &* 8)).littleEndian, as: UInt64.self)
    used &+= 8 &- zeroes
  }

  /// One digit in each byte, the first in the lowest. Each step divides all parts of the word at once, by a
  /// multiplication and a shift.
  @inline(__always) private static func eightDigits(_ value: UInt64) -> UInt64 {
    let halves = value / 10_000 | (value % 10_000) << 32
    let hundreds = (halves &* 10_486) >> 20 & 0x7f_0000_007f
    let pairs = hundreds | (halves &- hundreds &* 100) << 16
    let tens = (pairs &* 103) >> 10 & 0x000f_000f_000f_000f
    return tens | (pairs &- tens &* 10) << 8
  }

  @inlinable public mutating func append<T: FixedWidthInteger & BitwiseCopyable>(littleEndian value: T) {
    reserve(MemoryLayout<T>.size).storeBytes(of: value.littleEndian, as: T.self)
    advance(MemoryLayout<T>.size)
  }

  @inlinable public mutating func append<T: FixedWidthInteger & BitwiseCopyable>(bigEndian value: T) {
    reserve(MemoryLayout<T>.size).storeBytes(of: value.bigEndian, as: T.self)
    advance(MemoryLayout<T>.size)
  }

  /// Overwrites bytes that are already in the buffer.
  @inlinable public mutating func store<T: FixedWidthInteger & BitwiseCopyable>(littleEndian value: T, at offset: Int) {
    precondition(offset >= 0 && offset + MemoryLayout<T>.size <= count, "store outside the buffer")
    (base.unsafelyUnwrapped + offset).storeBytes(of: value.littleEndian, as: T.self)
  }

  /// Replaces a part of the buffer. The bytes after it move only if the length differs.
  public mutating func replace(_ range: Range<Int>, with bytes: UnsafeRawBufferPointer) {
    replace(range, count: bytes.count) { $0.store(bytes.bytes, at: 0) }
  }

  /// Replaces a part of the buffer by `length` bytes, all of which `fill` must write.
  @inlinable @inline(__always)
  public mutating func replace(_ range: Range<Int>, count length: Int, fill: (inout MutableRawSpan) -> Void) {
    precondition(range.lowerBound >= 0 && range.upperBound <= count && length >= 0, "replace outside the buffer")
    let growth = length - range.count
    let start = reserve(growth) - count + range.lowerBound
    if growth != 0 { (start + length).copyMemory(from: start + range.count, byteCount: count - range.upperBound) }
    used += growth
    var part = unsafe MutableRawSpan(_unsafeStart: start, byteCount: length)
    fill(&part)
  }

  public mutating func removeAll(keepingCapacity: Bool = true) {
    used = 0
    if !keepingCapacity {
      base?.deallocate()
      base = nil
      capacity = 0
    }
  }

  /// Drops everything after the first `newCount` bytes.
  public mutating func truncate(to newCount: Int) {
    precondition(newCount >= 0 && newCount <= count, "cannot truncate to more than the buffer holds")
    used = newCount
  }

  /// Removes the first `amount` bytes and moves the rest to the front. O(remaining bytes).
  public mutating func removeFirst(_ amount: Int) {
    precondition(amount >= 0 && amount <= count, "cannot remove more than the buffer holds")
    guard amount > 0 else { return }
    used -= amount
    if count > 0, let base { base.copyMemory(from: base + amount, byteCount: count) }
  }

  /// The unused capacity in bytes that `freeze` always accepts without a copy.
  static let frozenSlack = 512

  /// Turns the buffer into an immutable, shareable value without a copy.
  ///
  /// A buffer that is mostly empty is copied to fit instead. Otherwise small cached messages would keep large blocks of
  /// memory alive.
  public consuming func freeze() -> Bytes {
    if capacity - count > max(Self.frozenSlack, count) {
      var fitted = ByteBuffer(capacity: count)
      fitted.append(bytes)
      swap(&self, &fitted)
    }
    let storage = ByteStorage.adopting(base, size: count)
    let length = count
    discard self
    return Bytes(storage: storage, lower: 0, count: length)
  }
}
