package import Core
package import Journal

/// Applies the writes in write-ahead logs to the files of the shards, before any journal is opened.
///
/// ```
/// read all logs ─▶ mark shards in doubt ─▶ sync the log ─▶ write and sync the files ─▶ remove the mark ─▶ remove or quarantine the log
/// ```
///
/// It can be interrupted at any point and run again. From a damaged log, all readable writes are applied. Shards that
/// may have lost data are *in doubt* until their logs were rebuilt or an operator has decided otherwise.
package struct WALReplay<Files: WALFiles> {
  private let files: Files
  private var disks: [ShardID: Files.ShardDisk] = [:]
  private var result = WALReplayResult()

  private init(_ files: Files) { self.files = files }

  /// Replays all logs, one after another. No file has writes in two logs.
  package static func run(_ files: Files) throws(WALError) -> WALReplayResult {
    var replay = WALReplay(files)
    let names = try mappingDiskErrors { () throws(DiskError) in Set(try files.list()) }
    let threads = Set(names.map(\.thread)).sorted()
    // Read all logs before changing anything. If one has a newer format, everything must stay as it is.
    for thread in threads { _ = try replay.read(thread, names) }
    for thread in threads { try replay.replay(thread, names) }
    return replay.result
  }

  private mutating func replay(_ thread: Int, _ names: Set<WALName>) throws(WALError) {
    let contents = try read(thread, names)
    try Self.mappingDiskErrors { () throws(DiskError) in
      if let damage = contents?.damage ?? (contents == nil ? .missing : nil) {
        try reportDamage(damage, thread, contents?.affectedShards ?? .all)
      }
      if let contents {
        // A killed process may not have synced its last round. A power cut must not take it from the log while the
        // files have a part of it.
        try files.open(.log(thread)).sync()
        try apply(contents)
      }
      // Everything is now durable in the files. After the mark is removed, a missing log does not count as a loss.
      try files.remove(.mark(thread))
      guard let contents else { return }
      if contents.damage == nil {
        try files.remove(.log(thread))
      } else {
        result.damaged[result.damaged.count - 1].quarantinedAs = try files.quarantine(.log(thread))
      }
    }
  }

  /// Returns nil if only the mark exists, which means that the log is missing.
  private func read(_ thread: Int, _ names: Set<WALName>) throws(WALError) -> WALContents? {
    var name = WALName.mark(thread)
    let (mark, log) = try Self.mappingDiskErrors { () throws(DiskError) in
      let mark = names.contains(.mark(thread)) ? try files.open(.mark(thread)).readAll() : nil
      return (mark, names.contains(.log(thread)) ? try files.open(.log(thread)).readAll() : nil)
    }
    do throws(WALVersionError) {
      let known = try mark?.withUnsafeBytes { bytes throws(WALVersionError) in try WALMark.read(bytes) }
      name = .log(thread)
      return try log?.withUnsafeBytes { bytes throws(WALVersionError) in
        try WALContents(of: bytes, mark: known)
      }
    } catch {
      throw .newer(name.text, version: error.version)
    }
  }

  private mutating func reportDamage(_ damage: WALDamage, _ thread: Int, _ doubtful: ShardSet) throws(DiskError) {
    let shards = try files.shards().filter { doubtful.contains($0) }.sorted()
    let name = WALName.log(thread).text
    for shard in shards { try markInDoubt(shard, "\(name) was damaged: \(damage)") }
    result.damaged.append(WALReplayResult.DamagedLog(name: name, damage: damage, shards: shards))
  }

  /// Marks a shard as in doubt. Durable on return.
  private mutating func markInDoubt(_ shard: ShardID, _ reason: String) throws(DiskError) {
    try withDisk(of: shard) { disk throws(DiskError) in
      try disk.perform(.replace(.doubt, header: InDoubtFile.encode(reason: reason), body: Bytes()))
    }
    result.inDoubt.insert(shard)
  }

  private mutating func withDisk(of shard: ShardID, _ body: (inout Files.ShardDisk) throws(DiskError) -> Void)
    throws(DiskError)
  {
    var disk = if let known = disks[shard] { known } else { try files.disk(of: shard) }
    defer { disks[shard] = disk }
    do throws(DiskError) { try body(&disk) } catch { throw error.caused(by: shard) }
  }

  /// Applies the writes to the files. Durable on return.
  private mutating func apply(_ contents: WALContents) throws(DiskError) {
    var sizes: [ShardID: [JournalFileName: Int]] = [:]
    var touched: [(shard: ShardID, file: JournalFileName)] = []
    for (each, length) in zip(contents.writes, Self.lastingLengths(of: contents.writes)) {
      let shard = each.shard
      let write = each.write
      if sizes[shard] == nil {
        try withDisk(of: shard) { disk throws(DiskError) in
          sizes[shard] = Dictionary(uniqueKeysWithValues: try disk.list().map { ($0.name, $0.size) })
        }
      }
      let isDoubted = result.inDoubt.contains(shard) || sizes[shard]?[.doubt] != nil
      // A file's size is durable before anything is written there, and a file is removed or truncated only when no log
      // has writes for it. So a write past the end means that the file was damaged.
      guard let size = sizes[shard]?[write.file], write.position <= size - write.bytes.count else {
        if !isDoubted { try markInDoubt(shard, "\(write.file) is missing or has lost its end") }
        continue
      }
      let bytes = isDoubted ? write.withoutOverwrittenEnd : write.bytes.slice(0..<length)
      guard !bytes.isEmpty else { continue }
      try withDisk(of: shard) { disk throws(DiskError) in
        try disk.perform(.write(write.file, at: write.position, bytes))
      }
      if !touched.contains(where: { $0.shard == shard && $0.file == write.file }) {
        touched.append((shard, write.file))
      }
      result.writes += 1
    }
    result.rounds += contents.rounds
    for (shard, file) in touched { disks[shard]?.startWriteback(file) }
    for (shard, file) in touched { try withDisk(of: shard) { disk throws(DiskError) in try disk.perform(.sync(file)) } }
  }

  /// For each write, its length without the end that the next write to its file overwrites, such as a segment's footer.
  /// A running node reads the files during a replay, and after one that has failed. It would take an old footer among
  /// the entries for damage.
  private static func lastingLengths(of writes: [LoggedWrite]) -> [Int] {
    var lengths = writes.map(\.write.bytes.count)
    var latest: [ShardID: [JournalFileName: Int]] = [:]
    for (index, next) in writes.enumerated() {
      guard let previous = latest[next.shard, default: [:]].updateValue(index, forKey: next.write.file) else {
        continue
      }
      let start = next.write.position - writes[previous].write.position
      if start > 0, start < lengths[previous], start + lengths[index] >= lengths[previous] { lengths[previous] = start }
    }
    return lengths
  }

  private static func mappingDiskErrors<T>(_ body: () throws(DiskError) -> T) throws(WALError) -> T {
    do throws(DiskError) {
      return try body()
    } catch {
      throw .disk(error)
    }
  }
}

extension FileWrite {
  /// The bytes without the segment footer at their end. The next write to a segment overwrites this footer. If that
  /// write is lost in the log but already in the file, writing the old footer would destroy readable data.
  var withoutOverwrittenEnd: Bytes {
    guard case .segment = file else { return bytes }
    return bytes.slice(0..<max(0, bytes.count - JournalLog.overwrittenBytes))
  }
}

/// The result of the replay.
package struct WALReplayResult: Sendable {
  /// The number of rounds and of single writes that were applied.
  package var rounds = 0
  package var writes = 0
  package var damaged: [DamagedLog] = []
  /// Shards that may have lost durable data. Their directories are marked.
  package var inDoubt: Set<ShardID> = []

  package struct DamagedLog: Sendable {
    package var name: String
    package var damage: WALDamage
    package var shards: [ShardID]
    /// The new name of the damaged log; nil if the log is missing.
    package var quarantinedAs: String?
  }
}

/// Why the replay failed.
package enum WALError: Error, Hashable {
  /// A newer release wrote the file. Nothing was changed.
  case newer(String, version: UInt32)
  case disk(DiskError)
}
