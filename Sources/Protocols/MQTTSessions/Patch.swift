internal import Core

/// A binary diff between two versions of a session, so that a small change to a large session writes little to the log.
///
/// ```
///   u32 checksum of the new bytes, then any number of:  u32 length, new bytes,  u32 start and u32 length of old bytes
/// ```
///
/// The leader computes the patch, so edges need no copy of the last save, and a repeated save is harmless. The checksum
/// detects a patch whose base version was never applied, because that change was refused.
enum Patch {
  /// Shorter common parts are not found.
  private static let blockSize = 64

  static func make(from old: Bytes, to new: Bytes) -> Bytes {
    old.withUnsafeBytes { old in new.withUnsafeBytes { new in make(from: old, to: new) } }
  }

  private static func make(from old: UnsafeRawBufferPointer, to new: UnsafeRawBufferPointer) -> Bytes {
    var starts = ByteKeyTable<Int>()
    for start in stride(from: 0, through: old.count - blockSize, by: blockSize) {
      starts.insert(block(of: old, at: start), default: start)
    }
    var patch = ByteBuffer()
    patch.append(littleEndian: CRC32C.of(new))
    /// The new bytes before this position are in the patch.
    var done = 0
    func append(upTo end: Int, then common: Range<Int>, to patch: inout ByteBuffer) {
      patch.append(littleEndian: UInt32(end - done))
      patch.append(new.slice(done..<end))
      patch.append(littleEndian: UInt32(common.lowerBound))
      patch.append(littleEndian: UInt32(common.count))
      done = end + common.count
    }
    var position = 0
    while position + blockSize <= new.count {
      guard var start = starts[block(of: new, at: position)] else {
        position += 1
        continue
      }
      // The common part can begin within the block before.
      while start > 0, position > done, old[start - 1] == new[position - 1] {
        start -= 1
        position -= 1
      }
      var length = blockSize
      while start + length < old.count, position + length < new.count, old[start + length] == new[position + length] {
        length += 1
      }
      append(upTo: position, then: start..<start + length, to: &patch)
      position = done
    }
    if done < new.count { append(upTo: new.count, then: 0..<0, to: &patch) }
    return patch.freeze()
  }

  private static func block(of bytes: UnsafeRawBufferPointer, at start: Int) -> UnsafeRawBufferPointer {
    bytes.slice(start..<start + blockSize)
  }

  /// Returns nil if the patch was made from other bytes, is invalid, or gives more than `maximumLength`.
  static func apply(_ patch: Bytes, to old: Bytes, maximumLength: Int) -> Bytes? {
    var reader = FieldReader<Invalid>(patch.bytes)
    var new = ByteBuffer()
    do throws(Invalid) {
      let checksum = try reader.u32()
      while !reader.isAtEnd {
        let added = try reader.skip(Int(try reader.u32()))
        let start = Int(try reader.u32())
        let length = Int(try reader.u32())
        guard start + length <= old.count, new.count + added.count + length <= maximumLength else { return nil }
        new.append(patch.bytes.extracting(added))
        new.append(old.bytes.extracting(start..<start + length))
      }
      // The session keeps the result, so it should have no spare capacity.
      return new.withUnsafeBytes { CRC32C.of($0) == checksum ? Bytes(copying: $0) : nil }
    } catch {
      return nil
    }
  }

  private enum Invalid: FieldReaderError { case truncated }
}
