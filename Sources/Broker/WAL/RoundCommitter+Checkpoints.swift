internal import Core
internal import Journal

/// Checkpoints, which empty the log, and the handling of log failures.
extension RoundCommitter {
  /// Syncs all files that the log has writes for, then empties the log. The order matters.
  ///
  /// An *early* checkpoint is forced by a single file, and ends a short epoch. Clearing the remains of the long epoch
  /// before it would block commits while 16 MiB of zeroes are written. So an early checkpoint leaves that to the next
  /// regular checkpoint, and does not postpone it.
  mutating func checkpoint(isEarly: Bool = false) {
    guard let log, log.containsMessages else { return }
    if !isEarly { epochStartedAt = roundStartedAt }
    do throws(DiskError) {
      try syncLoggedFiles()
    } catch {
      return failLog(because: error)
    }
    do throws(DiskError) {
      try log.reset(clearing: !isEarly)
      clearLogged()
    } catch {
      removeLog(because: error)
    }
  }

  private func syncLoggedFiles() throws(DiskError) {
    for shard in loggedShards {
      do throws(DiskError) { try shard.startLoggedWriteback() } catch { throw error.caused(by: shard.shard) }
    }
    let logged = loggedShards.flatMap { shard in shard.loggedFiles.map { (shard, $0) } }
    for first in stride(from: 0, to: logged.count, by: settings.concurrentSyncs) {
      try syncTogether(logged[first...].prefix(settings.concurrentSyncs))
    }
  }

  /// Syncs the files concurrently, because all commits wait meanwhile. Seven shards have up to 21 files in the log.
  /// With sequential syncs of 300 ms each, publishes would time out.
  private func syncTogether(_ logged: ArraySlice<(Shard, JournalFileName)>) throws(DiskError) {
    var syncs: [(Shard, PendingSync)] = []
    for (shard, file) in logged {
      do throws(DiskError) { syncs.append((shard, try shard.beginSync(file))) } catch {
        throw error.caused(by: shard.shard)
      }
    }
    for (shard, sync) in syncs {
      do throws(DiskError) { try sync.wait() } catch { throw error.caused(by: shard.shard) }
    }
  }

  /// If the mark cannot be written, the disk may have lost more than that, so the log is given up.
  mutating func writeMark(of log: WriteAheadLog<Files.Log>) {
    do throws(DiskError) {
      try log.writeMark()
    } catch {
      abandonLog(because: error)
    }
  }

  /// Fails the journals of a round that could not be logged. The failed write may have damaged the log. The writes of
  /// older rounds are still in memory, so they can be synced to the files.
  mutating func handleLogFailure(_ error: DiskError, under writers: [Shard]) {
    for shard in writers where shard.shard != nil && !shard.pending.isEmpty { shard.fail(with: error) }
    abandonLog(because: error)
  }

  private mutating func abandonLog(because error: DiskError) {
    do throws(DiskError) {
      try syncLoggedFiles()
    } catch let second {
      return failLog(because: second)
    }
    removeLog(because: error)
  }

  /// Removes the log and continues without one. All its writes must be durable in the files. The mark is removed first,
  /// because it means that a log exists.
  mutating func removeLog(because error: DiskError?) {
    do throws(DiskError) {
      try files?.remove(.mark(thread))
      try files?.remove(.log(thread))
    } catch {
      return failLog(because: error)
    }
    logFailure = error
    log = nil
    clearLogged()
  }

  /// Fails all journals with writes in the log. The log is needed for them but can neither be emptied nor continued,
  /// and the next replay would overwrite anything written from now on.
  mutating func failLog(because error: DiskError) {
    logFailure = error
    log = nil
    needsReplay = true
    for shard in loggedShards { shard.fail(with: error) }
    clearLogged()
  }

  private mutating func clearLogged() {
    for shard in loggedShards { shard.clearLogged() }
    loggedShards.removeAll(keepingCapacity: true)
  }
}

extension DiskError {
  /// Names the shard that caused an error. The log passes one shard's error on to the others, whose status must not
  /// blame their own files.
  func caused(by shard: ShardID?) -> DiskError {
    var error = self
    if let shard { error.operation = "the write-ahead log waits for shard \(shard): \(operation)" }
    return error
  }
}
