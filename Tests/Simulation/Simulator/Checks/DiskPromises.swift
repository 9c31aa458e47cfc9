internal import Core
internal import Raft
internal import Replica

/// What the replicas on one disk must still know after a restart, unless they report damage. If they forget it, clients
/// notice that only after several more faults, which few seeds have.
struct DiskPromises {
  /// The last term in which each replica has given its vote to another one.
  private var votedTerms: [ShardID: Term] = [:]
  /// What was committed and durable just before a file was damaged.
  private var stored: [ShardID: Offset] = [:]

  mutating func record(_ message: ReplicaMessage, of shard: ShardID) {
    if case .raft(.voteReply(let reply), _) = message, reply.isGranted { votedTerms[shard] = reply.term }
  }

  mutating func record(_ status: RaftStatus, of shard: ShardID) {
    stored[shard] = min(status.committed, status.durable)
  }

  mutating func remove(_ shard: ShardID) {
    votedTerms[shard] = nil
    stored[shard] = nil
  }

  /// Checks a replica that was just opened.
  mutating func check(_ status: ReplicaStatus, of shard: ShardID, on name: String) throws(CheckError) {
    defer { remove(shard) }
    guard status.condition == .ok else { return }
    if let term = votedTerms[shard], status.raft.term < term {
      throw CheckError("\(name) has forgotten its vote in term \(term) of shard \(shard)")
    }
    if let offset = stored[shard], status.raft.last < offset {
      throw CheckError(
        "\(name) has lost the offsets \(status.raft.last.next) to \(offset) of shard \(shard), but reports no damage")
    }
  }
}
