internal import Core
internal import Journal

/// The readable content of a write-ahead log, and whether durable data is missing.
///
/// A round is durable if all its sectors were written. If a sector was never written, the round was incomplete and was
/// not confirmed, unless a later round follows it. Any other unreadable sector is damage.
struct WALContents {
  /// Complete writes in their order, including those next to damage.
  private(set) var writes: [LoggedWrite] = []
  private(set) var rounds = 0
  /// The number of the last round found in this epoch.
  private(set) var lastRound: UInt64 = 0
  private(set) var epoch: UInt64 = 0
  private(set) var damage: WALDamage?
  /// The shards that may have lost data.
  private(set) var affectedShards = ShardSet()

  /// Reads a log. `mark` is the content of the file next to it.
  init(of log: UnsafeRawBufferPointer, mark: WALMark?) throws(WALVersionError) {
    guard let head = try WALFormat.readHeader(of: log) else {
      recordDamage(.noHeader, of: .all)
      return
    }
    epoch = head.epoch
    if head.length != log.count { recordDamage(.wrongLength(log.count, expected: head.length), of: .all) }
    // The files have all writes of an earlier epoch. Repeating them would overwrite newer ones.
    if epoch >= (mark?.epoch ?? 0) { readRounds(log) }
    if let mark, (mark.epoch, mark.round) > (epoch, lastRound) { recordDamage(.endsEarly, of: .all) }
  }

  private mutating func recordDamage(_ damage: WALDamage, of shards: ShardSet) {
    if self.damage == nil { self.damage = damage }
    affectedShards.formUnion(shards)
  }

  // MARK: Rounds

  private mutating func readRounds(_ log: UnsafeRawBufferPointer) {
    let sector = WALFormat.sector
    var position = WALFormat.roundsBegin
    var number: UInt64 = 1
    while position + WALFormat.minimumSectors * sector <= log.count {
      switch round(number, at: position, of: log) {
      case .whole(let count):
        read(position, count, altered: [], of: log)
        lastRound = number
        rounds += 1
        position += count * sector
      case .damaged(let count, let altered, let shards):
        if let count {
          recordDamage(.badSector(at: altered[0]), of: read(position, count, altered: altered, of: log) ?? shards)
          lastRound = number
          position += count * sector
        } else {
          recordDamage(.badSector(at: position), of: .all)
          guard let next = nextRound(after: position, above: number, in: log) else { return }
          (position, number) = next
          continue
        }
      case .incomplete:
        // The next round only starts when this one is durable.
        guard let next = nextRound(after: position, above: number, in: log) else { return }
        recordDamage(.missingRound(at: position), of: .all)
        (position, number) = next
        continue
      }
      number += 1
    }
  }

  private enum Round {
    case whole(sectors: Int)
    /// `sectors` is nil if no sector of the round is readable.
    case damaged(sectors: Int?, altered: [Int], ShardSet)
    case incomplete
  }

  private func round(_ number: UInt64, at position: Int, of log: UnsafeRawBufferPointer) -> Round {
    let sector = WALFormat.sector
    var seal: SectorHeader?
    for index in 0..<WALFormat.minimumSectors {
      switch SectorHeader.state(at: position + index * sector, of: log, epoch: epoch) {
      case .unwritten: return .incomplete
      case .written(let found) where found.round == number && found.index == index: seal = found
      case .written, .damaged: break
      }
    }
    guard let seal, position + seal.count * sector <= log.count else {
      return .damaged(sectors: nil, altered: [position], .all)
    }
    var altered: [Int] = []
    for index in 0..<seal.count {
      let sectorPosition = position + index * sector
      switch SectorHeader.state(at: sectorPosition, of: log, epoch: epoch) {
      case .unwritten: return .incomplete
      case .written(let found) where found.round == number && found.index == index && found.count == seal.count: break
      case .written, .damaged: altered.append(sectorPosition)
      }
    }
    return altered.isEmpty ? .whole(sectors: seal.count) : .damaged(sectors: seal.count, altered: altered, seal.shards)
  }

  /// Finds the start of a later round of this epoch.
  private func nextRound(after position: Int, above number: UInt64, in log: UnsafeRawBufferPointer) -> (Int, UInt64)? {
    let sector = WALFormat.sector
    for sectorPosition in stride(from: position + sector, through: log.count - sector, by: sector) {
      // Compute the checksum only if the other fields match.
      guard log.number(sectorPosition + 8, UInt64.self) >> WALFormat.roundBits == epoch,
        log.number(sectorPosition + 4, UInt16.self) == 0
      else {
        continue
      }
      if case .written(let seal) = SectorHeader.state(at: sectorPosition, of: log, epoch: epoch), seal.round > number {
        return (sectorPosition, seal.round)
      }
    }
    return nil
  }

  /// Adds the readable writes of a round. Returns the shards whose writes are not readable, or nil if they are unknown.
  @discardableResult
  private mutating func read(_ position: Int, _ count: Int, altered: [Int], of log: UnsafeRawBufferPointer) -> ShardSet?
  {
    let body = WALFormat.sectorBody
    var stream = ByteBuffer(capacity: count * body)
    for index in 0..<count {
      let start = position + index * WALFormat.sector + WALFormat.sectorHeaderSize
      stream.append(UnsafeRawBufferPointer(rebasing: log[start..<start + body]))
    }
    let bytes = stream.freeze()
    let holes = altered.map { ($0 - position) / WALFormat.sector }
    func isWhole(_ range: Range<Int>) -> Bool {
      range.isEmpty || !holes.contains { $0 >= range.lowerBound / body && $0 <= (range.upperBound - 1) / body }
    }
    var lost = ShardSet()
    var start = 0
    while start + WALFormat.writeHeaderSize <= bytes.count {
      let end = start + WALFormat.writeHeaderSize
      guard isWhole(start..<end) else { return nil }
      let isLast = bytes.withUnsafeBytes { $0[start + 2] == 0 }
      if isLast { return lost }
      let header = bytes.withUnsafeBytes { LoggedWrite.Header(UnsafeRawBufferPointer(rebasing: $0[start..<end])) }
      guard let header, header.length <= bytes.count - end else { return nil }
      let range = end..<end + header.length
      if isWhole(range) {
        writes.append(
          LoggedWrite(
            shard: header.shard,
            write: FileWrite(file: header.file, position: header.position, bytes: bytes.slice(range))))
      } else {
        lost.insert(header.shard)
      }
      start = range.upperBound
    }
    return lost
  }
}

/// The kinds of damage to a write-ahead log.
package enum WALDamage: Error, Hashable, Sendable {
  /// The log is missing, although its mark exists.
  case missing
  /// Both copies of the header are unreadable.
  case noHeader
  case wrongLength(Int, expected: Int)
  /// The sector at this position is damaged.
  case badSector(at: Int)
  /// A durable round is missing, although later ones exist.
  case missingRound(at: Int)
  /// The mark records more durable rounds than the log has.
  case endsEarly
}

extension WALDamage: CustomStringConvertible {
  package var description: String {
    switch self {
    case .missing: "the file is missing"
    case .noHeader: "its header is not readable"
    case .wrongLength(let length, let expected): "its size is \(length) bytes instead of \(expected)"
    case .badSector(let position): "the 512 bytes at offset \(position) are damaged"
    case .missingRound(let position): "data is missing at offset \(position), although later data exists"
    case .endsEarly: "data is missing at its end"
    }
  }
}
