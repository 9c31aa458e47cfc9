internal import Core
internal import Disks
internal import Hosting
internal import Journal
internal import Placement
internal import Raft
internal import Replica
internal import ShardAPI

/// Creates and deletes replicas while the node runs. Either takes up to a dozen syncs, so another thread does the work.
/// On a slow disk, an event loop that waited for the syncs would lose the leadership of its other shards.
///
/// ```
///   leader's first message ─▶ create an empty replica; it becomes a member when the log contains the change
///   leader's `deleteReplica` ─▶ close the journal ─▶ remove it from the list of held shards ─▶ delete the files
/// ```
extension BrokerLoop {
  /// Creates a replica for a shard that this node does not have, when its leader sends the first message. This is how a
  /// new member learns that it is one. The leader repeats its messages until the replica exists.
  func createReplica(_ id: ShardID, for message: ReplicaMessage, at now: Instant) {
    guard case .raft(let raft, _) = message, !isClosing, needsEmptyReplica(of: id, for: raft, at: now) else { return }
    guard creationRetries[id]?.isDue(at: now) ?? true, deletionRetries[id] == nil else { return }
    guard shardsWaitingForFiles.insert(id).inserted else { return }
    store.folders.perform { [postToSelf, store, settings, seed] in
      guard !store.isStopping else { return }
      let result = Result { () throws(BrokerError) -> CreatedReplica? in
        guard !store.directory.state.shards.held.contains(id) else { return nil }
        do throws(DataDirectoryError) { try store.directory.beginCreating(id) } catch { throw .directory(error) }
        return try store.addReplica(of: id, settings, seed: seed, at: now)
      }
      postToSelf(.created(id, result))
    }
  }

  func finishCreating(_ id: ShardID, _ result: Result<CreatedReplica?, BrokerError>, at now: Instant) {
    shardsWaitingForFiles.remove(id)
    switch result {
    case .success(let created):
      // The next start finds the empty replica.
      guard let created, !isClosing else { return }
      output = created.output
      register(created.shard)
      creationRetries[id] = nil
      onReplicaChange(id, .created)
    case .failure(let error):
      // A later message of the leader causes another attempt.
      creationRetries[id, default: RetrySchedule(first: .milliseconds(200), longest: .seconds(5))].failed(at: now)
      onReplicaChange(id, .failed("\(error)"))
    }
  }

  func execute(_ order: PlacementOrder, for id: ShardID, at now: Instant) {
    guard let shard = shard(id), !isClosing else { return }
    switch order {
    case .step(let step):
      shard.replica.perform(step, at: now, into: &output)
      collectOutput(of: shard)
    case .dismiss(let node):
      let status = shard.replica.status
      guard status.isServing, !status.raft.membership.isJoint, !status.raft.membership.contains(node) else { return }
      guard !shard.replica.splits.isSplitting else { return }
      postOrder(node, id, .deleteReplica(term: status.raft.term, last: status.raft.last))
    case .deleteReplica(let term, let last):
      let status = shard.replica.status
      // No other replica has the messages of a diverged replica, so an operator must decide whether to delete it.
      if case .diverged = status.condition { return }
      guard !shard.replica.splits.isLogNeededForBirth, !shardsWaitingForFiles.contains(id) else { return }
      // If this replica knows of a newer term or entry, it may be a member again.
      guard !status.isServing, status.raft.term <= term, status.raft.term < term || status.raft.last <= last else {
        return
      }
      deleteReplica(shard)
    }
  }

  private func deleteReplica(_ shard: HostedShard) {
    unregister(shard)
    deleteFiles(of: shard.id)
    onReplicaChange(shard.id, .deleted)
  }

  /// Deletes a replica's files. Writes in progress finish first, and the results of reads are dropped. A crash before
  /// the list of held shards changes only brings back the intact replica.
  private func deleteFiles(of id: ShardID) {
    guard shardsWaitingForFiles.insert(id).inserted else { return }
    journals.detach(id.index) { [postToSelf, store] problem in
      if let problem { return postToSelf(.removed(id, .unusable(store.directory.path, problem))) }
      store.folders.perform {
        do throws(DataDirectoryError) { try store.directory.release(id) } catch {
          return postToSelf(.removed(id, error))
        }
        postToSelf(.removed(id, nil))
      }
    }
  }

  func finishDeleting(_ id: ShardID, _ problem: DataDirectoryError?, at now: Instant) {
    shardsWaitingForFiles.remove(id)
    guard let problem else { return deletionRetries[id] = nil }
    deletionRetries[id, default: RetrySchedule(first: .seconds(1), longest: .seconds(5))].failed(at: now)
    onReplicaChange(id, .failed("\(problem)"))
  }

  /// Retries deletions that have failed. The replica is no longer reported, so no leader would repeat the order.
  func repeatFailedDeletions(at now: Instant) {
    for id in deletionRetries.filter({ $0.value.isDue(at: now) }).keys.sorted() { deleteFiles(of: id) }
  }
}

extension BrokerStore {
  /// Opens a replica that is new here, and adds it to the held shards. Call this on the thread for folders.
  func addReplica(
    of id: ShardID, _ settings: BrokerSettings, seed: UInt64, newborn: NewbornState? = nil, at now: Instant
  ) throws(BrokerError)
    -> CreatedReplica
  {
    var output = ReplicaOutput()
    let shard = try HostedShard(
      opening: id, .newHere, in: self, settings, seed: seed, newborn: newborn, at: now, into: &output)
    do throws(DataDirectoryError) { try directory.hold(id, of: settings.shardMap) } catch { throw .directory(error) }
    return CreatedReplica(shard: shard, output: output)
  }
}

/// A change to a replica on this node, for the log.
public enum ReplicaChange: Hashable, Sendable {
  /// Created empty. It copies all data from the leader.
  case created
  /// Created by a split, from the replica of its parent.
  case born
  /// No longer a member. Its data is deleted.
  case deleted
  /// The replica could not be created or deleted.
  case failed(String)
  /// The replica was reopened from its files after a disk error.
  case reopened
  /// The first attempt to reopen the replica has failed.
  case stillFailing(String)
}
