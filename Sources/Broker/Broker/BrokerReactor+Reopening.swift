internal import Core
internal import Disks
internal import Hosting
internal import Journal
internal import Replica

/// The time during which the disk fails for one shard.
struct Outage {
  /// A disk can fail again right after each opening. So the pauses are reset only after this time without a failure.
  static let probation = TimeSpan.seconds(60)
  /// A file that cannot be read for this long, while the disk works otherwise, has a bad sector.
  static let longestUnreadable = TimeSpan.seconds(60)
  static let leaderValidity = TimeSpan.seconds(2)

  var retry = RetrySchedule(first: .milliseconds(200), longest: .seconds(4))
  var failedAt: Instant
  /// The error of the last attempt, and since when the attempts have had it.
  var obstacle: (error: DiskError, since: Instant)?
  /// When a leader on another broker last called this replica.
  var leaderHeardAt: Instant?

  /// Whether only a new copy from the other brokers can help.
  func needsNewCopy(at now: Instant) -> Bool {
    guard let (error, since) = obstacle, error.kind == .failed, error.operation == "read", let leaderHeardAt else {
      return false
    }
    return now - since >= Self.longestUnreadable && now - leaderHeardAt < Self.leaderValidity
  }
}

/// Brings back a replica whose disk has returned an error.
///
/// After a failed write or sync, nobody knows what the files contain, so the replica must not go on from its memory. A
/// new one is made from the files, as after a crash, which consensus and the journal survive at any moment anyway. Until
/// that has succeeded, the failed one stays: it reports the error, and a single replica still answers reads.
///
/// ```
///   writer: close the files, replay a failed group log ─▶ thread for folders: open ─▶ this loop: exchange the replicas
/// ```
extension BrokerReactor {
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
