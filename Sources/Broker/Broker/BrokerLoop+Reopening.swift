internal import Core
internal import Disks
internal import Hosting
internal import Journal
internal import Replica

/// Tracks a disk failure of one shard, and schedules the attempts to reopen its replica.
struct Outage {
  /// A disk can fail again right after each reopening. So the retry delay is reset only after this long without a
  /// failure.
  static let probation = TimeSpan.seconds(60)
  /// A file that cannot be read for this long, while the disk works otherwise, has a bad sector.
  static let longestUnreadable = TimeSpan.seconds(60)
  static let leaderValidity = TimeSpan.seconds(2)

  var retry = RetrySchedule(first: .milliseconds(200), longest: .seconds(4))
  var failedAt: Instant
  /// The error of the last attempt, and since when the attempts have failed with that error.
  var obstacle: (error: DiskError, since: Instant)?
  /// When this replica last got a message from a leader on another broker.
  var leaderHeardAt: Instant?

  /// Whether to give up the local files and copy the shard again: reads have failed for 60 s, and a leader is available
  /// to copy from.
  func needsNewCopy(at now: Instant) -> Bool {
    guard let (error, since) = obstacle, error.kind == .failed, error.operation == "read", let leaderHeardAt else {
      return false
    }
    return now - since >= Self.longestUnreadable && now - leaderHeardAt < Self.leaderValidity
  }
}

/// Reopens a replica after a disk error.
///
/// After a failed write or sync, the content of the files is unknown, so the replica must not continue from its state
/// in memory. A new replica is opened from the files, as after a crash, which Raft and the journal must survive at any
/// moment anyway. Until that succeeds, the failed replica stays in place: it reports the error, and still answers reads
/// if it is the shard's only replica.
///
/// ```
///   writer: close the files, replay a failed write-ahead log ─▶ thread for folders: open ─▶ this loop: exchange the replicas
/// ```
extension BrokerLoop {
  func reopenIfDue(_ shard: HostedShard, at now: Instant) {
    guard shard.replica.diskFailure != nil else {
      if let outage = shard.outage, now - outage.failedAt >= Outage.probation { shard.outage = nil }
      return
    }
    if shard.outage == nil {
      shard.outage = Outage(failedAt: now)
      shard.outage?.retry.failed(at: now)
    }
    // Opening can read gigabytes before its first write fails, so it waits while the probe fails.
    guard let outage = shard.outage, outage.retry.isDue(at: now), shard.batchesInProgress == 0, !isClosing,
      !isNodeStarting, store.probe.findings.failure == nil, shardsWaitingForFiles.insert(shard.id).inserted
    else { return }
    let setsAside = outage.needsNewCopy(at: now)
    // With the old seed, the replica would repeat the numbers of its earlier repairs.
    let seed = seed ^ UInt64(truncatingIfNeeded: now.nanoseconds)
    journals.detach(shard.id.index) { [postToSelf, store, settings, id = shard.id] problem in
      if let problem { return postToSelf(.reopened(id, .failure(.shard(id, .disk(problem))))) }
      store.folders.perform {
        guard !store.isStopping else { return }
        let result = Result { () throws(BrokerError) in
          try store.reopen(id, settingAside: setsAside, settings, seed: seed, at: now)
        }
        postToSelf(.reopened(id, result))
      }
    }
  }

  func finishReopening(_ id: ShardID, _ result: Result<CreatedReplica, BrokerError>, at now: Instant) {
    shardsWaitingForFiles.remove(id)
    guard let failed = shard(id), var outage = failed.outage, !isClosing else { return }
    outage.retry.failed(at: now)
    outage.failedAt = now
    switch result {
    case .failure(let error):
      if outage.obstacle == nil { onReplicaChange(id, .stillFailing("\(error)")) }
      if error.diskError != outage.obstacle?.error { outage.obstacle = error.diskError.map { ($0, now) } }
      failed.outage = outage
    case .success(let created):
      failed.replica.retire(into: &output)
      collectOutput(of: failed)
      unregister(failed)
      outage.obstacle = nil
      created.shard.outage = outage
      output = created.output
      register(created.shard)
      onReplicaChange(id, .reopened)
    }
  }
}

extension BrokerStore {
  fileprivate func reopen(_ id: ShardID, settingAside: Bool, _ settings: BrokerSettings, seed: UInt64, at now: Instant)
    throws(BrokerError) -> CreatedReplica
  {
    do throws(DataDirectoryError) {
      if settingAside { try directory.setAside(id) }
      try directory.syncFolder(of: id)
    } catch { throw .directory(error) }
    var output = ReplicaOutput()
    let shard = try HostedShard(opening: id, .again, in: self, settings, seed: seed, at: now, into: &output)
    if let error = shard.replica.diskFailure { throw .shard(id, .disk(error)) }
    return CreatedReplica(shard: shard, output: output)
  }
}
