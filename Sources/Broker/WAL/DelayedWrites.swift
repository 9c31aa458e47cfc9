package import Core
package import Journal

/// Buffers the last bytes of a journal file, which are durable in the write-ahead log but not yet written to the file.
///
/// A round often has a few bytes for each of many shards. One system call per shard would cost more than the sync that
/// they share. So the writer collects the bytes here, where readers can also find them. If the process is killed, the
/// next start recovers them from the write-ahead log.
package struct DelayedWrites: Sendable {
  /// The size of the buffer. When more bytes arrive, they are written to the file.
  package static let capacity = 16 << 10
  /// Copying a larger write would save too little.
  static let largestWrite = 4 << 10

  private var file = JournalFileName.mark
  private var position = 0
  private var bytes: [UInt8] = []

  package init() {}

  /// Returns false if the write does not continue the previous ones, or does not fit. It may overwrite their end, as
  /// the entries of a journal overwrite its footer.
  mutating func add(_ write: FileWrite) -> Bool {
    guard write.bytes.count <= Self.largestWrite else { return false }
    if bytes.isEmpty {
      file = write.file
      position = write.position
    }
    let start = write.position - position
    let end = write.position - position + write.bytes.count
    guard write.file == file, start >= 0, start <= bytes.count, end >= bytes.count, end <= Self.capacity else {
      return false
    }
    bytes.reserveCapacity(Self.capacity)
    bytes.removeLast(bytes.count - start)
    write.bytes.withUnsafeBytes { bytes.append(contentsOf: $0.assumingMemoryBound(to: UInt8.self)) }
    return true
  }

  var all: FileWrite? { part(in: 0..<Int.max, of: file) }

  mutating func removeAll() { bytes = [] }

  /// Returns the delayed bytes that a read of this range would not find in the file. Call it before reading the file.
  /// Otherwise bytes that are flushed in between would be found in neither place.
  package func part(in range: Range<Int>, of name: JournalFileName) -> FileWrite? {
    let common = range.clamped(to: position..<position + bytes.count)
    guard name == file, !common.isEmpty else { return nil }
    let copy = bytes.withUnsafeBytes {
      Bytes(copying: .init(rebasing: $0[common.lowerBound - position..<common.upperBound - position]))
    }
    return FileWrite(file: file, position: common.lowerBound, bytes: copy)
  }
}

extension FileWrite {
  /// Changes the result of a read as if this write had come first. `buffer` has the bytes of the file from `start` on.
  package func apply(to buffer: inout ByteBuffer, readFrom start: Int) {
    let offset = position - start
    // A file that is too short stays so, and the reader finds that it is damaged.
    guard offset <= buffer.count else { return }
    bytes.withUnsafeBytes { buffer.replace(offset..<min(offset + $0.count, buffer.count), with: $0) }
  }
}
