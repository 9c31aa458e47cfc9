internal import Core

/// Publishes bursts to one topic over a WebSocket, without waiting for results. Checks that the messages which are
/// acknowledged on one connection are stored in the order in which it sent them.
final class SimulatedBurstPublisher: SimulatedClient {
  /// With more messages on their way, a long outage would only fill the ledger.
  private static let mostUnanswered = 40
  private static let topic = 0

  let description = "the publisher of bursts"
  let stalledUntil = Instant.zero
  private var socket: SimulatedSocket?
  private var upgrade = HTTPExchange()
  private var frames: WebSocketInput?
  private var unanswered = 0
  /// Of this connection. The numbers of its messages ascend.
  private var acknowledged: [(message: UInt32, offset: Offset)] = []
  private(set) var acknowledgedCount = 0

  var isConnected: Bool { frames != nil }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    // Each message arrives in a turn of its own, and so becomes a batch.
    let isInBurst = cluster.clientRandom.below(6) > 0
    cluster.after(.milliseconds(1 + cluster.clientRandom.below(isInBurst ? 4 : 2000))) {
      self.performNextAction(cluster)
    }
    if socket == nil, let edge = cluster.randomEdge { connect(to: edge, cluster) }
    publish(cluster)
  }

  func connect(to edge: SimulatedMachine, _ cluster: SimulatedCluster) {
    let socket = cluster.connect(self, to: edge)
    self.socket = socket
    cluster.send(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1"), through: socket)
  }

  func publish(_ cluster: SimulatedCluster) {
    guard let socket, isConnected, unanswered < Self.mostUnanswered else { return }
    unanswered += 1
    let operation = cluster.operation(publishing: cluster.nextMessage, to: Self.topic)
    cluster.nextMessage += 1
    cluster.send(WebSocketInput.frame(operation), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) {
    socket = nil
    upgrade = HTTPExchange()
    frames = nil
    unanswered = 0
    acknowledged = []
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    var received = bytes
    if frames == nil {
      upgrade.receive(bytes)
      guard case .head(let status) = try upgrade.next() else { return }
      // A node that drains or has no cluster yet refuses the upgrade.
      guard status == 101 else {
        socket?.close()
        return connectionEnded(cluster)
      }
      received = exchange(&upgrade.input, with: ByteBuffer()).freeze()
      frames = WebSocketInput()
    }
    for text in try frames!.receive(received) {
      let members = try ReceivedJSON.members(of: text)
      guard let message = members["ref"].flatMap({ UInt32($0) }) else { continue }
      unanswered -= 1
      if members["op"] == "published" {
        try check(message, at: try ReceivedJSON.position(members["position"] ?? ""), cluster)
      } else if members["outcome"] == "refused" {
        cluster.ledger.forbid(message)
      } else {
        cluster.lastUnconfirmedPublish = cluster.now
      }
    }
  }

  private func check(_ message: UInt32, at position: Position, _ cluster: SimulatedCluster) throws(CheckError) {
    try cluster.ledger.checkAcknowledgement(message, at: position, expectedHead: nil)
    if let other = acknowledged.first(where: { ($0.message < message) != ($0.offset < position.offset) }) {
      throw CheckError(
        "the messages \(other.message) and \(message) of one connection were stored out of order, at the offsets "
          + "\(other.offset) and \(position.offset)")
    }
    acknowledged.append((message, position.offset))
    acknowledgedCount += 1
  }
}
