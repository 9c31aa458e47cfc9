internal import Core
internal import Placement

extension NodeReport {
  func encode(age: TimeSpan, into buffer: inout ByteBuffer) {
    let start = buffer.count
    buffer.append(littleEndian: UInt32(0))
    buffer.append(littleEndian: UInt32(clamping: age.nanoseconds / 1_000_000))
    buffer.append(littleEndian: node.value)
    for number in [connections, published, delivered, publishRate, deliverRate] { buffer.append(littleEndian: number) }
    append(json, to: &buffer)
    buffer.append(littleEndian: UInt16(clamping: problems.count))
    for text in problems.prefix(Int(UInt16.max)) { append(Bytes(text), to: &buffer) }
    buffer.append(littleEndian: UInt16(clamping: shards.count))
    for shard in shards { append(shard, to: &buffer) }
    buffer.append(littleEndian: behind)
    latencies.encode(into: &buffer)
    buffer.append(littleEndian: systemTime.milliseconds)
    buffer.append(littleEndian: clusterTime?.milliseconds ?? 0)
    buffer.append(littleEndian: mqttClients)
    buffer.append(littleEndian: retained)
    append(unreachable, to: &buffer)
    buffer.store(littleEndian: UInt32(buffer.count - start), at: start)
  }

  private func append(_ shard: Shard, to buffer: inout ByteBuffer) {
    buffer.append(littleEndian: shard.id.value)
    buffer.append(UInt8(shard.isLeader ? 1 : 0) | UInt8(shard.lacksReplica ? 2 : 0))
    for number in [shard.term, shard.committed, shard.topics] { buffer.append(littleEndian: number) }
    append(shard.json, to: &buffer)
    buffer.append(shard.condition.code)
    append(shard.leader.map { [$0] } ?? [], to: &buffer)
    append(shard.voters, to: &buffer)
    append(shard.leaderStatus, to: &buffer)
  }

  private func append(_ nodes: [NodeID], to buffer: inout ByteBuffer) {
    buffer.append(UInt8(clamping: nodes.count))
    for node in nodes.prefix(255) { buffer.append(littleEndian: node.value) }
  }

  private func append(_ situation: ShardStatus?, to buffer: inout ByteBuffer) {
    guard let situation else { return buffer.append(UInt8(0)) }
    buffer.append(UInt8(situation.isChanging ? 3 : 1))
    buffer.append(littleEndian: situation.load)
    buffer.append(littleEndian: situation.committed.value)
    buffer.append(littleEndian: situation.replicated.value)
    append(situation.voters, to: &buffer)
    append(situation.missingVoters, to: &buffer)
    buffer.append(UInt8(clamping: situation.learners.count))
    for learner in situation.learners.prefix(255) {
      buffer.append(littleEndian: learner.id.value)
      buffer.append(UInt8(learner.isCaughtUp ? 1 : 0))
    }
  }

  private func append(_ bytes: Bytes, to buffer: inout ByteBuffer) {
    buffer.append(littleEndian: UInt32(bytes.count))
    buffer.append(bytes)
  }
}

/// Decodes a sequence of reports. Stops at the first invalid one.
struct NodeReportDecoder {
  private let bytes: Bytes
  private var position = 0

  init(_ bytes: Bytes) { self.bytes = bytes }

  mutating func next() -> (NodeReport, age: TimeSpan)? {
    let start = position
    guard let length = integer(4), length >= 8, start + Int(length) <= bytes.count, let age = integer(4), let node = integer(8) else { return nil }
    var report = NodeReport(node: NodeID(node), json: Bytes())
    guard let connections = integer(8), let published = integer(8), let delivered = integer(8), let publishRate = integer(8),
      let deliverRate = integer(8), let json = byteField(), let reasons = integer(2)
    else { return nil }
    report.connections = connections
    report.published = published
    report.delivered = delivered
    report.publishRate = publishRate
    report.deliverRate = deliverRate
    report.json = json
    for _ in 0..<reasons {
      guard let text = byteField() else { return nil }
      report.problems.append(text.withUnsafeBytes { String(decoding: $0, as: UTF8.self) })
    }
    guard let count = integer(2) else { return nil }
    for _ in 0..<count {
      guard let shard = decodeShard(of: report.node) else { return nil }
      report.shards.append(shard)
    }
    let end = start + Int(length)
    guard let behind = integer(8), decodeLatencies(into: &report), let systemTime = integer(8), let clusterTime = integer(8),
      let clients = integer(8), let retained = integer(8), let unreachable = nodes(), position <= end
    else { return nil }
    report.behind = behind
    report.systemTime = WallTime(milliseconds: Int64(bitPattern: systemTime))
    if clusterTime > 0 { report.clusterTime = WallTime(milliseconds: Int64(bitPattern: clusterTime)) }
    report.mqttClients = clients
    report.retained = retained
    report.unreachable = unreachable
    // During an upgrade, a newer node may send more fields.
    position = end
    return (report, .milliseconds(Int(age)))
  }

  private mutating func decodeLatencies(into report: inout NodeReport) -> Bool {
    guard let transports = integer(1) else { return false }
    for _ in 0..<transports {
      guard let transport = integer(1), let buckets = integer(1) else { return false }
      var counts: [UInt32] = []
      for _ in 0..<buckets {
        guard let count = integer(4) else { return false }
        counts.append(UInt32(count))
      }
      report.latencies.merge(counts, ofTransport: Int(transport))
    }
    return true
  }

  private mutating func decodeShard(of node: NodeID) -> NodeReport.Shard? {
    guard let id = integer(2), let flags = integer(1), let term = integer(8), let committed = integer(8), let topics = integer(8),
      let json = byteField(), let code = integer(1), let condition = ReplicaView.Condition(code: UInt8(code)), let leader = nodes(),
      let voters = nodes(), let status = leaderStatus(of: ShardID(UInt16(id)), ledBy: node)
    else { return nil }
    return NodeReport.Shard(
      id: ShardID(UInt16(id)), isLeader: flags & 1 != 0, lacksReplica: flags & 2 != 0, term: term, committed: committed, topics: topics,
      leaderStatus: status.value, json: json, condition: condition, leader: leader.first, voters: voters)
  }

  private mutating func nodes() -> [NodeID]? {
    guard let count = integer(1) else { return nil }
    var nodes: [NodeID] = []
    for _ in 0..<count {
      guard let node = integer(8) else { return nil }
      nodes.append(NodeID(node))
    }
    return nodes
  }

  /// nil if the data is invalid. `value` is nil if the node did not report one.
  private mutating func leaderStatus(of shard: ShardID, ledBy leader: NodeID) -> (value: ShardStatus?, Void)? {
    guard let flags = integer(1), flags < 4 else { return nil }
    guard flags & 1 != 0 else { return (nil, ()) }
    guard let load = integer(8), let committed = integer(8), let replicated = integer(8), let voters = nodes(), let missing = nodes() else {
      return nil
    }
    var situation = ShardStatus(shard: shard, voters: voters, leader: leader, isChanging: flags & 2 != 0, load: load)
    situation.committed = Offset(committed)
    situation.replicated = Offset(replicated)
    situation.missingVoters = missing
    guard let learnerCount = integer(1) else { return nil }
    for _ in 0..<learnerCount {
      guard let learner = integer(8), let isCaughtUp = integer(1) else { return nil }
      situation.learners.append(LearnerStatus(id: NodeID(learner), isCaughtUp: isCaughtUp == 1))
    }
    return (situation, ())
  }

  private mutating func integer(_ size: Int) -> UInt64? {
    guard bytes.count - position >= size else { return nil }
    defer { position += size }
    return bytes.withUnsafeBytes { memory in (0..<size).reduce(UInt64(0)) { $0 | UInt64(memory[position + $1]) << UInt64(8 * $1) } }
  }

  private mutating func byteField() -> Bytes? {
    guard let length = integer(4), length <= UInt64(bytes.count - position) else { return nil }
    defer { position += Int(length) }
    return bytes.slice(position..<position + Int(length))
  }
}

extension ReplicaView.Condition {
  fileprivate var code: UInt8 {
    switch self {
    case .ok: 0
    case .full: 1
    case .failed: 2
    }
  }

  fileprivate init?(code: UInt8) {
    switch code {
    case 0: self = .ok
    case 1: self = .full
    case 2: self = .failed
    default: return nil
    }
  }
}
