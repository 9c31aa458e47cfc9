/// A fast hash that is the same in every process, on every machine and in every version.
///
/// It assigns topics to shards. Never change it: a different hash would move every topic to another shard. Everybody
/// can compute its collisions, so tables use `KeyedHash`.
public enum StableHash {
  @usableFromInline static let first: UInt64 = 0xa076_1d64_78bd_642f
  @usableFromInline static let second: UInt64 = 0xe703_7ed1_a0b4_28db

  @inlinable static func mix(_ a: UInt64, _ b: UInt64) -> UInt64 {
    let product = a.multipliedFullWidth(by: b)
    return product.high ^ product.low
  }

  @inlinable public static func of(_ bytes: UnsafeRawBufferPointer, seed: UInt64 = 0) -> UInt64 {
    mix(fold(bytes, from: seed ^ first, by: second) ^ UInt64(truncatingIfNeeded: bytes.count), first)
  }

  @inlinable @inline(__always) static func fold(_ bytes: UnsafeRawBufferPointer, from start: UInt64, by factor: UInt64)
    -> UInt64
  {
    var hash = start
    var rest = bytes.count
    // An empty buffer can have no address. The loops below do not read from it then.
    var at = bytes.baseAddress ?? UnsafeRawPointer(emptyBytesAddress)
    while rest >= 8 {
      hash = mix(hash ^ UInt64(littleEndian: at.loadUnaligned(as: UInt64.self)), factor)
      at += 8
      rest &-= 8
    }
    return mix(hash ^ tail(at, count: rest), factor)
  }

  /// Reads up to seven bytes as a little-endian number. The reads overlap instead of looping.
  @inlinable @inline(__always) static func tail(_ start: UnsafeRawPointer, count: Int) -> UInt64 {
    func part<T: FixedWidthInteger & BitwiseCopyable>(_ type: T.Type, at offset: Int) -> UInt64 {
      UInt64(truncatingIfNeeded: T(littleEndian: start.loadUnaligned(fromByteOffset: offset, as: type)))
        &<< UInt64(truncatingIfNeeded: offset &* 8)
    }
    if count >= 4 { return part(UInt32.self, at: 0) | part(UInt32.self, at: count &- 4) }
    return count == 0
      ? 0 : part(UInt8.self, at: 0) | part(UInt8.self, at: count &>> 1) | part(UInt8.self, at: count &- 1)
  }
}
