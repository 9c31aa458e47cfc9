internal import Core

/// The memory of the cluster's brokers. A broker that has gone down since this node started still counts: when it
/// returns, it must load what the others have accepted.
struct BrokerMemories {
  private var bytes: [NodeID: Int] = [:]
  private(set) var smallest: Int?

  /// Returns whether `smallest` has changed.
  mutating func update(_ status: StatusPage) -> Bool {
    for report in status.reports { bytes[report.node] = Int(clamping: report.memory) }
    bytes = bytes.filter { node, _ in
      node == status.own.node || status.peers.member(node).map { $0.isBroker && $0.status != .left } == true
    }
    let before = exchange(&smallest, with: bytes.values.min())
    return smallest != before
  }
}
