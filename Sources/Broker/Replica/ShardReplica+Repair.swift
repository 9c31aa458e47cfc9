internal import Core
internal import FeatureKit
public import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Stops the replica for a repair or after a failure, and starts it again with a new log.
extension ShardReplica {
  /// Handles damage to the log, or to the stored term and vote.
  func handleDamage(_ reason: String, into output: inout ReplicaOutput) {
    // A single replica has no source for a repair. Its intact data can still be read.
    if !isOnlyReplica { beginRepair(.damaged(reason), into: &output) }
  }

  /// Ends this replica's participation in the shard.
  func beginRepair(_ cause: RepairCause, isStored: Bool = false, into output: inout ReplicaOutput) {
    guard failure == nil, repair.isNew(cause) else { return }
    stopServing(into: &output)
    endFeeds(into: &output)
    repair.begin(cause, isStored: isStored, into: &output)
    answers.refuseUncommitted(.unknownOutcome, into: &output)
  }

  /// Stops the shard after a failure. Waiting requests are refused, because their data will never be known to be
  /// durable.
  func fail(_ reason: String, into output: inout ReplicaOutput) {
    guard failure == nil else { return }
    failure = reason
    stopServing(into: &output)
    endFeeds(into: &output)
    consensus.removeAll()
    output.facts.append(.journalFailed(reason))
    // The other replicas may have what was appended.
    answers.refuseUncommitted(isOnlyReplica ? .journalFailed(reason) : .unknownOutcome, into: &output)
    admission.gate.reset()
    refuseWaiting(.journalFailed(reason), into: &output)
  }

  /// The error that has stopped the journal. A replica that is opened from the same files may work.
  public var diskFailure: DiskError? { if case .failed(let error) = store.log.admission { error } else { nil } }

  /// Call this before a new replica takes the place of this failed one, so that no edge goes on waiting for it.
  public func retire(into output: inout ReplicaOutput) {
    answerProofRequests()
    refuseReads(into: &output)
    sendFeatureReplies(into: &output)
    endFeeds(into: &output)
  }

  /// Continues when the disk has a snapshot of the leader, or an empty log for a repair.
  func stateReplaced(into output: inout ReplicaOutput) {
    comparer = EntryComparer(store)
    check = DiskCheck(settings, store, at: clock)
    maintenance.restart()
    let snapshot = transfers.endInstalling()
    store.restart(with: snapshot?.state ?? ShardState(tables: settings.emptyTables), settings, at: clock)
    learnMapOfLog(into: &output)
    endEpochIfSplit(into: &output)
    if let snapshot {
      return group.snapshotInstalled(snapshot.mark, time: snapshot.state.time, at: clock, into: &consensus)
    }
    consensus.removeAll()
    transfers.cancelReads()
    group = repair.rejoin(at: clock, into: &output)
  }

  func logRestartRefused(into output: inout ReplicaOutput) {
    guard let snapshot = transfers.endInstalling() else { return repair.wipeRefused() }
    group.snapshotInstallFailed(snapshot.mark)
    beginRepair(.damaged("the disk has no space for the log from the leader"), into: &output)
  }
}
