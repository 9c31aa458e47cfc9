/// A fast hash for tables that hold names from clients. Its key is random, so a client cannot compute names that
/// collide.
///
/// The result differs between processes. It may decide where a table keeps an entry, but never an order, and it is
/// never stored or sent.
public enum KeyedHash {
  /// `Hasher` has a key that the Swift runtime draws from the system's generator for each process. `Dictionary` uses
  /// it, too.
  @usableFromInline static let key: (start: UInt64, factor: UInt64, end: UInt64) = (
    secret(0), secret(1) | 1, secret(2) | 1
  )

  private static func secret(_ number: Int) -> UInt64 { UInt64(truncatingIfNeeded: number.hashValue) }

  /// Both factors of each multiplication are secret. `scope` is mixed in last, so that no choice of name can cancel it
  /// out.
  @inlinable public static func of(_ bytes: UnsafeRawBufferPointer, scope: UInt32 = 0) -> UInt64 {
    let key = KeyedHash.key
    let hash = StableHash.fold(bytes, from: key.start, by: key.factor)
    return StableHash.mix(hash ^ UInt64(truncatingIfNeeded: bytes.count) ^ (UInt64(scope) &<< 32), key.end)
  }

  @inlinable public static func of(_ bytes: RawSpan) -> UInt64 { bytes.withUnsafeBytes { of($0) } }

  @inlinable public static func of(_ number: UInt64) -> UInt64 {
    let key = KeyedHash.key
    return StableHash.mix(StableHash.mix(number ^ key.start, key.factor), key.end)
  }
}
