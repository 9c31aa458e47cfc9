internal import Core
internal import Feeds
internal import Replica

/// A message between nodes.
enum NetworkMessage {
  case replica(shard: Int, ReplicaMessage, from: NodeID)
  case request(shard: Int, ShardRequest)
  case replies([ShardReply])
}

/// A message in flight.
struct Envelope {
  var from: Int
  var to: Int
  /// The number of the link between an edge and a broker. Messages of a closed link do not arrive. 0 between brokers.
  var link: UInt32
  var message: NetworkMessage
}

/// How fast and how reliable the network is.
struct NetworkConditions {
  /// Lost messages between brokers, per 10,000.
  var loss = 0
  /// Duplicated messages between brokers, per 10,000.
  var duplication = 0
  /// Messages that take up to 100 times as long, per 10,000.
  var stragglers = 0
  var delayMicroseconds = 300
  var jitterMicroseconds = 500
}

/// Which nodes can reach each other, and how long messages take. Nodes are numbered: brokers first, then edges.
struct SimulatedNetwork {
  let nodes: Int
  var conditions = NetworkConditions()
  private var blocked: [Int32]
  /// When the last message of each direction arrives. Messages between an edge and a broker keep their order.
  private var lastArrival: [Instant]

  init(nodes: Int) {
    self.nodes = nodes
    blocked = [Int32](repeating: 0, count: nodes * nodes)
    lastArrival = [Instant](repeating: .zero, count: nodes * nodes)
  }

  func isBlocked(_ from: Int, _ to: Int) -> Bool { blocked[from * nodes + to] > 0 }

  /// Blocks one direction. Partitions can overlap: the direction opens when all of them have ended.
  mutating func block(_ from: Int, _ to: Int) { blocked[from * nodes + to] += 1 }
  mutating func unblock(_ from: Int, _ to: Int) { blocked[from * nodes + to] -= 1 }
  mutating func unblockAll() { for index in blocked.indices { blocked[index] = 0 } }

  mutating func delay(_ random: inout SeededGenerator) -> TimeSpan {
    var microseconds = conditions.delayMicroseconds + random.below(conditions.jitterMicroseconds + 1)
    if conditions.stragglers > 0, random.below(10_000) < conditions.stragglers { microseconds *= 1 + random.below(100) }
    return TimeSpan(nanoseconds: Int64(microseconds) * 1000)
  }

  /// The arrival time of a message that is sent now between an edge and a broker.
  mutating func arrivalInOrder(_ from: Int, _ to: Int, at now: Instant, _ random: inout SeededGenerator) -> Instant {
    let index = from * nodes + to
    lastArrival[index] = max(lastArrival[index], now + delay(&random))
    return lastArrival[index]
  }
}
