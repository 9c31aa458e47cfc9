internal import Core
internal import Journal
internal import Raft

/// Handles a leader that lacks entries which are committed here.
///
/// This happens only if at least half of a shard's replicas have lost what they acknowledged, and have elected a leader without the others. This
/// replica would delete the last copy if it followed that leader. It therefore stops: it does not vote, acknowledge or serve, and keeps its log
/// unchanged. This remains so after a restart, until an operator discards this version. Then the replica is repaired like a damaged one.
extension ShardReplica {
  /// Handles a contradiction between this replica's log and that of a leader.
  func diverge(_ divergence: Divergence, into output: inout ReplicaOutput) {
    guard failure == nil, repair?.isDiverged != true else { return }
    guard hasUniqueData(from: divergence.offset) else {
      return beginRepair("the other replicas have lost entries of elections that this one has, but no messages", into: &output)
    }
    stop(divergence, into: &output)
    log.saveDivergence(divergence, into: &output.disk)
  }

  /// Whether there is a message or a command at or after `offset`, as far as memory reaches. The log of an idle shard contains only entries of
  /// consensus itself, which can be lost.
  private func hasUniqueData(from offset: Offset) -> Bool {
    var next = offset
    while next <= lastAppended {
      guard let batch = batch(holding: next) else { return true }
      let isOwn = batch.withUnsafeBytes { memory in
        for entry in RecordSequence(trusting: memory) where entry.offset >= next {
          guard entry.kind == .noOp || entry.kind == .membership else { return false }
          next = entry.offset.next
        }
        return true
      }
      guard isOwn else { return true }
    }
    return false
  }

  /// Handles a divergence that was found on the disk at the start.
  func restoreDivergence(_ divergence: Divergence, into output: inout ReplicaOutput) {
    guard divergence.acceptsClusterVersion else { return stop(divergence, into: &output) }
    beginRepair("its version was discarded in favor of the other replicas", into: &output)
    repair?.divergence = divergence
  }

  private func stop(_ divergence: Divergence, into output: inout ReplicaOutput) {
    var repair = RepairState(reason: "diverged", incident: random.next())
    repair.divergence = divergence
    stopParticipating(repair, into: &output)
    output.facts.append(.diverged(divergence))
  }

  /// Writes the divergence to the disk again after the disk was full. Otherwise the replica would have to detect it again after a restart.
  func saveDivergence(into output: inout ReplicaOutput) {
    guard needsDivergenceSave, failure == nil, let divergence = repair?.divergence else { return }
    needsDivergenceSave = false
    log.saveDivergence(divergence, into: &output.disk)
  }
}
