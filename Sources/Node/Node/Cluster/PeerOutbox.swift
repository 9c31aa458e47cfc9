internal import Core
internal import Raft
internal import Replica
internal import Wire

/// Collects the messages of one event loop for other nodes during a turn. It combines the heartbeats of all shards for the
/// same node.
struct PeerOutbox {
  private struct Batch {
    let node: NodeID
    var messages: [NodeMessage] = []
    var heartbeats: [ShardHeartbeat] = []
  }

  private var batches: [Batch] = []

  mutating func add(_ message: ReplicaMessage, of shard: ShardID, to node: NodeID) {
    if ShardHeartbeat.canCarry(message) {
      batches[index(of: node)].heartbeats.append(ShardHeartbeat(shard: shard, message: message))
    } else {
      add(.replica(shard, message), to: node)
    }
  }

  mutating func add(_ message: NodeMessage, to node: NodeID) { batches[index(of: node)].messages.append(message) }

  private mutating func index(of node: NodeID) -> Int {
    if let existing = batches.firstIndex(where: { $0.node == node }) { return existing }
    batches.append(Batch(node: node))
    return batches.count - 1
  }

  mutating func removeAll(_ body: (NodeID, [NodeMessage]) -> Void) {
    guard !batches.isEmpty else { return }
    for batch in batches {
      var messages = batch.messages
      for start in stride(from: 0, to: batch.heartbeats.count, by: WireLimits.heartbeats) {
        messages.append(
          .heartbeats(Array(batch.heartbeats[start..<min(start + WireLimits.heartbeats, batch.heartbeats.count)])))
      }
      body(batch.node, messages)
    }
    batches.removeAll(keepingCapacity: true)
  }
}
