package import Core
internal import Journal

/// The files of one journal, as its writer thread uses them. It collects the writes of a round and their results.
package final class ShardWriter {
  private var disk: any WritableDisk
  /// The shard's number in the write-ahead log. A journal without one is never logged.
  let shard: ShardID?
  /// Identifies the journal within the thread.
  let key: JournalKey

  /// Writes of this round that were not carried out yet.
  private(set) var pending: [FileWrite] = []
  /// For each pending write, the number of results before its own.
  private var resultsBefore: [Int] = []
  /// Files that must be durable at the end of this round, by a sync or through the log.
  private var unsynced: [(file: JournalFileName, answersBefore: Int)] = []
  /// Files with writes in the current epoch of the write-ahead log. Until the next checkpoint, all their writes must be
  /// logged too. Otherwise a replay would overwrite newer data with older data.
  private(set) var loggedFiles: [JournalFileName] = []
  /// Files with writes that are neither logged nor synced. Only a sync makes them durable.
  private var dirtyFiles: [JournalFileName] = []
  /// The `release` operations that wait because their files still have writes in the log. A replay would mistake a
  /// shortened file for a damaged one.
  var waitingReleases: [DiskOperation] = []
  /// Whether the sync of a logged file failed. A second sync could wrongly succeed, so only the log has the correct
  /// data.
  private(set) var needsLog = false
  /// While this is false, a write need not take the lock of the delayed writes.
  private var mayHaveDelayedWrites = true
  /// The results of this round. Those from `confirmedCount` on depend on pending writes and syncs.
  private(set) var results: [DiskBatchResult] = []
  private var confirmedCount = 0
  /// After a failure nothing more is carried out, because the content of the disk is unknown.
  private(set) var failure: DiskError?
  /// The logged bytes that the disk has not been asked to write yet.
  private var loggedBytes = 0
  private var filesCheckedAt = Instant.zero
  private static let fileCheckInterval = TimeSpan.seconds(1)

  package init(disk: any WritableDisk, shard: ShardID?, key: JournalKey) {
    self.disk = disk
    self.shard = shard
    self.key = key
  }

  /// Call this before a write or a sync joins the round. Afterwards a shortage could no longer postpone it.
  func open(_ file: JournalFileName) throws(DiskError) { try disk.open(file) }

  /// Fails the journal if somebody has deleted or moved the files that it writes.
  func checkFilesIfDue(at now: Instant) {
    guard now - filesCheckedAt >= Self.fileCheckInterval else { return }
    filesCheckedAt = now
    do throws(DiskError) { try disk.requireOpenFiles() } catch { fail(with: error) }
  }

  func enqueue(_ write: FileWrite) {
    assert(failure == nil, "after a failure, a write could be confirmed although earlier ones are lost")
    pending.append(write)
    resultsBefore.append(results.count)
  }

  func requireSync(_ file: JournalFileName) {
    if !unsynced.contains(where: { $0.file == file }) { unsynced.append((file, results.count)) }
  }

  func addResult(_ ticket: JournalTicket, _ error: DiskError? = nil) {
    results.append(DiskBatchResult(journal: key.journal, ticket: ticket, error: error))
  }

  func isLogged(_ file: JournalFileName) -> Bool { loggedFiles.contains(file) }

  /// Carries out the pending writes in order. They reach the page cache only.
  func writePending() {
    assert(!pending.contains { isLogged($0.file) }, "a replay would overwrite this write with an older one")
    for write in pending where !dirtyFiles.contains(write.file) { dirtyFiles.append(write.file) }
    performPending(areLogged: false)
  }

  /// Carries out an operation, after the delayed writes.
  func perform(_ operation: DiskOperation) throws(DiskError) {
    try finishDelayedWrites()
    try disk.perform(operation)
  }

  /// After a failure, the bytes remain for readers. A checkpoint tries again, and keeps the log if it fails too.
  private func finishDelayedWrites() throws(DiskError) {
    guard mayHaveDelayedWrites else { return }
    if let write = disk.withDelayedWrites({ $0.all }) {
      try disk.perform(write.operation)
      disk.withDelayedWrites { $0.removeAll() }
    }
    mayHaveDelayedWrites = false
  }

  private func delay(_ write: FileWrite) throws(DiskError) {
    defer { mayHaveDelayedWrites = true }
    if disk.withDelayedWrites({ $0.add(write) }) { return }
    try finishDelayedWrites()
    if !disk.withDelayedWrites({ $0.add(write) }) { try disk.perform(write.operation) }
  }

  private func performPending(areLogged: Bool) {
    var next = 0
    while next < pending.count {
      let number = next
      let write = FileWrite(joining: pending, from: &next)
      do throws(DiskError) {
        if areLogged { try delay(write) } else { try perform(write.operation) }
      } catch {
        // Earlier results do not depend on this write.
        syncAndConfirm(resultsBefore[number])
        return fail(with: error)
      }
    }
    pending.clear()
    resultsBefore.clear()
  }

  /// Makes the pending writes visible to readers, after the log has made them durable.
  func writeLogged() {
    for write in pending {
      if !loggedFiles.contains(write.file) { loggedFiles.append(write.file) }
      loggedBytes += write.bytes.count
    }
    unsynced.removeAll { file, _ in !dirtyFiles.contains(file) && pending.contains { $0.file == file } }
    performPending(areLogged: true)
  }

  /// Starts writing logged data to disk in small portions. All commits wait for a checkpoint, which would otherwise
  /// find a whole log's worth of dirty pages and need about 100 ms to sync them.
  func startLoggedWriteback(from least: Int) {
    guard loggedBytes >= least else { return }
    loggedBytes = 0
    for file in loggedFiles { disk.startWriteback(file) }
  }

  func startWriteback() {
    for (file, _) in unsynced { disk.startWriteback(file) }
  }

  /// Syncs the files that need it and confirms the results. After a failure, the results that depend on it fail.
  func syncAndConfirm() { syncAndConfirm(.max) }

  /// Does the same for the first `count` results only.
  private func syncAndConfirm(_ count: Int) {
    for (file, answersBefore) in unsynced where answersBefore < count {
      do throws(DiskError) {
        try syncNow(file)
        dirtyFiles.removeAll { $0 == file }
      } catch {
        return fail(with: error)
      }
    }
    unsynced.clear()
    confirmedCount = max(confirmedCount, min(count, results.count))
  }

  func syncNow(_ file: JournalFileName) throws(DiskError) {
    do throws(DiskError) {
      try perform(.sync(file))
    } catch {
      needsLog = isLogged(file)
      throw error
    }
  }

  func startLoggedWriteback() throws(DiskError) {
    try finishDelayedWrites()
    startLoggedWriteback(from: 0)
  }

  func beginSync(_ file: JournalFileName) throws(DiskError) -> PendingSync {
    try finishDelayedWrites()
    return try disk.beginSync(file)
  }

  /// Frees the space of the files that have left the log. After a failure, the next opening does that.
  func performDueReleases() {
    for operation in exchange(&waitingReleases, with: []) where failure == nil {
      guard !isLogged(operation.file) else {
        waitingReleases.append(operation)
        continue
      }
      do throws(DiskError) { try perform(operation) } catch { fail(with: error) }
    }
  }

  /// Call this when the log has no more writes of this journal, or was removed.
  func clearLogged() {
    loggedFiles.clear()
    needsLog = false
  }

  /// Fails the journal, with all results that are not confirmed. Only a new writer can continue it.
  func fail(with error: DiskError) {
    // A full disk may only be detected by the sync. Data is lost in that case, so this is fatal too.
    let kind = error.kind == .noSpace ? .failed : error.kind
    let fatal = DiskError(kind, operation: error.operation, file: error.file, code: error.code)
    if failure == nil { failure = fatal }
    for number in confirmedCount..<results.count where results[number].error == nil { results[number].error = fatal }
    confirmedCount = results.count
    pending.removeAll()
    resultsBefore.removeAll()
    unsynced.removeAll()
    dirtyFiles.removeAll()
  }

  /// Moves the results of the round to the end of `all`. They must be confirmed or failed.
  func finishRound(into all: inout [DiskBatchResult]) {
    assert(confirmedCount == results.count, "a write would be confirmed before it is durable")
    for result in results { all.append(result) }
    results.clear()
    confirmedCount = 0
  }
}

extension FileWrite {
  fileprivate var operation: DiskOperation { .write(file, at: position, bytes) }

  /// Up to this size, a copy costs less than another system call.
  private static var largestJoined: Int { 32 << 10 }
  private static var largestResult: Int { 256 << 10 }

  /// Joins small writes that continue each other. Each may overwrite the end of the previous one, as the entries of a
  /// journal overwrite its footer.
  fileprivate init(joining writes: [FileWrite], from next: inout Int) {
    let first = next
    self = writes[first]
    var end = position + bytes.count
    next += 1
    while next < writes.count, writes[next].file == file, (position...end).contains(writes[next].position) {
      let newEnd = writes[next].position + writes[next].bytes.count
      guard newEnd >= end, newEnd - position <= Self.largestResult,
        max(bytes.count, writes[next].bytes.count) <= Self.largestJoined
      else { break }
      end = newEnd
      next += 1
    }
    guard next > first + 1 else { return }
    var joined = ByteBuffer(capacity: end - position)
    for write in writes[first..<next] {
      joined.truncate(to: write.position - position)
      joined.append(write.bytes)
    }
    bytes = joined.freeze()
  }
}
