package import Core
package import Journal

/// Carries out the disk operations of all journals of one writer thread, in rounds.
///
/// ```
/// execute … ─▶ finishRound ─┬─ a rare write to one file, or a large round: sync each file ──────▶ results
///                            └─ else: all writes to the write-ahead log, one sync; write files later ─────▶ results
/// checkpoint: sync the unsynced files, reset the log ─ when it is full, before a file in it is truncated or removed,
///             when it has not been useful for a while, and when the node stops
/// ```
package struct RoundCommitter<Files: WALFiles> {
  package typealias Shard = ShardWriter

  let settings: WALSettings
  let files: Files?
  let thread: Int
  private var journals: [JournalKey: Shard] = [:]
  /// The journals with batches in this round.
  private var roundShards: [Shard] = []
  /// Results that were not fetched yet.
  private var results: [JournalSetResults] = []

  var log: WriteAheadLog<Files.Log>?
  /// The journals with writes in the log's current epoch.
  var loggedShards: [Shard] = []
  /// The journals with `waitingReleases`.
  private var releasingShards: [Shard] = []
  /// A log has failed and is still on the disk. All journals with writes in it have failed too, and nothing may change
  /// their files before it is replayed.
  var needsReplay = false
  /// When the log last made a round faster.
  private var lastUsefulAt = Instant.zero
  /// When the current round started, and how many rounds in a row have followed each other quickly.
  private(set) var roundStartedAt = Instant.zero
  private var quickRounds = 0
  var epochStartedAt = Instant.zero
  /// Why there is no log although there should be one.
  package internal(set) var logFailure: DiskError?

  /// Creates the log of this writer thread in `files`. If `files` is nil, every file is synced separately.
  package init(files: Files?, thread: Int = 0, settings: WALSettings = WALSettings(), epoch: UInt64 = 1) {
    self.settings = settings
    self.files = files
    self.thread = thread
    createLog(epoch: epoch)
  }

  /// Tries to have a log again after `logFailure`.
  package mutating func restartLog(epoch: UInt64) {
    guard log == nil, !needsReplay else { return }
    // A failed attempt can have left a mark, which would not belong to the new log.
    do throws(DiskError) { try files?.remove(.mark(thread)) } catch { return logFailure = error }
    createLog(epoch: epoch)
  }

  private mutating func createLog(epoch: UInt64) {
    guard let files else { return }
    do throws(DiskError) {
      log = try WriteAheadLog.create(in: files, thread: thread, length: settings.length, epoch: epoch)
      logFailure = nil
    } catch {
      logFailure = error
    }
  }

  package mutating func attach(_ shard: Shard) { journals[shard.key] = shard }

  /// Afterwards, `replayFailedLog` must succeed before anybody changes the files of this journal.
  package mutating func detach(_ key: JournalKey) {
    guard let shard = journals[key] else { return }
    commit([shard])
    collectResults(of: shard)
    journals[key] = nil
    if !shard.loggedFiles.isEmpty { checkpoint() }
    performDueReleases()
  }

  /// Replays a failed log as the next start would: applies its writes to the files, and removes it. Returns nil if no
  /// log has failed.
  package mutating func replayFailedLog() throws(DiskError) -> WALReplayResult? {
    guard needsReplay, let files else { return nil }
    let result: WALReplayResult
    do throws(WALError) {
      result = try WALReplay.run(files)
    } catch {
      switch error {
      case .disk(let cause): throw cause
      case .newer(let name, _): throw DiskError(.newerRelease, operation: "read \(name)")
      }
    }
    // An earlier attempt may have removed the log, but not durably. A power cut would then bring its old writes back.
    try files.remove(.log(thread))
    needsReplay = false
    return result
  }

  /// Executes a batch. If a `shortage` interrupts it, returns the remaining operations. Pass them again in a later
  /// round, before any other batch of this journal.
  @discardableResult
  package mutating func execute(_ batch: DiskBatch, for key: JournalKey) -> (rest: DiskBatch, cause: DiskError)? {
    guard let shard = journals[key] else { return nil }
    if shard.results.isEmpty { roundShards.append(shard) }
    if let failure = shard.failure {
      shard.addResult(batch.ticket, failure)
      return nil
    }
    if case .append(let file, let position, let bytes) = batch.content {
      do throws(DiskError) { try shard.open(file) } catch { return (batch, error) }
      shard.enqueue(FileWrite(file: file, position: position, bytes: bytes))
      shard.requireSync(file)
      shard.addResult(batch.ticket)
      return nil
    }
    for (index, operation) in batch.operations.enumerated() {
      do throws(DiskError) {
        try execute(operation, for: shard)
      } catch {
        if error.kind == .shortage {
          return (DiskBatch(ticket: batch.ticket, operations: Array(batch.operations[index...])), error)
        }
        shard.addResult(batch.ticket, error)
        if !operation.failsHarmlessly(with: error) { shard.fail(with: error) }
        return nil
      }
    }
    shard.addResult(batch.ticket)
    return nil
  }

  private mutating func execute(_ operation: DiskOperation, for shard: Shard) throws(DiskError) {
    switch operation {
    case .write(let file, let position, let bytes):
      try shard.open(file)
      shard.enqueue(FileWrite(file: file, position: position, bytes: bytes))
    case .sync(let file):
      try shard.open(file)
      shard.requireSync(file)
    case .reserve(let file, _):
      try shard.perform(operation)
      // Make the new size durable. The replay can then distinguish a truncated file from one whose growth was lost.
      // A log can begin before the next sync of this file.
      guard files != nil else { return }
      do throws(DiskError) {
        try shard.syncNow(file)
      } catch {
        if shard.needsLog { failLog(because: error.caused(by: shard.shard)) }
        throw error
      }
    case .release(let file, _):
      guard shard.isLogged(file) else { return try shard.perform(operation) }
      // A checkpoint now would hold up all commits, so it waits for the next one.
      shard.waitingReleases.append(operation)
      if !releasingShards.contains(where: { $0 === shard }) { releasingShards.append(shard) }
    case .create, .truncate, .delete, .replace:
      if operation.isBarrier { commit([shard]) }
      if case .truncate = operation, shard.waitingReleases.contains(where: { shard.isLogged($0.file) }) {
        checkpoint(isEarly: true)
      }
      // Other files of this journal can stay in the log. Writes to this file must not, because the replay would apply
      // them to its new content.
      if shard.isLogged(operation.file) { checkpoint(isEarly: true) }
      if let failure = shard.failure { throw failure }
      assert(!shard.isLogged(operation.file), "a replay would write old data into the new content of the file")
      // A later release would cut what is written after this operation.
      shard.waitingReleases.removeAll { $0.file == operation.file }
      try shard.perform(operation)
    }
  }

  /// A release can fail its journal, so this must not run while a round is being logged.
  private mutating func performDueReleases() {
    guard !releasingShards.isEmpty else { return }
    for shard in releasingShards { shard.performDueReleases() }
    releasingShards.removeAll { $0.waitingReleases.isEmpty }
  }

  /// Makes the round durable. Afterwards its results can be fetched.
  package mutating func finishRound(at now: Instant) {
    quickRounds = now - roundStartedAt < settings.markAfter ? quickRounds + 1 : 0
    roundStartedAt = now
    if log?.containsMessages != true { epochStartedAt = now }
    for shard in roundShards { shard.checkFilesIfDue(at: now) }
    commit(roundShards)
    for shard in roundShards { collectResults(of: shard) }
    roundShards.clear()
    let isUnused = !loggedShards.isEmpty && now - lastUsefulAt >= settings.checkpointAfter
    if isUnused || now - epochStartedAt >= settings.longestEpoch { checkpoint() }
    performDueReleases()
  }

  private mutating func collectResults(of shard: Shard) {
    // The results of a journal that was detached during the round are already collected.
    guard !shard.results.isEmpty else { return }
    let known = results.firstIndex { $0.set == shard.key.set }
    if known == nil {
      results.append(JournalSetResults(set: shard.key.set))
      results[results.count - 1].results.reserveCapacity(roundShards.count)
    }
    shard.finishRound(into: &results[known ?? results.count - 1].results)
  }

  /// Passes on all results since the last call.
  package mutating func drainResults(_ body: (JournalSetResults) -> Void) {
    for set in results { body(set) }
    results.clear()
  }

  /// How long to wait for work before calling `handleIdle`; nil means no limit.
  package var idleAfter: TimeSpan? {
    if let log, log.isMarkStale { return settings.markAfter }
    return log?.containsMessages == true ? settings.checkpointAfter : nil
  }

  /// Call this when there was no work for `idleAfter`.
  package mutating func handleIdle() {
    if let log, log.isMarkStale { writeMark(of: log) } else { checkpoint() }
    performDueReleases()
  }

  /// Removes the log. After an orderly stop there is nothing to replay.
  package mutating func stop() {
    checkpoint()
    performDueReleases()
    guard log != nil else { return }
    removeLog(because: nil)
  }

  // MARK: Committing

  private mutating func commit(_ writers: [Shard]) {
    if log != nil { commitThroughLog(writers) }
    // Write and sync what was not logged.
    for shard in writers { shard.writePending() }
    if writers.count > 1 { for shard in writers { shard.startWriteback() } }
    for shard in writers { shard.syncAndConfirm() }
    for shard in writers where shard.needsLog {
      if let failure = shard.failure { return failLog(because: failure.caused(by: shard.shard)) }
    }
  }

  /// Writes the round to the log if that saves time or is required.
  private mutating func commitThroughLog(_ writers: [Shard]) {
    let round = RoundSize(writers)
    // A sync of the log takes half as long as that of a segment, in which the file system must also record which blocks
    // are now in use.
    let isFaster =
      round.files == 1 && quickRounds >= settings.quickRounds
      && round.sectors * WALFormat.sector <= settings.smallRoundBytes
    let isUseful = round.files > 1 || isFaster
    guard isUseful || round.isLogged else { return }
    if round.sectors * WALFormat.sector > min(settings.maximumRoundBytes, settings.length / 4) {
      if round.isLogged { checkpoint() }
      return
    }
    if isUseful { lastUsefulAt = roundStartedAt }
    if let log, !log.fits(sectors: round.sectors) { checkpoint() }
    guard let log else { return }
    log.begin(sectors: round.sectors, shards: round.shards)
    for shard in writers {
      guard let id = shard.shard else { continue }
      for write in shard.pending { log.add(write, of: id) }
    }
    do throws(DiskError) {
      try log.commit()
    } catch {
      return handleLogFailure(error, under: writers)
    }
    for shard in writers where shard.shard != nil && !shard.pending.isEmpty {
      if shard.loggedFiles.isEmpty { loggedShards.append(shard) }
      shard.writeLogged()
      shard.startLoggedWriteback(from: settings.writebackBytes)
    }
  }
}

/// How much space a round needs in the log, and whether it must be logged.
private struct RoundSize {
  var files = 0
  var shards = ShardSet()
  /// Whether the log already has writes for one of the files.
  var isLogged = false
  private var writes = 0
  private var bytes = 0

  init(_ writers: [ShardWriter]) {
    for shard in writers {
      guard let id = shard.shard, !shard.pending.isEmpty else { continue }
      shards.insert(id)
      let gathered = shard.pending
      for (number, write) in gathered.enumerated() {
        writes += 1
        bytes += write.bytes.count
        guard !gathered[..<number].contains(where: { $0.file == write.file }) else { continue }
        files += 1
        if shard.isLogged(write.file) { isLogged = true }
      }
    }
  }

  var sectors: Int { WALFormat.sectors(writes: writes, bytes: bytes) }
}

/// The results for one set of journals, in order for each journal.
package struct JournalSetResults: Sendable {
  package var set: Int
  package var results: [DiskBatchResult] = []
}

/// Identifies a journal within a writer thread.
package struct JournalKey: Hashable, Sendable {
  package var set: Int
  package var journal: Int

  package func hash(into hasher: inout Hasher) { hasher.combine(UInt32(truncatingIfNeeded: set << 16 ^ journal)) }

  package init(set: Int, journal: Int) {
    self.set = set
    self.journal = journal
  }
}
