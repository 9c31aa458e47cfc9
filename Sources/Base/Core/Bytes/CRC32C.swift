internal import CISAL

/// Computes the checksum of journal records and other data in which a flipped bit must be detected.
public enum CRC32C {
  public static func of(_ bytes: UnsafeRawBufferPointer, continuing seed: UInt32 = 0) -> UInt32 {
    guard let start = UnsafeMutableRawPointer(mutating: bytes.baseAddress) else { return seed }
    // ISA-L leaves the inversions to its caller. It takes at most 2 GiB at once, and a snapshot can be larger.
    var checksum = ~seed
    var done = 0
    while done < bytes.count {
      let count = Int32(clamping: bytes.count - done)
      checksum = crc32_iscsi((start + done).assumingMemoryBound(to: UInt8.self), count, checksum)
      done += Int(count)
    }
    return ~checksum
  }

  public static func of(_ bytes: RawSpan, continuing seed: UInt32 = 0) -> UInt32 {
    bytes.withUnsafeBytes { of($0, continuing: seed) }
  }
}
