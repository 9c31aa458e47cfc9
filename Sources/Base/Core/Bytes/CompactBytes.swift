/// Immutable bytes in one machine word, where `Bytes` takes three. It saves memory for names that are stored several
/// times for each client.
public struct CompactBytes: Hashable, @unchecked Sendable {
  // This is Sendable because nothing writes to the memory after this value exists.
  /// Begins with the length, and with `flag` in the lowest bit.
  @usableFromInline let storage: ByteStorage
  @inlinable static var headerSize: Int { MemoryLayout<UInt32>.size }

  public init(_ bytes: Bytes) { self.init(bytes, flag: false) }

  init(_ bytes: Bytes, flag: Bool) {
    storage = bytes.withUnsafeBytes { .copying($0, after: Self.headerSize) }
    storage.base?.storeBytes(of: UInt32(bytes.count * 2 + (flag ? 1 : 0)), as: UInt32.self)
  }

  @inlinable var header: UInt32 {
    defer { extendLifetime(storage) }
    return storage.base.unsafelyUnwrapped.load(as: UInt32.self)
  }

  @inlinable var flag: Bool { header & 1 == 1 }
  /// The same bytes, without a copy.
  @inlinable public var bytes: Bytes { Bytes(storage: storage, lower: Self.headerSize, count: Int(header >> 1)) }

  public static func == (a: CompactBytes, b: CompactBytes) -> Bool { a.storage === b.storage || a.bytes == b.bytes }
  public func hash(into hasher: inout Hasher) { hasher.combine(bytes) }
}
