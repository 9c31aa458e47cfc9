internal import Core

/// The header of each sector in a round. It distinguishes a sector that was never written from a damaged one.
///
/// After a power cut, each sector has either its old or its new content. So a sector with a valid header was written.
/// One with the header of an older epoch, or with zeroes only, was not. Anything else is damage.
struct SectorHeader: Equatable {
  /// The sector's number in the round, and the number of sectors of the round.
  var index: Int
  var count: Int
  var epoch: UInt64
  /// The round's number in its epoch.
  var round: UInt64
  var shards: ShardSet

  enum State: Equatable {
    case unwritten
    case written(SectorHeader)
    case damaged
  }

  /// Writes the header to the sector with this number in the log. The sector's body must be complete.
  @inline(__always) func write(to sector: UnsafeMutableRawPointer, number: Int) {
    sector.storeBytes(of: UInt16(index).littleEndian, toByteOffset: 4, as: UInt16.self)
    sector.storeBytes(of: UInt16(count).littleEndian, toByteOffset: 6, as: UInt16.self)
    sector.storeBytes(of: (epoch << WALFormat.roundBits | round).littleEndian, toByteOffset: 8, as: UInt64.self)
    sector.storeBytes(of: shards.bits.littleEndian, toByteOffset: 16, as: UInt64.self)
    let sealed = UnsafeRawBufferPointer(start: sector + 4, count: WALFormat.sector - 4)
    sector.storeBytes(
      of: CRC32C.of(sealed, continuing: UInt32(truncatingIfNeeded: number)).littleEndian, as: UInt32.self)
  }

  /// The state of the sector at `position`, in a log with this epoch.
  static func state(at position: Int, of log: UnsafeRawBufferPointer, epoch: UInt64) -> State {
    let sector = UnsafeRawBufferPointer(rebasing: log[position..<position + WALFormat.sector])
    let sum = CRC32C.of(
      UnsafeRawBufferPointer(rebasing: sector[4...]),
      continuing: UInt32(truncatingIfNeeded: position / WALFormat.sector))
    let count = Int(sector.number(6, UInt16.self))
    guard sum == sector.number(0, UInt32.self), count > 0 else {
      return sector.allSatisfy { $0 == 0 } ? .unwritten : .damaged
    }
    let stamp = sector.number(8, UInt64.self)
    let seal = SectorHeader(
      index: Int(sector.number(4, UInt16.self)), count: count, epoch: stamp >> WALFormat.roundBits,
      round: stamp & (1 << WALFormat.roundBits - 1), shards: ShardSet(bits: sector.number(16, UInt64.self)))
    guard seal.index < seal.count, seal.epoch <= epoch else { return .damaged }
    return seal.epoch == epoch ? .written(seal) : .unwritten
  }
}

/// Builds the bytes of one round for the log. Each sector gets its header as soon as it is full.
struct RoundBuffer: ~Copyable {
  private var bytes = ByteBuffer()
  private var header = SectorHeader(index: 0, count: 0, epoch: 0, round: 0, shards: ShardSet())
  /// The number of the first sector in the log.
  private var firstSector = 0
  /// The free bytes in the current sector.
  private var freeBytes = 0

  var count: Int { bytes.count }

  /// Starts a round of `seal.count` sectors at `position`.
  mutating func begin(_ seal: SectorHeader, at position: Int) {
    bytes.removeAll(keepingCapacity: true)
    _ = bytes.reserve(seal.count * WALFormat.sector)
    self.header = seal
    firstSector = position / WALFormat.sector
    openSector()
  }

  private mutating func openSector() {
    _ = bytes.reserve(WALFormat.sector)
    bytes.advance(WALFormat.sectorHeaderSize)
    freeBytes = WALFormat.sectorBody
  }

  private mutating func closeSector() {
    let number = firstSector + header.index
    let start = bytes.count - WALFormat.sector
    bytes.withUnsafeMutableBytes { [header] in
      header.write(to: $0.baseAddress.unsafelyUnwrapped + start, number: number)
    }
    header.index += 1
  }

  mutating func append(_ source: UnsafeRawBufferPointer) {
    var done = 0
    while done < source.count {
      if freeBytes == 0 {
        closeSector()
        openSector()
      }
      let part = min(freeBytes, source.count - done)
      bytes.append(UnsafeRawBufferPointer(rebasing: source[done..<done + part]))
      freeBytes -= part
      done += part
    }
  }

  /// Fills the rest of the last sector with zeroes.
  mutating func finish() {
    while true {
      bytes.reserve(freeBytes).initializeMemory(as: UInt8.self, repeating: 0, count: freeBytes)
      bytes.advance(freeBytes)
      closeSector()
      guard header.index < header.count else { break }
      openSector()
    }
    precondition(header.index == header.count, "the round has another length than announced")
  }

  func withUnsafeBytes<R, E: Error>(_ body: (UnsafeRawBufferPointer) throws(E) -> R) throws(E) -> R {
    try bytes.withUnsafeBytes(body)
  }
}
