import OutgoingHTTP
import Configuration
import Core
import Restore
import Terminal

/// Writes the bases of a continuous backup, and removes the files that are too old or were left by a kill.
///
/// Each check starts from a listing of the store, so it also notices files that somebody else has removed.
struct BaseKeeper {
  /// A base whose parts and log files are all in the store. Only `--verify` reads their content.
  private struct CompleteBase {
    let name: BaseName
    let bytes: Int
    let logSizes: [Int]
    let manifest: BackupManifest
  }

  private let client: HTTPClient
  private let store: any BackupStore
  private let schedule: BaseSchedule
  private let timeout: TimeSpan
  private let progress: BackupProgress

  init(
    from client: HTTPClient, to store: any BackupStore, _ schedule: BaseSchedule, timeout: TimeSpan,
    _ progress: BackupProgress
  ) {
    (self.client, self.store, self.schedule, self.timeout, self.progress) = (client, store, schedule, timeout, progress)
  }

  func run() -> Never {
    var outage = OutageLog(of: "writing a base", reportingTo: progress)
    var backoff = Backoff(base: .seconds(1))
    var generator = SystemRandomNumberGenerator()
    var (due, checked, level) = (ClientClock.now, UInt64?.none, FormatLevel.baseline)
    while true {
      progress.wait(until: due) { $0.chain?.start != checked || $0.level > level }
      // Nothing is removed while the cluster is away: that is when the backup is needed.
      let (chain, now) = awaitCluster()
      (checked, level) = (chain.start, progress.current.level)
      do {
        // By then, of two commands that began to write together, one has become a spare and has given up its base.
        let firstRemoval = progress.current.writingSince + .milliseconds(3 * LogArchiver.checkInterval.milliseconds)
        let mayRemove = ClientClock.now >= firstRemoval
        let hasWritten = try check(chain, of: level, at: now, mayRemove: mayRemove)
        due = min(
          ClientClock.now + (hasWritten ? .zero : schedule.checkInterval),
          mayRemove ? Instant(nanoseconds: .max) : firstRemoval)
        backoff.reset()
        outage.noteSuccess()
      } catch {
        if !progress.current.isSpare { outage.note(error) }
        due = ClientClock.now + backoff.nextDelay(atLeast: .seconds(1), using: &generator)
      }
    }
  }

  /// Returns the chain and the cluster's time, as soon as the `LogArchiver` has had a fresh answer.
  private func awaitCluster() -> (LogChain, WallTime) {
    let recently = ClientClock.now + .seconds(-1)
    while true {
      let state = progress.current
      if let chain = state.chain, let answer = state.lastAnswer, answer.instant > recently {
        return (chain, answer.time)
      }
      ClientClock.wait(BackupProgress.pollInterval)
    }
  }

  /// Returns whether it has written a base.
  private func check(_ chain: LogChain, of level: FormatLevel, at now: WallTime, mayRemove: Bool) throws -> Bool {
    let bases = try store.bases()
    let parts = try store.list(BaseName.partPrefix, after: "", before: nil)
    let newest = try bases.last.flatMap { try inspect($0, upTo: chain, parts) }
    let current = newest.flatMap { $0.name.first > chain.start ? $0 : nil }
    progress.update { $0.chainWithBase = current == nil ? nil : chain.start }
    // Removing comes first, because the store may be full, also after a hole. But the cause of a hole can be a damaged
    // file that the newest base needs, so then the base before it stays too.
    let expired = newest == nil ? [] : schedule.expired(of: current == nil ? bases.dropLast() : bases, at: now)
    if mayRemove { try remove(expired, keeping: bases.dropFirst(expired.count), parts, in: chain) }
    if let current,
      !schedule.needsBase(after: current.name, baseBytes: current.bytes, logSizes: current.logSizes, at: now),
      // Only a manifest says which release a restore needs.
      current.manifest.level >= level,
      // The log does not say that a cluster has got access control, and a restored node must know.
      try current.manifest.hadAccessControl == client.hasAccessControl()
    {
      return false
    }
    try writeBase(in: chain.start)
    return true
  }

  /// Nil if a file is missing that a restore from this base needs.
  private func inspect(_ base: BaseName, upTo chain: LogChain, _ parts: [StoredFile]) throws -> CompleteBase? {
    let logs = try store.logFiles(from: base.first, before: chain.next)
    let manifest = try store.read(base.manifest).flatMap { try? BackupManifest(decoding: $0) }
    guard let manifest, let baseBytes = manifest.size(among: parts), base.first + UInt64(logs.count) >= chain.next
    else {
      Console.show(
        warning: "files that '\(base.manifest)' needs are missing or damaged", hint: "a new base replaces it")
      return nil
    }
    return CompleteBase(
      name: base, bytes: baseBytes, logSizes: logs.map(\.size), manifest: manifest)
  }

  /// A manifest goes before its files, so a kill never leaves a base that looks complete and is not.
  private func remove(
    _ expired: [BaseName], keeping kept: ArraySlice<BaseName>, _ parts: [StoredFile], in chain: LogChain
  )
    throws
  {
    for base in expired { try store.remove(base.manifest) }
    let wanted = Set(kept.map(\.first))
    for part in parts {
      // A later base is the work of a spare, which has taken over while this command was paused.
      guard let first = BaseName.first(ofPart: part.name), !wanted.contains(first), first <= chain.next else {
        continue
      }
      try store.remove(part.name)
    }
    for file in try store.logFiles(from: 0, before: kept.first?.first ?? chain.start) {
      try store.remove(LogFile.name(file.number))
    }
  }

  private func writeBase(in start: UInt64) throws {
    let state = progress.current
    guard let before = state.chain, before.start == start, let began = state.lastAnswer?.time else { return }
    let prefix = BaseName.partPrefix(first: before.next)
    let writer = BackupWriter(from: client, to: store, timeout: timeout, prefix: prefix)
    var manifest: BackupManifest
    let after: LogChain
    do {
      manifest = try writer.copy()
      // Messages that were deleted during the copy are missing from it. The log up to now has those deletions.
      after = try awaitCheckpoint(in: start)
      guard after.cluster == manifest.cluster else {
        throw BackupError("nodes of two clusters answer at \(client.server)")
      }
      guard manifest.size(among: try store.list(prefix, after: "", before: nil)) != nil else {
        throw BackupError("another program has removed some of its files")
      }
    } catch {
      // The store may be full, and the log needs the space.
      try writer.removeFiles()
      throw error
    }
    manifest.time = after.time.timestamp
    let name = BaseName(first: before.next, began: began, time: after.time, cluster: after.cluster)
    _ = try store.create(name.manifest, manifest.encoded)
    progress.update { $0.chainWithBase = start }
    Console.printNotice("tidings: a base of \(ByteSize.rounded(writer.bytes)) is complete as of \(manifest.time)")
  }

  /// Returns when the store has the log up to now. Throws if the log stands still, because this base may be what has
  /// filled the store.
  private func awaitCheckpoint(in start: UInt64) throws(BackupError) -> LogChain {
    let since = ClientClock.now
    progress.update { $0.checkpointWantedSince = since }
    while true {
      let before = progress.current.chain
      progress.wait(until: ClientClock.now + timeout) { $0.checkpointWantedSince == nil || $0.chain != before }
      let state = progress.current
      guard !state.isSpare else { throw BackupError("another command has taken over meanwhile") }
      guard let chain = state.chain, chain.start == start else { throw BackupError("the log has got a hole meanwhile") }
      if state.checkpointWantedSince == nil { return chain }
      guard chain != before else { throw BackupError("no log file has been written for \(timeout.text)") }
    }
  }
}

extension BackupManifest {
  /// The size of all parts; nil if one is not among the files.
  fileprivate func size(among files: [StoredFile]) -> Int? {
    let sizes = Dictionary(files.map { ($0.name, $0.size) }) { first, _ in first }
    let parts = shards.flatMap { $0.state + $0.messages + $0.expiry }.map { sizes[$0.name] }
    return parts.contains(nil) ? nil : parts.reduce(0) { $0 + ($1 ?? 0) }
  }
}
