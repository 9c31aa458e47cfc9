internal import Core
internal import Placement

/// The memory size of each broker in the cluster. A broker that has gone down since this node started still counts:
/// when it returns, it must be able to load the state that the others have accepted.
struct BrokerMemories {
  private var bytes: [NodeID: Int] = [:]

  mutating func smallest(after status: StatusPage) -> Int {
    for report in status.reports { bytes[report.node] = Int(clamping: report.memory) }
    bytes = bytes.filter { node, _ in
      node == status.own.node || status.peers.member(node).map { $0.isBroker && !$0.status.hasEnded } == true
    }
    return bytes.values.min() ?? .max
  }
}
