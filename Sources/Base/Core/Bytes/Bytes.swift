/// Immutable bytes that any thread can share. A slice shares the memory of its parent.
public struct Bytes: @unchecked Sendable {
  // This is Sendable because nothing writes to the memory after this value exists.
  @usableFromInline let storage: ByteStorage?
  @usableFromInline let lower: Int
  public let count: Int

  @usableFromInline init(storage: ByteStorage?, lower: Int, count: Int) {
    self.storage = storage
    self.lower = lower
    self.count = count
  }

  public init() {
    self.init(storage: nil, lower: 0, count: 0)
  }

  public init(copying bytes: UnsafeRawBufferPointer) {
    self.init(storage: bytes.isEmpty ? nil : .copying(bytes), lower: 0, count: bytes.count)
  }

  public init(copying bytes: RawSpan) {
    self = bytes.withUnsafeBytes { Bytes(copying: $0) }
  }

  public init(_ bytes: [UInt8]) {
    self = bytes.withUnsafeBytes { Bytes(copying: $0) }
  }

  public init(_ text: String) {
    var text = text
    self = text.withUTF8 { Bytes(copying: UnsafeRawBufferPointer($0)) }
  }

  @inlinable public var isEmpty: Bool { count == 0 }

  /// The address of the first byte. It is valid while this value, or another one that shares its memory, exists.
  @inlinable public var readPointer: UnsafeRawPointer {
    guard let base = storage?.base else { return UnsafeRawPointer(emptyBytesAddress) }
    return UnsafeRawPointer(base + lower)
  }

  @inlinable public var bytes: RawSpan {
    @_lifetime(borrow self) get {
      let span = unsafe RawSpan(_unsafeStart: readPointer, byteCount: count)
      return unsafe _overrideLifetime(span, borrowing: self)
    }
  }

  /// Lends `bytes`. Swift 6.3 rejects `bytes` itself on an element of an array, and on some properties of objects.
  @inlinable @inline(__always) public func withBytes<R, E: Error>(_ body: (RawSpan) throws(E) -> R) throws(E) -> R {
    try body(bytes)
  }

  @inlinable public func withUnsafeBytes<R, E: Error>(_ body: (UnsafeRawBufferPointer) throws(E) -> R) throws(E) -> R {
    defer { extendLifetime(storage) }
    return try body(UnsafeRawBufferPointer(start: readPointer, count: count))
  }

  @inlinable public subscript(index: Int) -> UInt8 {
    precondition(index >= 0 && index < count, "index outside the bytes")
    defer { extendLifetime(storage) }
    return readPointer.load(fromByteOffset: index, as: UInt8.self)
  }

  /// Returns a part of the bytes. It shares the memory and copies nothing.
  public func slice(_ range: Range<Int>) -> Bytes {
    precondition(range.lowerBound >= 0 && range.upperBound <= count, "slice outside the bytes")
    return Bytes(storage: storage, lower: lower + range.lowerBound, count: range.count)
  }

  /// A slice that is kept may waste as much memory as it uses, and this much more.
  private static let acceptedWaste = 128

  var isCompact: Bool { (storage?.size ?? 0) <= 2 * count + Self.acceptedWaste }

  /// The same bytes in a form that is suitable for long-term storage. A small slice is copied, because it would keep
  /// the whole buffer of its parent alive.
  public var compacted: Bytes { isCompact ? self : Bytes(copying: bytes) }

  public init(joining pieces: some Collection<Bytes>) {
    var joined = ByteBuffer(capacity: pieces.reduce(0) { $0 + $1.count })
    for piece in pieces { joined.append(piece) }
    self = joined.freeze()
  }

  public var array: [UInt8] { withUnsafeBytes { [UInt8]($0) } }

  /// The bytes as text. Invalid UTF-8 is replaced.
  public var text: String { withUnsafeBytes { String(decoding: $0, as: UTF8.self) } }
}

extension Bytes {
  /// Returns whether these bytes sort before `other`. For UTF-8 text this is the order of the code points.
  public func precedes(_ other: Bytes) -> Bool {
    withUnsafeBytes { left in other.withUnsafeBytes { right in left.lexicographicallyPrecedes(right) } }
  }
}

extension [Bytes] {
  /// The same bytes in a form that is suitable for long-term storage. If any piece is a small slice of a large buffer,
  /// all pieces are copied into one.
  public var compacted: [Bytes] { allSatisfy(\.isCompact) ? self : [Bytes(joining: self)] }
}

extension Bytes: Equatable, Hashable {
  public static func == (a: Bytes, b: Bytes) -> Bool {
    a.count == b.count && a.withUnsafeBytes { left in b.withUnsafeBytes { right in left.isEqual(to: right) } }
  }

  public func hash(into hasher: inout Hasher) {
    withUnsafeBytes { hasher.combine(bytes: $0) }
  }
}

/// The reference-counted memory behind `Bytes`. The header holds the address of the bytes: either a block that was
/// taken over from a `ByteBuffer`, or the tail allocation of this object.
@usableFromInline final class ByteStorage: ManagedBuffer<UnsafeMutableRawPointer?, UInt8> {
  @inlinable var base: UnsafeMutableRawPointer? { header }
  private var ownMemory: UnsafeMutableRawPointer { withUnsafeMutablePointerToElements { UnsafeMutableRawPointer($0) } }

  /// About the number of bytes that this object keeps in memory.
  var size: Int { base == ownMemory ? capacity : ownMemory.load(as: Int.self) }

  /// The object's own memory only stores the size of the block.
  static func adopting(_ base: UnsafeMutableRawPointer?, size: Int) -> ByteStorage {
    let storage = unsafeDowncast(create(minimumCapacity: MemoryLayout<Int>.size) { _ in base }, to: self)
    storage.ownMemory.storeBytes(of: size, as: Int.self)
    return storage
  }

  /// Needs only one allocation. The caller fills the first `offset` bytes.
  static func copying(_ bytes: UnsafeRawBufferPointer, after offset: Int = 0) -> ByteStorage {
    let storage = unsafeDowncast(create(minimumCapacity: offset + bytes.count) { _ in nil }, to: self)
    UnsafeMutableRawBufferPointer(start: storage.ownMemory + offset, count: bytes.count).copyMemory(from: bytes)
    storage.header = storage.ownMemory
    return storage
  }

  deinit { if base != ownMemory { base?.deallocate() } }
}

/// A valid address for zero bytes.
@usableFromInline nonisolated(unsafe) let emptyBytesAddress = UnsafeMutableRawPointer.allocate(
  byteCount: 16, alignment: 16)

extension UnsafeRawBufferPointer {
  /// Compares several bytes at a time, unlike `elementsEqual`.
  @inlinable @inline(__always) public func isEqual(to other: UnsafeRawBufferPointer) -> Bool {
    guard count == other.count else { return false }
    guard let left = baseAddress, let right = other.baseAddress else { return true }
    return left.isEqual(to: right, count: count)
  }
}

extension UnsafeRawPointer {
  /// Compares the `count` bytes at both addresses.
  @inlinable @inline(__always) public func isEqual(to other: UnsafeRawPointer, count: Int) -> Bool {
    if count < 8 { return StableHash.tail(self, count: count) == StableHash.tail(other, count: count) }
    func isSame(at index: Int) -> Bool {
      loadUnaligned(fromByteOffset: index, as: UInt64.self)
        == other.loadUnaligned(fromByteOffset: index, as: UInt64.self)
    }
    var index = count &- 8
    while index > 0, isSame(at: index) { index &-= 8 }
    return index <= 0 && isSame(at: 0)
  }
}
