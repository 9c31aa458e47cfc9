package import Core
package import Journal

/// A write to a journal's file.
package struct FileWrite: Hashable, Sendable {
  package var file: JournalFileName
  package var position: Int
  package var bytes: Bytes

  package init(file: JournalFileName, position: Int, bytes: Bytes) {
    self.file = file
    self.position = position
    self.bytes = bytes
  }
}

/// A write as it is stored in a round: a header with its destination, and its bytes.
struct LoggedWrite: Equatable {
  var shard: ShardID
  var write: FileWrite

  static func == (a: LoggedWrite, b: LoggedWrite) -> Bool { a.shard == b.shard && a.write == b.write }

  static func append(_ write: FileWrite, of shard: ShardID, to round: inout RoundBuffer) {
    let (kind, offset) = code(of: write.file)
    withUnsafeTemporaryAllocation(byteCount: WALFormat.writeHeaderSize, alignment: 8) { header in
      header.storeBytes(of: shard.value.littleEndian, as: UInt16.self)
      header.storeBytes(of: UInt16(kind).littleEndian, toByteOffset: 2, as: UInt16.self)
      header.storeBytes(of: UInt32(write.bytes.count).littleEndian, toByteOffset: 4, as: UInt32.self)
      header.storeBytes(of: offset.littleEndian, toByteOffset: 8, as: UInt64.self)
      header.storeBytes(of: UInt64(write.position).littleEndian, toByteOffset: 16, as: UInt64.self)
      round.append(UnsafeRawBufferPointer(header))
    }
    write.bytes.withUnsafeBytes { round.append($0) }
  }

  /// The destination and length of a write. The initializer returns nil if the values are invalid.
  struct Header {
    var shard: ShardID
    var file: JournalFileName
    var position: Int
    var length: Int

    init?(_ bytes: UnsafeRawBufferPointer) {
      guard let file = LoggedWrite.file(kind: bytes[2], offset: bytes.number(8, UInt64.self)),
        let position = Int(exactly: bytes.number(16, UInt64.self))
      else { return nil }
      shard = ShardID(bytes.number(0, UInt16.self))
      self.file = file
      self.position = position
      length = Int(bytes.number(4, UInt32.self))
    }
  }

  private static func code(of file: JournalFileName) -> (kind: UInt8, offset: UInt64) {
    switch file {
    case .segment(let offset, version: 0): (1, offset.value)
    case .index(let offset, version: 0): (2, offset.value)
    case .segment, .index: preconditionFailure("a later version of a segment is replaced as a whole, not written to")
    case .topics: preconditionFailure("an index by topic is replaced as a whole, not written to")
    case .snapshot(let offset): (3, offset.value)
    case .mark: (4, 0)
    case .hardState: (5, 0)
    case .doubt: (6, 0)
    case .divergence: (7, 0)
    }
  }

  private static func file(kind: UInt8, offset: UInt64) -> JournalFileName? {
    switch kind {
    case 1: .segment(Offset(offset))
    case 2: .index(Offset(offset))
    case 3: .snapshot(Offset(offset))
    case 4: .mark
    case 5: .hardState
    case 6: .doubt
    case 7: .divergence
    default: nil
    }
  }
}
