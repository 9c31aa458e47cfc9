internal import Core
internal import ShardAPI

/// Collects the new entries of all shards for the next `LogFile`. It has no connection and no clock.
///
/// A pass asks each shard until its end is reached. After a complete pass, the backup has everything that was
/// acknowledged before the pass began.
struct LogFollower {
  /// The cluster no longer has the entries that would continue the chain.
  struct Hole: Error, CustomStringConvertible {
    let description: String
  }

  /// A file is written in the middle of a pass when this much is collected.
  static let fileBytes = 8 << 20
  /// A command that starts reads at most this many files.
  static let filesPerCheckpoint: UInt64 = 128
  /// An idle cluster gets an empty file this often, which proves to a restore that nothing happened until then.
  static let heartbeat = TimeSpan.seconds(120)

  /// What the store has.
  private(set) var chain: LogChain
  private var heads: [LogFile.Head]
  private var entries: [ShardID: [Bytes]] = [:]
  private var bytes = 0
  private var waiting: [ShardID] = []
  /// How many shards at the front of `waiting` have not been asked in this pass.
  private var unasked = 0
  /// The shards whose last entry is read again. A node that was started on an older copy of its disk can have other
  /// entries at the same offsets.
  private var doubted: Set<ShardID>
  private var began: WallTime?
  /// The shards that have failed, or had no leader, in this pass.
  private(set) var missed: [ShardID] = []

  init(continuing chain: LogChain) {
    self.chain = chain
    heads = chain.heads
    doubted = Set(heads.indices.map { ShardID($0) })
  }

  /// The first file of a new chain, which begins at the current ends of all shards. A base must follow it.
  static func firstFile(_ number: UInt64, of cluster: BackupLogs, ends: [Offset], writer: UInt64) -> LogFile {
    LogFile(
      number: number, cluster: cluster.cluster, writer: writer, time: cluster.time, previous: 0,
      checkpoint: .init(start: number, clusterName: cluster.name, heads: ends.map { LogFile.Head(offset: $0) }))
  }

  /// The time before which the backup has everything, once the next file is stored. Nil unless the pass is complete.
  var completeUpTo: WallTime? { waiting.isEmpty && missed.isEmpty ? began : nil }

  var isFull: Bool { bytes >= Self.fileBytes }

  /// Whether the rest of the pass only reads the backlog of some shards.
  var hasAskedAll: Bool { unasked == 0 }

  mutating func beginPass() {
    waiting = heads.indices.map { ShardID($0) }
    began = nil
    missed = []
    unasked = waiting.count
  }

  /// What to ask the cluster next. It is empty when the pass has ended.
  var request: [(shard: ShardID, after: Offset)] {
    waiting.prefix(BackupLogs.maximumShards).map { shard in
      let head = heads[shard.index]
      return (shard, doubted.contains(shard) && head.checksum != 0 ? Offset(head.offset.value &- 1) : head.offset)
    }
  }

  /// Takes the answer to `request`, or nil if there was none.
  mutating func add(_ answer: BackupLogs?) throws(Hole) {
    let asked = request
    waiting.removeFirst(asked.count)
    unasked = max(0, unasked - asked.count)
    began = began ?? answer?.time
    for (shard, _) in asked {
      guard let log = answer?.logs.first(where: { $0.shard == shard }) else {
        missed.append(shard)
        doubted.insert(shard)
        continue
      }
      try add(log)
      if log.isBehind { missed.append(shard) } else if log.hasMore { waiting.append(shard) }
    }
    if let map = answer?.shardMap { followSplits(in: map) }
  }

  private mutating func add(_ log: BackupLogs.Log) throws(Hole) {
    let known = heads[log.shard.index]
    let gone = Hole(
      description: "shard \(log.shard) has deleted entries after offset \(known.offset) before they were copied")
    let replaced = Hole(
      description: "shard \(log.shard) has lost entries up to offset \(known.offset), which the backup has")
    guard log.end >= known.offset else {
      guard log.isBehind || log.hasMore else { throw replaced }
      return
    }
    guard log.entries.hasOnlyValidEntries else {
      throw Hole(description: "shard \(log.shard) has sent invalid entries")
    }
    var head = known
    var repeatedBytes = 0
    try log.entries.forEachEntry { entry throws(Hole) in
      if entry.lastOffset <= known.offset {
        guard entry.kind == .erased || entry.checksum == known.checksum else { throw replaced }
        repeatedBytes += entry.length
      } else {
        guard entry.offset == head.offset.next, entry.kind != .erased else { throw gone }
        head = LogFile.Head(offset: entry.offset, checksum: entry.checksum)
      }
    }
    guard head.offset == log.end else { throw gone }
    doubted.remove(log.shard)
    guard head != known else { return }
    heads[log.shard.index] = head
    entries[log.shard, default: []].append(log.entries.slice(repeatedBytes..<log.entries.count))
    bytes += log.entries.count
  }

  /// A new shard is read from its split on, and only after the parent's log has been read up to there.
  private mutating func followSplits(in map: ShardMap) {
    while heads.count < map.count, let split = map.origin(of: ShardID(heads.count)) {
      guard heads[split.parent.index].offset >= split.offset else {
        // Later splits wait for this one, although their shards can already have messages.
        if !waiting.contains(split.parent), !missed.contains(split.parent) { waiting.append(split.parent) }
        return
      }
      waiting.append(ShardID(heads.count))
      heads.append(LogFile.Head(offset: split.offset))
    }
  }

  /// The file with what was collected, or nil if none is due. With `isForced`, there always is one, with a checkpoint.
  func nextFile(writer: UInt64, isForced: Bool = false) -> LogFile? {
    let time = max(chain.time, completeUpTo ?? chain.time)
    let isDue = time.milliseconds - chain.time.milliseconds >= Self.heartbeat.milliseconds
    guard isForced || isDue || !entries.isEmpty else { return nil }
    var file = LogFile(number: chain.next, cluster: chain.cluster, writer: writer, time: time, previous: chain.checksum)
    file.runs = entries.keys.sorted().map { LogFile.Run(shard: $0, entries: Bytes(joining: entries[$0] ?? [])) }
    if isForced || heads.count > chain.heads.count || file.number % Self.filesPerCheckpoint == 0 {
      file.checkpoint = LogFile.Checkpoint(start: chain.start, clusterName: chain.clusterName, heads: heads)
    }
    return file
  }

  /// Call this when the store has the result of `nextFile`. The pass goes on.
  mutating func noteStored(_ file: LogFile) {
    guard let longer = chain.appending(file) else { preconditionFailure("the file is not the next one") }
    chain = longer
    entries = [:]
    bytes = 0
  }
}
