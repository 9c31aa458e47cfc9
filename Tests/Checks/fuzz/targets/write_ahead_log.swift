// with: Tests/Unit/Broker/WAL/PowerLossDisk.swift
// max_len: 4097
import Core
import Journal

@testable import WAL

// An input is the number of rounds in the mark, as u8, and then the sectors after the header of the log. The header
// itself is always valid.
private let roundsLength = 4096
private let logLength = WALFormat.roundsBegin + roundsLength
private let fileLength = 4096
private let segment = JournalFileName.segment(Offset(1))
private let shards = (0..<3).map { ShardID($0) }

/// Returns a disk with an empty segment for each shard.
private func newDisk() -> PowerLossDisk {
  let disk = PowerLossDisk(seed: 1)
  for shard in shards {
    insist((try? disk.perform(.create(segment, reserve: fileLength), of: shard)) != nil, "the disk operation fails")
  }
  return disk
}

/// Commits three rounds with a write for each shard. Returns the sectors after the header of the log.
private func committedRounds() -> [UInt8] {
  let disk = newDisk()
  var settings = WALSettings()
  settings.length = logLength
  var commits = RoundCommitter(files: disk, settings: settings)
  for shard in shards {
    let shardDisk = PowerLossDisk.ShardDisk(virtualDisk: disk, shard: shard)
    commits.attach(ShardWriter(disk: shardDisk, shard: shard, key: JournalKey(set: 0, journal: shard.index)))
  }
  for round in 0..<3 {
    for shard in shards {
      let write = DiskOperation.write(segment, at: round * 100, Bytes([UInt8](repeating: 7, count: 100)))
      let batch = DiskBatch(ticket: JournalTicket(UInt64(round + 1)), operations: [write, .sync(segment)])
      commits.execute(batch, for: JournalKey(set: 0, journal: shard.index))
    }
    commits.finishRound(at: .zero)
  }
  let log = disk.contents(.log(.log(0))) ?? []
  return Array(log.dropFirst(WALFormat.roundsBegin))
}

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    let rounds = committedRounds()
    return [[3] + rounds, [0] + rounds.prefix(1024)]
  }
  return 0
}

@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let input = copied(start, count)
  guard let markedRounds = input.first else { return 0 }
  var rounds = Array(input.dropFirst().prefix(roundsLength))
  rounds += [UInt8](repeating: 0, count: roundsLength - rounds.count)
  replay(rounds, markedRounds)
  sealSectors(&rounds)
  replay(rounds, markedRounds)
  return 0
}

/// Writes correct checksums into all sectors that are not empty. Otherwise nearly every sector would count as damaged.
private func sealSectors(_ rounds: inout [UInt8]) {
  let sector = WALFormat.sector
  rounds.withUnsafeMutableBytes { memory in
    for start in stride(from: 0, to: roundsLength, by: sector) {
      let bytes = UnsafeRawBufferPointer(rebasing: memory[start..<start + sector])
      guard bytes.contains(where: { $0 != 0 }) else { continue }
      let number = UInt32((WALFormat.roundsBegin + start) / sector)
      let sum = CRC32C.of(UnsafeRawBufferPointer(rebasing: bytes[4...]), continuing: number)
      memory.storeBytes(of: sum.littleEndian, toByteOffset: start, as: UInt32.self)
    }
  }
}

private func replay(_ rounds: [UInt8], _ markedRounds: UInt8) {
  let disk = newDisk()
  let header = WALFormat.initialContents(epoch: 1, length: logLength)
  let mark = WALFormat.duplicated(WALMark(epoch: 1, round: UInt64(markedRounds)).encoded)
  insist(
    (try? disk.create(.log(0), length: logLength, start: Bytes(header.array + rounds))) != nil,
    "the log cannot be created")
  insist((try? disk.create(.mark(0), length: WALMark.fileSize, start: mark)) != nil, "the mark cannot be created")
  guard let result = try? WALReplay.run(disk) else { return insist(false, "the replay fails") }
  insist(!result.damaged.isEmpty || result.rounds >= Int(markedRounds), "a missing round is not detected")
  insist((try? disk.list())?.isEmpty == true, "a log remains after the replay")
  for shard in shards {
    insist(disk.contents(.journal(shard, segment))?.count == fileLength, "the replay changes the length of a file")
  }
}
