internal import Core
internal import Disks
internal import Feeds
internal import Hosting
internal import Placement
internal import Raft
internal import Replica

/// Creates and deletes replicas while the node runs.
///
/// ```
///   leader's first message ─▶ create an empty replica; it becomes a member when the log contains the change
///   leader's `deleteReplica` ─▶ remove it from the list of held shards ─▶ close the journal ─▶ delete the files
/// ```
extension BrokerReactor {
  /// Creates a replica for a shard that this node does not have, when its leader sends the first message. This is how a
  /// new member learns that it is one.
  func createReplica(_ id: ShardID, for message: ReplicaMessage, at now: Instant) -> HostedShard? {
    guard case .raft(let raft, _) = message, raft.isFromLeader, !isClosing, !shardsBeingDeleted.contains(id) else { return nil }
    guard creationRetries[id]?.isDue(at: now) ?? true else { return nil }
    do throws(BrokerError) {
      let shard = try open(id, isNewHere: true, at: now)
      do throws(DataDirectoryError) { try store.heldShards?.add(id) } catch { throw .directory(error) }
      register(shard)
      creationRetries[id] = nil
      onReplicaChange(id, .created)
      return shard
    } catch {
      // A later message of the leader causes another attempt. The output of this one must not be taken for that of another shard.
      output.removeAll()
      creationRetries[id, default: RetrySchedule(first: .milliseconds(200), longest: .seconds(5))].failed(at: now)
      onReplicaChange(id, .failed("\(error)"))
      return nil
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
      postOrder(node, id, .deleteReplica(term: status.raft.term, last: status.raft.last))
    case .deleteReplica(let term, let last):
      let status = shard.replica.status
      // No other replica has its diverged messages, so an operator must decide.
      if case .diverged = status.condition { return }
      // If this replica knows of a newer term or entry, it may be a member again.
      guard !status.isServing, status.raft.term <= term, status.raft.term < term || status.raft.last <= last else { return }
      deleteReplica(shard)
    }
  }

  private func deleteReplica(_ shard: HostedShard) {
    let id = shard.id
    do throws(DataDirectoryError) {
      try store.heldShards?.remove(id)
    } catch {
      return onReplicaChange(id, .failed("\(error)"))
    }
    hosted.removeAll { $0 === shard }
    shardsByNumber[id.index] = nil
    changedShards.removeAll { $0 === shard }
    journalBatches.removeAll { $0.journal == id.index }
    shardsBeingDeleted.insert(id)
    let (post, reader, directory) = (postToSelf, store.reader, store.directory)
    journals.detach(id.index) {
      reader.perform {
        do throws(DataDirectoryError) {
          try directory.remove(id)
          post(.removed(id, nil))
        } catch {
          post(.removed(id, error))
        }
      }
    }
    onReplicaChange(id, .deleted)
  }
}

/// A change to a replica on this node, for the log.
public enum ReplicaChange: Hashable, Sendable {
  /// Created empty. It copies all data from the leader.
  case created
  /// No longer a member. Its data is deleted.
  case deleted
  case failed(String)
}
