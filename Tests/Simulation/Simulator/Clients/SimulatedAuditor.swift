internal import Access
internal import Core

/// An administrator who reads the system topics as lines of JSON, and must get each stored message once and in order.
///
/// No wildcard matches these topics, so no other subscriber would notice if they were skipped.
final class SimulatedAuditor: SimulatedClient {
  /// It has all system topics, whatever splits follow.
  private static let shard = ShardID(0)

  let description = "the auditor"
  let stalledUntil = Instant.zero
  private(set) var seen = Offset.zero
  private var socket: SimulatedSocket?
  private var exchange = HTTPExchange()
  private var line: [UInt8] = []
  private var isFinished = false

  func stayConnected(_ cluster: SimulatedCluster) {
    guard !isFinished else { return }
    cluster.after(.seconds(1)) { self.stayConnected(cluster) }
    guard socket == nil, let id = cluster.id, let edge = cluster.randomEdge else { return }
    exchange = HTTPExchange()
    line = []
    let topics = EventTopics.all.map { "&topic=\($0)" }.joined()
    let target = "/v1/events?cursor=\(Cursor(cluster: id, positions: [Position(Self.shard, seen)]))\(topics)"
    let socket = cluster.connect(self, to: edge)
    self.socket = socket
    cluster.send(HTTPExchange.request("GET", target, ["Accept: application/x-ndjson"]), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) { socket.take()?.close() }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    exchange.receive(bytes)
    while socket != nil {
      switch try exchange.next() {
      case .needMore: return
      case .head(200): break
      case .head(503), .end: connectionEnded(cluster)
      case .head(let status): throw CheckError("\(description) received the unexpected status \(status)")
      case .body(let piece):
        for byte in piece.withUnsafeBytes({ [UInt8]($0) }) {
          if byte == UInt8(ascii: "\n") { try finishLine(cluster) } else { line.append(byte) }
        }
      }
    }
  }

  private func finishLine(_ cluster: SimulatedCluster) throws(CheckError) {
    defer { line = [] }
    guard !line.isEmpty, let text = try ReceivedJSON.members(of: Bytes(line))["position"] else { return }
    let position = try ReceivedJSON.position(text)
    let next = unread(upTo: position.offset, cluster).first
    guard let next, position == Position(Self.shard, next.offset) else {
      let expected = next.map { "offset \($0.offset) of \($0.topic.text)" } ?? "nothing"
      throw CheckError("after offset \(seen), \(description) received \(position) instead of \(expected)")
    }
    seen = position.offset
  }

  /// A failure that was removed is not required. It still arrives, at `end`, if it was read before its removal.
  private func unread(upTo end: Offset, _ cluster: SimulatedCluster) -> [RetentionCheck.Message] {
    cluster.retentionCheck.messages(of: Self.shard, after: seen, upTo: end).filter {
      AccessEvent.administrativeTopics.contains($0.topic.text)
        && ($0.offset == end || !cluster.ledger.removedFailures.contains($0.offset))
    }
  }

  func finish(_ cluster: SimulatedCluster) throws {
    let last = unread(upTo: Offset(.max), cluster).last?.offset ?? seen
    try cluster.wait(until: "\(description) has received offset \(last)") {
      unread(upTo: Offset(.max), cluster).allSatisfy { $0.offset > last }
    }
    isFinished = true
    connectionEnded(cluster)
  }
}
