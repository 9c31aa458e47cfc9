internal import Core
internal import Raft
internal import Replica

/// Pipelines unstored messages to several Redis channels, for a subscriber of these channels and one of a pattern.
///
/// A payload is `u` and the number of the message, which is its index in `sent`.
final class SimulatedRedisTicker: SimulatedClient {
  /// `SimulationPlan.options` lists them in `--unstored`.
  static let channels = (0..<6).map { "n/redis/\($0)" }

  let description = "the Redis ticker"
  let stalledUntil = Instant.zero
  let listeners = [
    SimulatedRedisListener(["SUBSCRIBE"] + channels), SimulatedRedisListener(["PSUBSCRIBE", "n/redis/*"]),
  ]
  var isStopped = false
  private(set) var sent: [(connection: Int, topic: Bytes, shard: Int, term: Term?)] = []
  private var socket: SimulatedSocket?
  private var connections = 0
  private var unanswered = 0

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !isStopped, !cluster.isHealing else { return }
    cluster.after(.milliseconds(cluster.clientRandom.below(1000))) { self.performNextAction(cluster) }
    for listener in listeners { listener.connect(to: self, cluster) }
    guard unanswered < 20 else { return }
    publish(
      to: (0...cluster.clientRandom.below(8)).map { _ in cluster.clientRandom.below(Self.channels.count) }, cluster)
  }

  func connect(to node: SimulatedMachine, _ cluster: SimulatedCluster) {
    socket?.close()
    let socket = cluster.connect(self, to: node, speaking: .redis)
    self.socket = socket
    connections += 1
    unanswered = 1
    cluster.send(Bytes("AUTH \(SimulatedUsers.applicationToken)\r\n"), through: socket)
  }

  /// Some of the messages get no reply.
  func publish(to channels: [Int], _ cluster: SimulatedCluster) {
    if socket == nil, let node = cluster.randomEdge { connect(to: node, cluster) }
    guard let socket else { return }
    var text = ""
    for channel in channels.map({ Self.channels[$0] }) {
      if cluster.clientRandom.below(4) == 0 { text += "CLIENT REPLY SKIP\r\n" } else { unanswered += 1 }
      text += "PUBLISH \(channel) u\(sent.count)\r\n"
      let topic = Bytes(cluster.plan.redisPrefix + channel)
      let shard = cluster.ledger.map.shard(of: topic).index
      sent.append((connections, topic, shard, cluster.leader(of: shard)?.status.raft.term))
    }
    cluster.send(Bytes(text), through: socket)
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) {
    unanswered -= bytes.array.count { $0 == UInt8(ascii: "\n") }
    guard bytes.array.contains(UInt8(ascii: "-")) else { return }
    socket?.close()
    connectionEnded(cluster)
  }

  func connectionEnded(_ cluster: SimulatedCluster) {
    socket = nil
    unanswered = 0
  }

  /// Whether a message may arrive after one that was sent later.
  fileprivate func mayFollow(_ number: Int, later: Int, _ cluster: SimulatedCluster) -> Bool {
    let message = sent[number]
    let other = sent[later]
    guard message.connection == other.connection else { return true }
    let shard = cluster.ledger.map.shard(of: message.topic)
    guard shard == cluster.ledger.map.shard(of: other.topic) else { return true }
    // A broker that leads for a second time can push a message that was on its way since the first time.
    if shard.index != message.shard, cluster.ledger.shards[shard.index].leaders.count > 1 { return true }
    return message.term == nil || message.term != cluster.leader(of: message.shard)?.status.raft.term
  }
}

/// Checks that the messages of the Redis ticker arrive at most once, and in their order.
final class SimulatedRedisListener: SimulatedClient {
  let description: String
  let stalledUntil = Instant.zero
  /// The messages of this connection.
  private(set) var received: [Int] = []
  private let command: [String]
  private weak var ticker: SimulatedRedisTicker?
  private var socket: SimulatedSocket?
  private var input: [UInt8] = []

  init(_ command: [String]) {
    self.command = command
    description = "the Redis client with \(command[0])"
  }

  fileprivate func connect(to ticker: SimulatedRedisTicker, _ cluster: SimulatedCluster) {
    guard socket == nil, let node = cluster.randomEdge else { return }
    let socket = cluster.connect(self, to: node, speaking: .redis)
    self.ticker = ticker
    self.socket = socket
    input = []
    received = []
    cluster.send(
      Bytes("AUTH \(SimulatedUsers.applicationToken)\r\n\(command.joined(separator: " "))\r\n"), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) { socket = nil }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    input += bytes.array
    var rest = input[...]
    while socket != nil, let ticker, let words = SimulatedRedisClient.removeValue(from: &rest) {
      input = Array(rest)
      if words[0].hasPrefix("-") { socket.take()?.close() }
      guard words[0].hasSuffix("message"), let number = Int(words[words.count - 1].dropFirst()) else { continue }
      if let other = received.suffix(100).first(where: {
        $0 == number || $0 > number && !ticker.mayFollow(number, later: $0, cluster)
      }) {
        throw CheckError("\(description) received the unstored message \(number) after message \(other)")
      }
      received.append(number)
      cluster.report.redisDeliveries += 1
    }
  }
}
