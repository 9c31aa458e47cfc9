import Core
import Journal
import Testing

@testable import WAL

/// A log with three rounds after a power cut. The disk has only what was synced, and the tests check the next start.
private struct CrashedLog {
  let virtualDisk = PowerLossDisk(seed: 1)
  static let log = PowerLossDisk.FileID.log(.log(0))
  static let mark = PowerLossDisk.FileID.log(.mark(0))
  static let shards = (0..<3).map { ShardID($0) }
  static let segment = JournalFileName.segment(Offset(1))
  /// The length of each write. Three of them need at least two sectors.
  static let length = 300

  init(rounds: Int = 3, marks: Bool = false, length: Int = length) throws {
    for shard in Self.shards { try virtualDisk.perform(.create(Self.segment, reserve: 8192), of: shard) }
    var settings = WALSettings()
    settings.length = WALFormat.roundsBegin + (12 << 10)
    var commits = RoundCommitter(files: virtualDisk, settings: settings)
    for shard in Self.shards {
      let key = JournalKey(set: 0, journal: shard.index)
      commits.attach(
        ShardWriter(disk: PowerLossDisk.ShardDisk(virtualDisk: virtualDisk, shard: shard), shard: shard, key: key))
    }
    for round in 0..<rounds {
      for shard in Self.shards {
        let bytes = CrashedLog.bytes(round, shard, length)
        let batch = DiskBatch(
          ticket: JournalTicket(UInt64(round + 1)),
          operations: [.write(Self.segment, at: round * length, bytes), .sync(Self.segment)])
        commits.execute(batch, for: JournalKey(set: 0, journal: shard.index))
      }
      commits.finishRound(at: .zero)
    }
    if marks { commits.handleIdle() }
    // The files lose everything that was not synced. The log still has it.
    for shard in Self.shards {
      virtualDisk.modify(.journal(shard, Self.segment)) { $0 = [UInt8](repeating: 0, count: $0.count) }
    }
    virtualDisk.discardUnsynced()
  }

  static func bytes(_ round: Int, _ shard: ShardID, _ length: Int = length) -> Bytes {
    Bytes([UInt8](repeating: UInt8(1 + round * 16 + shard.index), count: length))
  }

  func replay() throws(WALError) -> WALReplayResult { try WALReplay.run(virtualDisk) }

  func contains(_ round: Int, _ shard: ShardID, _ length: Int = length) -> Bool {
    let file = virtualDisk.contents(.journal(shard, Self.segment)) ?? []
    // The end of a write may be missing if the next write is lost, because the next write would overwrite it.
    return Array(file[round * length..<(round + 1) * length - JournalLog.overwrittenBytes])
      == Array(Self.bytes(round, shard, length).array.dropLast(JournalLog.overwrittenBytes))
  }

  func isInDoubt(_ shard: ShardID) -> Bool { virtualDisk.contents(.journal(shard, .doubt)) != nil }
  var sectors: Int {
    (virtualDisk.contents(Self.log)!.lastIndex { $0 != 0 }! + 1 - WALFormat.roundsBegin + 511) / 512
  }
}

@Suite("Damaged write-ahead logs") struct DamageTests {
  @Test("At the next start, the logged writes of all shards are applied to their files")
  func replay() throws {
    let scene = try CrashedLog()
    let finding = try scene.replay()
    #expect(finding.rounds == 3 && finding.writes == 9 && finding.damaged.isEmpty && finding.inDoubt.isEmpty)
    for round in 0..<3 { for shard in CrashedLog.shards { #expect(scene.contains(round, shard)) } }
    #expect(try scene.virtualDisk.list().isEmpty)
  }

  @Test(
    "If a killed node has not synced its last round, a power cut during the replay leaves all of that round or nothing")
  func unsyncedLastRound() throws {
    let longer = try #require(try CrashedLog().virtualDisk.contents(CrashedLog.log))
    for operation in 1...14 {
      let scene = try CrashedLog(rounds: 2)
      try scene.virtualDisk.write(CrashedLog.log, longer, at: 0)
      scene.virtualDisk.powerCutAt = scene.virtualDisk.operations + operation
      let error = try #require(throws: WALError.self) { try scene.replay() }
      #expect("\(error)".contains("\(PowerLossDisk.off)"))
      scene.virtualDisk.discardUnsynced()
      scene.virtualDisk.cutPower()
      _ = try scene.replay()
      #expect(Set(CrashedLog.shards.map { scene.contains(2, $0) }).count == 1, "power cut at operation \(operation)")
    }
  }

  @Test(
    "An incomplete last round, with any mix of written and missing sectors, is discarded and does not count as damage")
  func incompleteLastRound() throws {
    let sectors = try CrashedLog(rounds: 1).sectors
    #expect(sectors == 2 || sectors == 3)
    for mix in 0..<(1 << sectors) - 1 {
      let scene = try CrashedLog()
      let begin = WALFormat.roundsBegin + 2 * sectors * 512
      scene.virtualDisk.modify(CrashedLog.log) { log in
        for sector in 0..<sectors where mix & 1 << sector == 0 {
          for place in 0..<512 { log[begin + sector * 512 + place] = 0 }
        }
      }
      let finding = try scene.replay()
      #expect(finding.rounds == 2 && finding.damaged.isEmpty && finding.inDoubt.isEmpty, "mix \(mix)")
    }
  }

  @Test("A flipped bit in a round puts the affected shards in doubt, and all other data is kept")
  func flippedBit() throws {
    let sectors = try CrashedLog(rounds: 1).sectors
    for place in stride(from: 0, to: 3 * sectors * 512, by: 37) {
      let scene = try CrashedLog()
      scene.virtualDisk.modify(CrashedLog.log) { $0[WALFormat.roundsBegin + place] ^= 1 << UInt8(place % 8) }
      let finding = try scene.replay()
      #expect(finding.damaged.count == 1 && !finding.inDoubt.isEmpty, "byte \(place)")
      for shard in CrashedLog.shards where !scene.isInDoubt(shard) {
        for round in 0..<3 { #expect(scene.contains(round, shard), "byte \(place), round \(round), shard \(shard)") }
      }
      for round in 0..<3 where round != place / (sectors * 512) {
        for shard in CrashedLog.shards {
          #expect(scene.contains(round, shard), "byte \(place), round \(round), shard \(shard)")
        }
      }
      #expect(scene.virtualDisk.quarantined.count == 1 && scene.virtualDisk.contents(CrashedLog.log) == nil)
    }
  }

  @Test("A flipped bit in the message of one shard does not affect other shards")
  func flippedBitOfOneShard() throws {
    let scene = try CrashedLog(length: 900)
    // The third sector only contains part of the second shard's 900 bytes.
    scene.virtualDisk.modify(CrashedLog.log) { $0[WALFormat.roundsBegin + 2 * 512 + 100] ^= 4 }
    #expect(try scene.replay().inDoubt == [ShardID(1)])
    #expect(!scene.isInDoubt(ShardID(0)) && scene.isInDoubt(ShardID(1)) && !scene.isInDoubt(ShardID(2)))
  }

  @Test("If the log is missing, truncated, or lacks its header or recorded rounds, all shards are in doubt")
  func missingData() throws {
    let changes: [(String, (PowerLossDisk) -> Void)] = [
      ("missing", { $0.delete(CrashedLog.log) }),
      ("shorter", { $0.modify(CrashedLog.log) { $0.removeLast(4096) } }),
      ("empty", { $0.modify(CrashedLog.log) { $0 = [] } }),
      ("headless", { $0.modify(CrashedLog.log) { for place in [20, 4096 + 20] { $0[place] ^= 1 } } }),
      ("blank", { $0.modify(CrashedLog.log) { for place in WALFormat.roundsBegin..<$0.count { $0[place] = 0 } } }),
    ]
    for (name, change) in changes {
      let scene = try CrashedLog(marks: true)
      change(scene.virtualDisk)
      let finding = try scene.replay()
      #expect(finding.inDoubt == Set(CrashedLog.shards), "\(name)")
      #expect(CrashedLog.shards.allSatisfy { scene.isInDoubt($0) }, "\(name)")
      // It is reported once. The next start finds no damage.
      #expect(try scene.replay().damaged.isEmpty)
    }
  }

  @Test("A flipped bit in one header or mark, or a lost mark, causes no damage")
  func redundantCopies() throws {
    for place in [0, 9, 14, 20, 30, 4096, 4096 + 20] {
      for file in [CrashedLog.log, CrashedLog.mark] {
        let scene = try CrashedLog(marks: true)
        scene.virtualDisk.modify(file) { $0[place] ^= 2 }
        let finding = try scene.replay()
        #expect(finding.rounds == 3 && finding.damaged.isEmpty, "byte \(place) of \(file)")
      }
    }
    let scene = try CrashedLog(marks: true)
    scene.virtualDisk.delete(CrashedLog.mark)
    #expect(try scene.replay().damaged.isEmpty)
  }

  @Test("If a file was truncated or is missing, its shard is in doubt, although the log has some of its data")
  func truncatedFile() throws {
    for change in [{ $0.removeLast(8000) }, nil] as [((inout [UInt8]) -> Void)?] {
      let scene = try CrashedLog()
      let place = PowerLossDisk.FileID.journal(ShardID(1), CrashedLog.segment)
      if let change { scene.virtualDisk.modify(place, change) } else { scene.virtualDisk.delete(place) }
      #expect(try scene.replay().inDoubt == [ShardID(1)])
      #expect(scene.contains(2, ShardID(0)) && scene.contains(2, ShardID(2)))
    }
  }

  @Test("A log or mark of a newer release is rejected, and nothing is changed")
  func newerVersion() throws {
    for file in [CrashedLog.log, CrashedLog.mark] {
      let scene = try CrashedLog()
      scene.virtualDisk.modify(file) { bytes in
        for start in WALFormat.headerPositions {
          bytes[start + 12] = 9
          let sum = bytes[start + 12..<start + 512].withUnsafeBytes { CRC32C.of($0) }
          for byte in 0..<4 { bytes[start + 8 + byte] = UInt8(truncatingIfNeeded: sum >> UInt32(8 * byte)) }
        }
      }
      let before = scene.virtualDisk.fileIDs.map { scene.virtualDisk.contents($0) }
      let operations = scene.virtualDisk.operations
      do throws(WALError) {
        _ = try scene.replay()
        Issue.record("\(file) was accepted")
      } catch {
        guard case .newer(_, version: 9) = error else { throw error }
      }
      #expect(
        scene.virtualDisk.fileIDs.map { scene.virtualDisk.contents($0) } == before
          && scene.virtualDisk.operations == operations)
    }
  }
}
