package import Core
internal import Journal

/// The file format of a write-ahead log, version 2.
///
/// ```
///     0  header    both copies are written at every reset; one readable copy is enough
///  4096  header    0 "TIDEGLOG"  8 u32 CRC-32C of 12 ..< 512  12 u32 version  16 u64 epoch  24 u64 length of the log
///  8192  rounds    one after another, in sectors; data of an older epoch may follow
///
/// sector  0 u32 CRC-32C of 4 ..< 512, started with the sector's number in the log
///         4 u16 its number in the round   6 u16 number of sectors in the round, at least two
///         8 u64 epoch << 24 | number of the round in the epoch, from 1
///        16 u64 the shards in the round: bit n for shards whose number is n modulo 64
///        24 488 bytes of the round's writes; zeroes after the last
/// write   0 u16 shard  2 u8 kind of file, 0 after the last  3 u8 zero  4 u32 length  8 u64 file's offset  16 u64 position  24 bytes
/// ```
enum WALFormat {
  static let sector = 512
  static let headerPositions = [0, 4096]
  static let roundsBegin = 8192
  static let sectorHeaderSize = 24
  /// The bytes of a sector after its header.
  static let sectorBody = sector - sectorHeaderSize
  static let writeHeaderSize = 24
  /// At least two, so that if one is damaged, the other still has the length of the round and its shards.
  static let minimumSectors = 2
  static let version: UInt32 = 2
  static let roundBits: UInt64 = 24
  private static let magic = UInt64(littleEndianText: "TIDEGLOG")

  /// The number of sectors that a round with these writes needs.
  static func sectors(writes: Int, bytes: Int) -> Int {
    max(minimumSectors, (writes * writeHeaderSize + bytes + sectorBody - 1) / sectorBody)
  }

  // MARK: Header

  static func header(epoch: UInt64, length: Int) -> Bytes {
    var buffer = ByteBuffer(capacity: sector)
    buffer.append(littleEndian: magic)
    buffer.append(littleEndian: UInt32(0))
    buffer.append(littleEndian: version)
    buffer.append(littleEndian: epoch)
    buffer.append(littleEndian: UInt64(length))
    buffer.append([UInt8](repeating: 0, count: sector - buffer.count))
    let sum = buffer.withUnsafeBytes { CRC32C.of(UnsafeRawBufferPointer(rebasing: $0[12...])) }
    buffer.store(littleEndian: sum, at: 8)
    return buffer.freeze()
  }

  /// Both copies of the header, up to the start of the rounds.
  static func initialContents(epoch: UInt64, length: Int) -> Bytes { duplicated(header(epoch: epoch, length: length)) }

  /// Places a sector at both header positions, with zeroes between and after.
  static func duplicated(_ sector: Bytes) -> Bytes {
    var buffer = ByteBuffer(capacity: roundsBegin)
    for position in headerPositions {
      buffer.append([UInt8](repeating: 0, count: position - buffer.count))
      buffer.append(sector)
    }
    buffer.append([UInt8](repeating: 0, count: roundsBegin - buffer.count))
    return buffer.freeze()
  }

  struct Header: Equatable {
    var epoch: UInt64
    var length: Int
  }

  /// The newer copy of the header; nil if both are unreadable. After an interrupted reset the copies may differ. The
  /// newer one then means that the rounds of the older epoch are durable in the files.
  static func readHeader(of log: UnsafeRawBufferPointer) throws(WALVersionError) -> Header? {
    var newest: Header?
    for position in headerPositions where log.count >= position + sector {
      let bytes = UnsafeRawBufferPointer(rebasing: log[position..<position + sector])
      guard let found = try decodeHeader(in: bytes) else { continue }
      if newest.map({ $0.epoch < found.epoch }) ?? true { newest = found }
    }
    return newest
  }

  private static func decodeHeader(in bytes: UnsafeRawBufferPointer) throws(WALVersionError) -> Header? {
    guard bytes.number(0, UInt64.self) == magic else { return nil }
    let found = bytes.number(12, UInt32.self)
    let sum = bytes.number(8, UInt32.self)
    // The checksum covers the whole sector in every version. So another version can be distinguished from damage.
    guard sum == CRC32C.of(UnsafeRawBufferPointer(rebasing: bytes[12...])) else { return nil }
    guard found == version else { throw WALVersionError(version: found) }
    guard let length = Int(exactly: bytes.number(24, UInt64.self)) else { return nil }
    return Header(epoch: bytes.number(16, UInt64.self), length: length)
  }
}

/// The file has a newer format than this release supports. This is not damage, and nothing may be changed.
package struct WALVersionError: Error, Hashable {
  package var version: UInt32
}

/// A set of shards, stored by their numbers modulo 64. It can contain more shards than were inserted, but never fewer.
package struct ShardSet: Hashable, Sendable {
  package var bits: UInt64 = 0

  package static let all = ShardSet(bits: .max)

  package init(bits: UInt64 = 0) { self.bits = bits }

  package var isEmpty: Bool { bits == 0 }
  package func contains(_ shard: ShardID) -> Bool { bits & Self.bit(shard) != 0 }
  package mutating func insert(_ shard: ShardID) { bits |= Self.bit(shard) }
  package mutating func formUnion(_ other: ShardSet) { bits |= other.bits }

  private static func bit(_ shard: ShardID) -> UInt64 { 1 << UInt64(shard.value % 64) }
}

extension UnsafeRawBufferPointer {
  func number<T: FixedWidthInteger & BitwiseCopyable>(_ offset: Int, _ type: T.Type) -> T {
    T(littleEndian: loadUnaligned(fromByteOffset: offset, as: type))
  }
}

extension UInt64 {
  /// Eight ASCII characters in the order in which they are stored in a file.
  init(littleEndianText text: StaticString) {
    precondition(text.utf8CodeUnitCount == 8)
    self = (0..<8).reduce(0) { $0 | UInt64(text.utf8Start[$1]) << UInt64(8 * $1) }
  }
}
