internal import Core
internal import Journal

/// Reads group logs of release 0.1.0, which an upgrade after a crash can find.
///
/// ```
/// header  as in version 2, with the checksum over 12 ..< 24
/// round   0 "TIDEGRND"  8 u32 CRC-32C of 12 ..< length  12 u32 length
///        16 u64 epoch  24 u64 sequence, from 1 in each epoch  32 u64 position in the log  40 u64 number of writes
///        48 writes as in version 2; the next round starts at a sector
/// ```
///
/// A damaged last round is treated as incomplete, because this format cannot distinguish the two.
enum GroupLogVersion1 {
  static let version: UInt32 = 1
  private static let headerSize = 48
  private static let magic = UInt64(littleEndianText: "TIDEGRND")

  static func read(_ log: UnsafeRawBufferPointer, epoch: UInt64) -> (writes: [LoggedWrite], rounds: Int, damagedAt: Int?) {
    var writes: [LoggedWrite] = []
    var (rounds, bad, damagedAt): (Int, Int?, Int?) = (0, nil, nil)
    var position = GroupLogFormat.roundsBegin
    // After the last valid round, check every sector. A valid round there means that something before it is damaged.
    while position < log.count {
      guard let round = round(at: position, of: log, epoch: epoch), let found = self.writes(of: round) else {
        bad = bad ?? position
        position += GroupLogFormat.sector
        continue
      }
      damagedAt = damagedAt ?? bad
      writes += found
      rounds += 1
      position += (round.count + GroupLogFormat.sector - 1) / GroupLogFormat.sector * GroupLogFormat.sector
    }
    return (writes, rounds, damagedAt)
  }

  private static func round(at position: Int, of log: UnsafeRawBufferPointer, epoch: UInt64) -> UnsafeRawBufferPointer? {
    guard log.count - position >= headerSize else { return nil }
    let rest = UnsafeRawBufferPointer(rebasing: log[position...])
    guard rest.number(0, UInt64.self) == magic, rest.number(16, UInt64.self) == epoch else { return nil }
    let length = Int(rest.number(12, UInt32.self))
    guard length >= headerSize, length <= rest.count, rest.number(32, UInt64.self) == UInt64(position) else { return nil }
    let round = UnsafeRawBufferPointer(rebasing: rest[..<length])
    return rest.number(8, UInt32.self) == CRC32C.of(UnsafeRawBufferPointer(rebasing: round[12...])) ? round : nil
  }

  private static func writes(of round: UnsafeRawBufferPointer) -> [LoggedWrite]? {
    var writes: [LoggedWrite] = []
    var start = headerSize
    while start < round.count {
      let body = start + GroupLogFormat.writeHeaderSize
      guard body <= round.count, let header = LoggedWrite.Header(UnsafeRawBufferPointer(rebasing: round[start..<body])) else { return nil }
      guard header.length <= round.count - body else { return nil }
      let bytes = Bytes(copying: UnsafeRawBufferPointer(rebasing: round[body..<body + header.length]))
      writes.append(LoggedWrite(shard: header.shard, write: FileWrite(file: header.file, position: header.position, bytes: bytes)))
      start = body + header.length
    }
    return UInt64(writes.count) == round.number(40, UInt64.self) ? writes : nil
  }
}
