import Core
import Journal

@testable import WAL

/// Journals on a simulated disk. They run from one power cut to the next and check what they find after each.
final class WALSimulation {
  /// Which kinds of operations are included.
  struct OperationMix {
    var includesReplacements = true
    var includesPartialRounds = true
  }

  /// Small enough that the log is full every few rounds.
  static let settings = {
    var settings = WALSettings()
    settings.length = WALFormat.roundsBegin + (12 << 10)
    settings.maximumRoundBytes = 3 << 10
    settings.checkpointAfter = .milliseconds(400)
    return settings
  }()
  static let shards = [ShardID(0), ShardID(3), ShardID(7)]
  static let segments = [JournalFileName.segment(Offset(1)), .segment(Offset(50))]
  static let files = segments + [.mark]
  private static let longestFile = 6 << 10

  let virtualDisk: PowerLossDisk
  var mix = OperationMix()
  private(set) var rounds = 0
  private var random: SeededGenerator
  private var models: [PowerLossDisk.FileID: FileModel] = [:]
  private var ends: [PowerLossDisk.FileID: Int] = [:]
  /// The size of each file. Nothing is written beyond it.
  private var lengths: [PowerLossDisk.FileID: Int] = [:]
  private var stamp: UInt64 = 0

  init(seed: UInt64) {
    random = SeededGenerator(seed: seed)
    virtualDisk = PowerLossDisk(seed: seed ^ 0x5eed)
    readDisk()
  }

  /// Takes the current content of the disk as the expected content.
  private func readDisk() {
    for shard in Self.shards {
      for file in Self.files {
        let place = PowerLossDisk.FileID.journal(shard, file)
        models[place] = FileModel(virtualDisk.contents(place))
        // A power cut during a replacement can remove the file. A journal creates it again when it opens.
        if models[place]?.confirmed == nil {
          try? virtualDisk.perform(.create(file, reserve: 1024), of: shard)
          models[place] = FileModel(virtualDisk.contents(place))
        }
        ends[place] = min(virtualDisk.contents(place)?.count ?? 0, Self.longestFile)
        lengths[place] = virtualDisk.contents(place)?.count ?? 0
      }
    }
  }

  /// Writes for `count` rounds, or until the power cut. An orderly end leaves the log empty.
  func write(rounds count: Int, endsOrderly: Bool = false) {
    var commits = RoundCommitter(files: virtualDisk, settings: Self.settings)
    for (number, shard) in Self.shards.enumerated() {
      let disk = PowerLossDisk.ShardDisk(virtualDisk: virtualDisk, shard: shard)
      commits.attach(ShardWriter(disk: disk, shard: shard, key: JournalKey(set: 0, journal: number)))
    }
    var now = Instant.zero
    var ticket = JournalTicket(0)
    for _ in 0..<count where !virtualDisk.isOff {
      for number in Self.shards.indices where !mix.includesPartialRounds || random.below(3) > 0 {
        let batches = (0...random.below(3)).map { _ in
          ticket.value += 1
          return batch(ticket, of: Self.shards[number])
        }
        for batch in batches { commits.execute(batch, for: JournalKey(set: 0, journal: number)) }
      }
      commits.finishRound(at: now)
      now = now + .milliseconds(random.below(300))
      commits.drainResults { confirm($0.results) }
      if commits.idleAfter != nil, random.below(8) == 0 { commits.handleIdle() }
      rounds += 1
    }
    if endsOrderly { commits.stop() }
  }

  private func confirm(_ results: [DiskBatchResult]) {
    for result in results where result.error == nil {
      for file in Self.files { models[.journal(Self.shards[result.journal], file)]?.confirm(upTo: result.ticket) }
    }
  }

  private func batch(_ ticket: JournalTicket, of shard: ShardID) -> DiskBatch {
    let operations = mix.includesReplacements && random.below(12) == 0 ? replace(in: shard) : append(to: shard)
    for operation in operations { models[.journal(shard, operation.file)]?.add(operation, ticket) }
    if case .write(let file, let position, let bytes) = operations[0], operations.dropFirst() == [.sync(file)] {
      return DiskBatch(ticket: ticket, .append(file, at: position, bytes))
    }
    return DiskBatch(ticket: ticket, operations: operations)
  }

  /// Appends a write that overlaps the end of the previous one, as a segment footer does.
  private func append(to shard: ShardID) -> [DiskOperation] {
    if random.below(8) == 0 { return [.write(.mark, at: random.below(2) * 512, uniqueBytes(64)), .sync(.mark)] }
    let file = Self.segments[random.below(Self.segments.count)]
    let place = PowerLossDisk.FileID.journal(shard, file)
    if random.below(8) == 0 { return [.sync(file)] }
    let end = ends[place] ?? 0
    let length = mix.includesReplacements && random.below(40) == 0 ? 4 << 10 : 33 + random.below(500)
    // When a segment is full, writing continues at its start. No journal does this, and it is a harder case.
    let position = end + length > Self.longestFile ? 0 : max(0, end - 32)
    ends[place] = position + length
    var operations: [DiskOperation] = [.write(file, at: position, uniqueBytes(length))]
    if lengths[place] ?? 0 < position + length {
      let room = position + (1 + random.below(3)) * length
      lengths[place] = room
      operations.insert(.reserve(file, upTo: room), at: 0)
    }
    if random.below(10) > 0 || !mix.includesReplacements { operations.append(.sync(file)) }
    return operations
  }

  private func replace(in shard: ShardID) -> [DiskOperation] {
    let file = Self.segments[random.below(Self.segments.count)]
    let place = PowerLossDisk.FileID.journal(shard, file)
    switch random.below(3) {
    case 0: return [.replace(.mark, header: uniqueBytes(512), body: uniqueBytes(512))]
    case 1:
      let end = random.below((ends[place] ?? 0) + 1)
      ends[place] = end
      lengths[place] = end
      return [.truncate(file, to: end), .write(.mark, at: 0, uniqueBytes(64)), .sync(.mark)]
    default:
      let bytes = uniqueBytes(200)
      ends[place] = bytes.count
      lengths[place] = 1024
      return [.delete(file), .create(file, reserve: 1024), .write(file, at: 0, bytes), .sync(file)]
    }
  }

  /// Random bytes that were practically never used before.
  private func uniqueBytes(_ count: Int) -> Bytes {
    stamp += 1
    var generator = SeededGenerator(seed: stamp)
    let random = (0..<(count + 7) / 8).flatMap { _ in withUnsafeBytes(of: generator.next()) { [UInt8]($0) } }
    return Bytes(Array(random.prefix(count)))
  }

  /// Writes to a file without using the log, and reports the write as durable.
  func writeBypassingLog() {
    let place = PowerLossDisk.FileID.journal(Self.shards[0], Self.segments[0])
    guard !virtualDisk.isOff, let bytes = virtualDisk.contents(place), !bytes.isEmpty else { return }
    stamp += 1
    let operation = DiskOperation.write(Self.segments[0], at: 0, uniqueBytes(bytes.count))
    do throws(DiskError) {
      try virtualDisk.perform(operation, of: Self.shards[0])
      try virtualDisk.perform(.sync(Self.segments[0]), of: Self.shards[0])
    } catch { return }
    models[place]?.add(operation, JournalTicket(.max))
    models[place]?.add(.sync(Self.segments[0]), JournalTicket(.max))
    models[place]?.confirm(upTo: JournalTicket(.max))
  }

  /// Restores the power and replays the log, with up to two more power cuts during the replay. Returns a description of
  /// the first problem. The resulting content is the start of the next run.
  func recover() -> String? {
    virtualDisk.cutPower()
    for _ in 0..<random.below(3) {
      virtualDisk.powerCutAt = 1 + random.below(30)
      if let problem = replay() { return problem }
      virtualDisk.cutPower()
    }
    if let problem = replay() { return problem }
    for (place, model) in models.sorted(by: { "\($0.key)" < "\($1.key)" })
    where !model.allows(virtualDisk.contents(place)) {
      return "\(place) does not hold what it must: \(model.describe(virtualDisk.contents(place)))"
    }
    readDisk()
    return nil
  }

  private func replay() -> String? {
    do throws(WALError) {
      _ = try WALReplay.run(virtualDisk)
    } catch {
      return virtualDisk.isOff ? nil : "the replay fails: \(error)"
    }
    return nil
  }
}
