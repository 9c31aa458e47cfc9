internal import Core

/// A small file next to a write-ahead log. It records that the log exists and how far it is durable. It exists from before
/// the first round until the log is no longer needed, so a missing or truncated log is detected.
///
/// ```
/// 0, 4096   0 "TIDEGMRK"  8 u32 CRC-32C of 12 ..< 512  12 u32 version  16 u64 epoch  24 u64 number of durable rounds in the epoch
/// ```
///
/// Both copies are written together. A disk writes each sector completely or not at all, so a single flipped bit leaves
/// one copy readable.
struct WALMark: Equatable {
  static let fileSize = WALFormat.roundsBegin
  private static let version: UInt32 = 1
  private static let magic = UInt64(littleEndianText: "TIDEGMRK")

  var epoch: UInt64
  var round: UInt64

  var encoded: Bytes {
    var buffer = ByteBuffer(capacity: WALFormat.sector)
    buffer.append(littleEndian: Self.magic)
    buffer.append(littleEndian: UInt32(0))
    buffer.append(littleEndian: Self.version)
    buffer.append(littleEndian: epoch)
    buffer.append(littleEndian: round)
    buffer.append([UInt8](repeating: 0, count: WALFormat.sector - buffer.count))
    let sum = buffer.withUnsafeBytes { CRC32C.of(UnsafeRawBufferPointer(rebasing: $0[12...])) }
    buffer.store(littleEndian: sum, at: 8)
    return buffer.freeze()
  }

  /// The newer readable copy; nil if there is none.
  static func read(_ file: UnsafeRawBufferPointer) throws(WALVersionError) -> WALMark? {
    var newest: WALMark?
    for position in WALFormat.headerPositions where file.count >= position + WALFormat.sector {
      let copy = UnsafeRawBufferPointer(rebasing: file[position..<position + WALFormat.sector])
      guard copy.number(0, UInt64.self) == magic else { continue }
      guard copy.number(8, UInt32.self) == CRC32C.of(UnsafeRawBufferPointer(rebasing: copy[12...])) else { continue }
      let found = copy.number(12, UInt32.self)
      guard found == version else { throw WALVersionError(version: found) }
      let mark = WALMark(epoch: copy.number(16, UInt64.self), round: copy.number(24, UInt64.self))
      if newest.map({ ($0.epoch, $0.round) < (mark.epoch, mark.round) }) ?? true { newest = mark }
    }
    return newest
  }
}
