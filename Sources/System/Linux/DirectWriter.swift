internal import CLinux
internal import Glibc
internal import Journal

/// Writes a write-ahead log without the page cache, which saves a third of the processor time of a sync. The sync is still
/// necessary.
///
/// It writes whole blocks, as the page cache would. So each write must begin a block or continue the previous write,
/// and the rest of its last block becomes zero.
final class DirectWriter {
  static let block = 4096
  private static let capacity = 256 << 10

  /// Begins with the written part of the last block.
  private let memory = UnsafeMutableRawPointer.allocate(byteCount: capacity, alignment: block)
  private var end = 0

  /// Returns nil if the file system does not support it. The file must be durable, and have at least one block.
  init?(_ descriptor: Int32) {
    guard tidings_disk_bypass_cache(descriptor, memory, Int32(Self.block)) == 0 else { return nil }
  }

  deinit { memory.deallocate() }

  func write(
    _ bytes: UnsafeRawBufferPointer, at position: Int,
    with write: (UnsafeRawBufferPointer, Int) throws(DiskError) -> Void
  ) throws(DiskError) {
    precondition(position == end || position.isMultiple(of: Self.block), "the start of the block is unknown")
    end = position
    while end < position + bytes.count {
      let kept = end % Self.block
      let count = min(position + bytes.count - end, Self.capacity - kept)
      let length = (kept + count + Self.block - 1) / Self.block * Self.block
      (memory + kept).copyMemory(from: bytes.baseAddress.unsafelyUnwrapped + (end - position), byteCount: count)
      memset(memory + kept + count, 0, length - kept - count)
      try write(UnsafeRawBufferPointer(start: memory, count: length), end - kept)
      end += count
      memory.copyMemory(from: memory + length - Self.block, byteCount: end % Self.block)
    }
  }
}
