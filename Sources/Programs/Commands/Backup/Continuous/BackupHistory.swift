import Configuration
import Core
import Glibc
import Linux
import Restore
import Synchronization
import Terminal

/// Reads a continuous backup, for a restore or to verify it.
struct BackupHistory {
  /// The result of replaying the log on one base.
  private struct Replayed {
    let manifest: BackupManifest
    let replay: BackupReplay
    /// Why the replay has ended early: a missing, damaged or foreign file.
    var defect: RestoreError?
    /// The first file of a later chain, at which the replay has ended.
    var hole: LogFile?
    var clusterName: String?
  }

  /// A request to S3 takes about 30 ms, and a day has up to 86,400 log files.
  private static let parallelReads = 16
  private static let batch = (files: 1024, bytes: 64 << 20)

  private let arguments: Arguments
  private let store: any BackupStore
  private let place: String
  private let bases: [BaseName]

  /// Nil if the place has no continuous backup.
  init?(_ arguments: Arguments, in store: any BackupStore) throws {
    (self.arguments, self.store, place) = (arguments, store, arguments.operands[0])
    let isMarked = try store.read(ContinuousBackup.markerName) != nil
    guard try isMarked || store.read(BackupManifest.name) == nil else { return nil }
    bases = try store.bases()
    guard bases.isEmpty else { return }
    guard isMarked else { return nil }
    throw BackupError("the continuous backup in \(place) has no complete base, so it can restore nothing")
  }

  // MARK: Restoring

  /// The state at a moment, or the newest one. `folder` is on the disk that has room for the log's messages.
  func source(at moment: WallTime?, spoolingIn folder: String) throws -> RestoreSource {
    guard let index = try baseIndex(for: moment) else {
      throw BackupError(
        "the backup begins at \(bases[0].time.timestamp), after \(moment?.timestamp ?? ""); choose a later time for --at"
      )
    }
    let base = bases[index]
    let otherBase =
      index == 0
      ? "; no older base can take its place"
      : "; to restore from the base of \(bases[index - 1].time.timestamp) and the log after that one, move '\(base.manifest)' away"
    let replayed = try replay(base, upTo: moment, spool: try SpoolFile(in: folder), advice: otherBase)
    guard let reach = replayed.replay.time, reach >= base.time else {
      throw BackupError("\(replayed.defect?.description ?? Self.shortLog(of: base))\(otherBase)")
    }
    let advice = "a restore is possible up to \(reach.timestamp): add --at \(reach.timestamp)"
    let nextBase = bases.dropFirst(index + 1).first.map { "; it is possible again from \($0.time.timestamp)" } ?? ""
    if let defect = replayed.defect { throw BackupError("\(defect); \(advice)\(nextBase)") }
    if let moment, reach < moment {
      let problem = replayed.hole == nil ? "does not reach" : "has a hole at"
      throw BackupError("the backup \(problem) \(moment.timestamp); \(advice)\(nextBase)")
    }
    if let hole = replayed.hole, index == bases.count - 1 {
      Console.show(warning: Self.unusableLog(from: hole), hint: "")
    }
    Console.printNotice(
      "\(place): the backup reaches from \(bases[0].time.timestamp) to \(try end(moment == nil ? reach : nil).timestamp)"
    )
    try showGenerations(around: index)
    if let moment {
      Console.show(
        warning: "erasures, deletions and revocations after \(moment.timestamp) are undone in the restored data",
        hint: "repeat those that must hold before clients connect")
    }
    return RestoreSource(
      cluster: base.cluster, shards: try replayed.replay.finish(), shardMap: replayed.replay.shardMap,
      time: (moment ?? reach).timestamp, hadAccessControl: replayed.manifest.hadAccessControl,
      level: replayed.manifest.level, name: replayed.clusterName)
  }

  private func baseIndex(for moment: WallTime?) throws -> Int? {
    guard let moment else { return try newestOfOwner() }
    return bases.lastIndex { $0.time <= moment }
  }

  /// After the place was given back, the newest base is that of the cluster which had taken it by mistake. A restore
  /// must also work without the file `owner`.
  private func newestOfOwner() throws -> Int {
    let owner = try store.read(PlaceOwner.fileName).flatMap { try? PlaceOwner(decoding: $0) }
    return bases.lastIndex { $0.cluster == owner?.cluster } ?? bases.count - 1
  }

  /// A successor continues in the place. So after a restore that went wrong, the newest state is that of the mistake.
  private func showGenerations(around index: Int) throws {
    let cluster = bases[index].cluster
    guard let before = bases[..<index].lastIndex(where: { $0.cluster != cluster }) else { return }
    // This cluster has got the place back.
    guard !bases[..<before].contains(where: { $0.cluster == cluster }) else { return }
    let (earlier, first) = (bases[before], bases[before + 1])
    Console.show(
      warning: "this is the cluster \(cluster), which took over \(place) at \(first.time.timestamp), after a restore",
      hint:
        "to get the cluster \(earlier.cluster) as it was before, add --at \(try lastTime(after: earlier, before: first).timestamp)"
    )
  }

  /// The time of the last log file of a base's cluster. The files of its successor begin before the successor's base.
  private func lastTime(after base: BaseName, before successor: BaseName) throws -> WallTime {
    var number = successor.first
    while number > base.first {
      do {
        let file = try store.logFile(number)
        if file.cluster == base.cluster { return max(file.time, base.time) }
        number = min(number, max(1, LogChain(after: file)?.start ?? number))
      } catch is RestoreError {
        // A restore cannot pass a damaged file either, and then names the moment before it.
      }
      number -= 1
    }
    return base.time
  }

  /// The time of the newest file. Damage there does not concern the restore of an earlier moment.
  private func end(_ known: WallTime?) throws -> WallTime {
    if let known { return known }
    let newest = bases[bases.count - 1]
    let last = try store.logFiles(from: newest.first).last
    do { return try last.map { try store.logFile($0.number).time } ?? newest.time } catch let damage as RestoreError {
      Console.show(warning: "\(damage)", hint: "this restore does not need it")
      return newest.time
    }
  }

  private static func shortLog(of base: BaseName) -> String {
    "the log files that complete '\(base.manifest)' are missing"
  }

  private static func unusableLog(from hole: LogFile) -> String {
    "the log from '\(LogFile.name(hole.number))' (\(hole.time.timestamp)) on cannot be restored: it follows a hole, and has no complete base"
  }

  /// What a restore of the newest state would return, judged by the last log files alone.
  func preview() throws -> RestorePreview {
    let base = bases[try newestOfOwner()]
    var number = try store.logFiles(from: base.first).last?.number ?? base.first
    var time: WallTime?
    while number > 0 {
      do {
        let file = try store.logFile(number)
        time = time ?? file.time
        if let chain = LogChain(after: file) {
          guard chain.start >= base.first else {
            let name = chain.clusterName.isEmpty ? nil : chain.clusterName
            return RestorePreview(cluster: base.cluster, name: name, time: (time ?? base.time).timestamp)
          }
          // This chain follows a hole and has no base, so a restore ends before it.
          number = min(number, max(1, chain.start))
          time = nil
        }
      } catch let defect as RestoreError {
        // A restore cannot pass a damaged file either. The files before the base may have been removed.
        guard number >= base.first else { throw defect }
        time = nil
      }
      number -= 1
    }
    throw BackupError(Self.shortLog(of: base))
  }

  // MARK: Verifying

  /// Restores each base and the log up to the next one, without writing anything.
  func verify() throws -> (periods: [ClosedRange<WallTime>], defects: [String]) {
    var periods: [ClosedRange<WallTime>] = []
    var defects: [String] = []
    for (index, base) in bases.enumerated() {
      let next = bases.dropFirst(index + 1).first
      var found: [String] = []
      do {
        let replayed = try replay(base, upTo: next?.time, spool: DiscardingSpool(), advice: "")
        for shard in try replayed.replay.finish() { try shard.readAll() }
        if let defect = replayed.defect { found.append("\(defect)") }
        if let hole = replayed.hole, next == nil { found.append(Self.unusableLog(from: hole)) }
        if let reach = replayed.replay.time, reach >= base.time {
          let joined = periods.last.flatMap { $0.upperBound >= base.time ? periods.removeLast() : nil }
          periods.append(min(joined?.lowerBound ?? base.time, base.time)...reach)
        } else if found.isEmpty {
          found.append(Self.shortLog(of: base))
        }
      } catch let error as RestoreError { found.append("\(error)") }
      // The command that writes the backup can have removed the oldest base meanwhile.
      if try !found.isEmpty && (next == nil || store.read(base.manifest) != nil) { defects += found }
    }
    return (periods, defects)
  }

  // MARK: Replaying

  /// `advice` is added to the error if a file of the base is missing or damaged.
  private func replay(_ base: BaseName, upTo moment: WallTime?, spool: any MessageSpool, advice: String) throws
    -> Replayed
  {
    func read(_ part: BackupManifest.Part) throws -> Bytes {
      do { return try store.read(part) } catch let error as RestoreError { throw RestoreError("\(error)\(advice)") }
    }
    guard let manifest = try store.read(base.manifest).flatMap({ try Self.decode($0) }),
      manifest.cluster == base.cluster,
      manifest.time == base.time.timestamp
    else { throw RestoreError("the file '\(base.manifest)' is damaged, or from another backup\(advice)") }
    let shards = try manifest.shards.map { shard in
      _ = try shard.expiry.map(read)
      return BackupReplay.BaseShard(
        snapshot: Bytes(joining: try shard.state.map(read)), start: shard.start,
        parts: shard.messages.map { part in { try read(part) } })
    }
    var result = Replayed(
      manifest: manifest,
      replay: try BackupReplay(shards, of: base.cluster, in: manifest.shardMap, upTo: moment, spool: spool))
    // The log up to the end of the next base can be needed, and no more.
    let end = bases.filter { $0.first > base.first }.dropFirst().first?.first
    let listed = try store.logFiles(from: base.first, before: end)
    let sizes = Dictionary(listed.map { ($0.number, $0.size) }) { first, _ in first }
    // A listing can lack a file that was written meanwhile, and have the next one. So only a read says what is missing.
    var files = base.first..<(listed.last.map { $0.number + 1 } ?? base.first)
    do {
      while !files.isEmpty {
        for outcome in try readBatch(of: &files, sizes: sizes) {
          let file = try outcome.get()
          guard !file.startsChain else {
            result.hole = file
            return result
          }
          try result.replay.apply(file)
          if let name = LogChain(after: file)?.clusterName { result.clusterName = name.isEmpty ? nil : name }
          if let moment, file.time >= moment { return result }
        }
      }
    } catch let defect as RestoreError { result.defect = defect }
    return result
  }

  /// Nil if it is damaged. Throws if it is of a newer release.
  private static func decode(_ manifest: Bytes) throws(BackupError) -> BackupManifest? {
    do { return try BackupManifest(decoding: manifest) } catch {
      guard error == BackupManifest.damage else { throw error }
      return nil
    }
  }

  /// Reads the first of the files, several at a time, and removes them from the range. The results are in order, and
  /// none is left out before the first failure.
  private func readBatch(of files: inout Range<UInt64>, sizes: [UInt64: Int]) throws -> [Result<LogFile, any Error>] {
    var (batch, bytes) = ([UInt64](), 0)
    while batch.count < Self.batch.files, bytes < Self.batch.bytes, let number = files.popFirst() {
      batch.append(number)
      bytes += sizes[number] ?? 0
    }
    let results = ReadFiles()
    let threads = try (0..<min(Self.parallelReads, batch.count)).map { [batch, arguments] lane in
      try POSIXThread.start(named: "read") {
        let store = Result { try BackupOptions.store(arguments) }
        for index in stride(from: lane, to: batch.count, by: Self.parallelReads) {
          let result = Result { try store.get().logFile(batch[index]) }
          results.byNumber.withLock { $0[batch[index]] = result }
          // The replay ends at this file, and an unreachable store would cost a timeout for each further one.
          if case .failure = result { return }
        }
      }
    }
    for thread in threads { thread.join() }
    return results.byNumber.withLock { $0.sorted { $0.key < $1.key }.map(\.value) }
  }
}

private final class ReadFiles: Sendable {
  let byNumber = Mutex<[UInt64: Result<LogFile, any Error>]>([:])
}

/// A temporary file without a name, so that nothing is left after a kill.
private final class SpoolFile: MessageSpool {
  private let folder: String
  private let descriptor: Int32
  private var size = 0

  /// If the folder does not exist yet, the file is in the nearest one above it.
  init(in path: String) throws(BackupError) {
    var folder = path
    while !folder.isEmpty, access(folder, F_OK) != 0 {
      folder = String(folder[..<(folder.lastIndex(of: "/") ?? folder.startIndex)])
    }
    if folder.isEmpty { folder = path.hasPrefix("/") ? "/" : "." }
    let name = "\(folder)/.tidings-\(UInt64.random(in: 0...UInt64.max).hexadecimal)"
    self.folder = folder
    descriptor = open(name, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { throw Folder.failure(folder, "written") }
    unlink(name)
  }

  deinit { close(descriptor) }

  func append(_ messages: Bytes) throws -> Range<Int> {
    guard messages.withUnsafeBytes({ Console.write($0, to: descriptor) }) else {
      throw Folder.failure(folder, "written")
    }
    size += messages.count
    return size - messages.count..<size
  }

  func read(_ range: Range<Int>) throws -> Bytes {
    var buffer = ByteBuffer(capacity: range.count)
    guard pread(descriptor, buffer.reserve(range.count), range.count, off_t(range.lowerBound)) == range.count else {
      throw Folder.failure(folder, "read")
    }
    buffer.advance(range.count)
    return buffer.freeze()
  }
}

/// For verifying: the replay has checked these messages already.
private final class DiscardingSpool: MessageSpool {
  func append(_ messages: Bytes) -> Range<Int> { 0..<0 }
  func read(_ range: Range<Int>) -> Bytes { Bytes() }
}
