import Core
import TestSupport
import Testing

@testable import Placement

/// A simulated network of brokers without data. It loses, delays, duplicates and reorders messages. Brokers stop and
/// restart with the record on their disk.
struct SimulatedClusterFormation {
  struct Host {
    var node: ClusterFormation
    var settings: ClusterFormationSettings
    var disk: ClusterFormationRecord
    var isUp = true
    var clustersFormed: [ClusterDefinition] = []
  }

  static let step = TimeSpan.milliseconds(100)

  var hosts: [Host] = []
  var now = Instant.zero
  var random: SeededGenerator
  var lossPercent = 0
  /// Whether the connection between two brokers is cut.
  var isCut: (Int, Int) -> Bool = { _, _ in false }
  private var messages: [(at: Instant, from: Int, to: Int, bytes: [UInt8])] = []

  init(seed: UInt64) { random = SeededGenerator(seed: seed) }

  static func id(_ index: Int) -> NodeID { NodeID(UInt64(10 + index)) }
  static let settings = ClusterFormationSettings(expectedBrokers: 3, first: ClusterSettings())

  mutating func add(
    _ terms: ClusterFormationSettings = SimulatedClusterFormation.settings, record: ClusterFormationRecord = .none
  ) {
    let id = Self.id(hosts.count)
    let node = ClusterFormation(id: id, settings: terms, record: record, seed: random.next(), at: now)
    hosts.append(Host(node: node, settings: terms, disk: record))
  }

  mutating func restart(_ index: Int) {
    hosts[index].isUp = true
    hosts[index].node = ClusterFormation(
      id: Self.id(index), settings: hosts[index].settings, record: hosts[index].disk, seed: random.next(), at: now)
  }

  mutating func run(for span: TimeSpan) {
    let end = now + span
    while now < end {
      now = now + Self.step
      for index in hosts.indices where hosts[index].isUp { tick(index) }
      let due = messages.filter { $0.at <= now }
      messages.removeAll { $0.at <= now }
      for message in due { deliver(message.bytes, from: message.from, to: message.to) }
    }
  }

  private mutating func tick(_ index: Int) {
    let seen = hosts.indices.filter { $0 != index && hosts[$0].isUp && !isCut($0, index) }
    let candidates = seen.map { other in
      var cluster: ClusterID?
      if case .formed(let certificate) = hosts[other].disk { cluster = certificate.cluster }
      return ClusterFormationCandidate(
        id: Self.id(other), expectedBrokers: hosts[other].settings.expectedBrokers, cluster: cluster)
    }
    var output = ClusterFormationOutput()
    hosts[index].node.updateCandidates(candidates, at: now, into: &output)
    applyOutput(output, at: index)
  }

  private mutating func deliver(_ bytes: [UInt8], from: Int, to: Int) {
    guard hosts[to].isUp, !isCut(from, to), let message = try? ClusterFormationMessage(decoding: Bytes(bytes)) else {
      return
    }
    var output = ClusterFormationOutput()
    hosts[to].node.receive(message, from: Self.id(from), at: now, into: &output)
    applyOutput(output, at: to)
  }

  private mutating func applyOutput(_ output: ClusterFormationOutput, at index: Int) {
    if let record = output.record { hosts[index].disk = record }
    if let certificate = output.formed { hosts[index].clustersFormed.append(certificate) }
    for (to, message) in output.messages {
      let bytes = message.encodedWithinLimits().array
      for _ in 0..<(random.below(10) == 0 ? 2 : 1) where random.below(100) >= lossPercent {
        messages.append((now + random.below(500).milliseconds, index, Int(to.value) - 10, bytes))
      }
    }
  }

  var clusters: Set<ClusterID> { Set(hosts.flatMap(\.clustersFormed).map(\.cluster)) }
}

extension Int {
  fileprivate var milliseconds: TimeSpan { .milliseconds(self) }
}

@Suite("Forming a cluster")
struct ClusterFormationTests {
  @Test("Three brokers that find each other form one cluster of three")
  func threeBrokers() {
    var sim = SimulatedClusterFormation(seed: 1)
    for _ in 0..<3 { sim.add() }
    sim.run(for: .seconds(6))
    #expect(sim.clusters.count == 1)
    for host in sim.hosts {
      #expect(host.clustersFormed.count == 1)
      #expect(host.clustersFormed.first?.members == [0, 1, 2].map(SimulatedClusterFormation.id))
    }
  }

  @Test("Brokers of different format levels form no cluster, and say why", arguments: [0, 1])
  func mixedLevels(newer: Int) throws {
    let ids = [NodeID(1), NodeID(2)]
    var nodes = ids.map { id in
      var first = ClusterSettings()
      if id == ids[newer] { first.level = FormatLevel(FormatLevel.newest.number + 1, since: "99.0.0") }
      let settings = ClusterFormationSettings(expectedBrokers: 2, first: first)
      return ClusterFormation(id: id, settings: settings, record: .none, seed: 1, at: .zero)
    }
    let later = Instant.zero + .seconds(60)
    var (proposer, other) = (ClusterFormationOutput(), ClusterFormationOutput())
    nodes[0].updateCandidates(
      [ClusterFormationCandidate(id: ids[1], expectedBrokers: 2, cluster: nil)], at: .zero, into: &proposer)
    nodes[0].tick(at: later, into: &proposer)
    nodes[1].receive(try #require(proposer.messages.first).1, from: ids[0], at: later, into: &other)
    nodes[0].receive(try #require(other.messages.first).1, from: ids[1], at: later, into: &proposer)
    #expect(proposer.formed == nil && other.record == nil)
    let status = nodes[0].status.describe { "\($0)" }
    #expect(status.hasSuffix("start all brokers of a new cluster with the same release"))
  }

  @Test("A broker that expects no others forms its cluster immediately")
  func singleBroker() {
    var node = ClusterFormation(
      id: NodeID(1),
      settings: ClusterFormationSettings(expectedBrokers: 1, first: ClusterSettings()),
      record: .none, seed: 1, at: .zero)
    var output = ClusterFormationOutput()
    node.tick(at: .zero, into: &output)
    #expect(output.formed?.members == [NodeID(1)])
    #expect(output.record == .formed(output.formed!))
    #expect(output.messages.isEmpty)
  }

  @Test("Of five brokers that expect three, the lowest three form the cluster and the others wait to join")
  func additionalBrokersWait() {
    var sim = SimulatedClusterFormation(seed: 2)
    for _ in 0..<5 { sim.add() }
    sim.run(for: .seconds(10))
    #expect(sim.clusters.count == 1)
    #expect(sim.hosts.map(\.clustersFormed.count) == [1, 1, 1, 0, 0])
    #expect(sim.hosts[4].node.status == .waitingToJoin(sim.clusters.first!))
  }

  @Test("Brokers with different --bootstrap-expect form no cluster, and their status gives the reason")
  func differentExpect() {
    var sim = SimulatedClusterFormation(seed: 3)
    sim.add()
    sim.add()
    sim.add(ClusterFormationSettings(expectedBrokers: 2, first: ClusterSettings()))
    sim.run(for: .seconds(60))
    #expect(sim.clusters.isEmpty)
    #expect(sim.hosts[0].node.status == .waitingForBrokers(found: 2, expected: 3, mismatched: 1))
    #expect(sim.hosts[0].node.status.description.contains("--bootstrap-expect"))
  }

  @Test("Brokers with different --shards form no cluster, and their status gives the reason")
  func differentTerms() {
    var sim = SimulatedClusterFormation(seed: 4)
    sim.add()
    sim.add()
    var other = ClusterSettings()
    other.plannedMap = ShardMap(32)
    sim.add(ClusterFormationSettings(expectedBrokers: 3, first: other))
    sim.run(for: .seconds(60))
    #expect(sim.clusters.isEmpty)
    #expect(sim.hosts[0].node.status.description.contains("--shards"))
  }

  @Test("A broker with data refuses to form another cluster, and new brokers wait to join its cluster")
  func withData() {
    let old = ClusterDefinition(
      cluster: ClusterID(7), settings: SimulatedClusterFormation.settings, members: [NodeID(1), NodeID(2), NodeID(3)])
    var sim = SimulatedClusterFormation(seed: 5)
    for _ in 0..<3 { sim.add() }
    sim.add(record: .formed(old))
    sim.run(for: .seconds(30))
    #expect(sim.clusters.isEmpty)
    #expect(sim.hosts[0].node.status == .waitingToJoin(ClusterID(7)))
    // It also refuses a proposal from a broker that does not see it.
    var output = ClusterFormationOutput()
    let proposal = ClusterDefinition(
      cluster: ClusterID(8), settings: SimulatedClusterFormation.settings,
      members: [0, 1, 3].map(SimulatedClusterFormation.id))
    sim.hosts[3].node.receive(.propose(proposal), from: SimulatedClusterFormation.id(0), at: sim.now, into: &output)
    #expect(output.messages.map(\.message) == [.refuse(ClusterID(8), .alreadyInCluster)] && output.record == nil)
  }

  @Test("A promise is binding: a broker refuses every other proposal until the first one is withdrawn")
  func promiseBinds() {
    var node = ClusterFormation(
      id: NodeID(5), settings: SimulatedClusterFormation.settings, record: .none, seed: 1, at: .zero)
    var output = ClusterFormationOutput()
    func certificate(_ cluster: UInt64, _ members: [UInt64]) -> ClusterDefinition {
      ClusterDefinition(
        cluster: ClusterID(cluster), settings: SimulatedClusterFormation.settings, members: members.map { NodeID($0) })
    }
    let first = certificate(1, [3, 5, 9])
    node.receive(.propose(first), from: NodeID(3), at: .zero, into: &output)
    #expect(output.record == .promised(first) && output.messages.map(\.message) == [.confirm(ClusterID(1))])
    output.removeAll()
    node.receive(.propose(certificate(2, [2, 5, 9])), from: NodeID(2), at: .zero, into: &output)
    node.receive(.withdraw(ClusterID(1)), from: NodeID(9), at: .zero, into: &output)
    #expect(output.record == nil && output.messages.map(\.message) == [.refuse(ClusterID(2), .promisedToAnother)])
    output.removeAll()
    node.receive(.withdraw(ClusterID(1)), from: NodeID(3), at: .zero, into: &output)
    #expect(output.record == ClusterFormationRecord.none)
    node.receive(.start(first), from: NodeID(3), at: .zero, into: &output)
    #expect(output.formed == nil, "a withdrawn proposal cannot be started")
  }

  @Test(
    "With 30 % message loss and restarting brokers, there is never more than one cluster, and exactly one in the end")
  func lossAndRestarts() {
    var formed = 0
    for seed: UInt64 in 1...200 {
      var sim = SimulatedClusterFormation(seed: seed)
      sim.lossPercent = 30
      for _ in 0..<3 { sim.add() }
      var random = SeededGenerator(seed: seed)
      for _ in 0..<12 {
        let index = random.below(3)
        if sim.hosts[index].isUp { sim.hosts[index].isUp = false } else { sim.restart(index) }
        sim.run(for: .milliseconds(300 + random.below(3000)))
        #expect(sim.clusters.count <= 1, "seed \(seed)")
      }
      if !sim.clusters.isEmpty { formed += 1 }
      for index in 0..<3 where !sim.hosts[index].isUp { sim.restart(index) }
      sim.run(for: .seconds(90))
      #expect(sim.clusters.count == 1, "seed \(seed): \(sim.hosts.map(\.node.status))")
      for host in sim.hosts {
        guard case .formed = host.disk else {
          Issue.record("seed \(seed): \(host.node.status)")
          continue
        }
      }
    }
    print("seeds 1...200: \(formed) clusters formed while processes stopped and started")
    #expect(formed > 20 && formed < 200, "the test must cover both outcomes")
  }

  @Test(
    "If a proposer disappears, the others are released after `promiseTimeout` and form a cluster with another broker")
  func vanishedProposer() {
    var sim = SimulatedClusterFormation(seed: 6)
    for _ in 0..<3 { sim.add() }
    func isBound(_ index: Int) -> Bool {
      if case .promised = sim.hosts[index].disk { true } else { false }
    }
    while !(isBound(1) && isBound(2)), sim.now < .zero + .seconds(10) { sim.run(for: SimulatedClusterFormation.step) }
    // Both have confirmed, but the second confirmation has not reached the proposer.
    #expect(isBound(0) && isBound(1) && isBound(2))
    sim.hosts[0].isUp = false
    sim.add()
    sim.run(for: .seconds(20))
    #expect(sim.clusters.isEmpty)
    sim.run(for: .seconds(30))
    #expect(sim.clusters.count == 1)
    #expect(sim.hosts[1].clustersFormed.first?.members == [1, 2, 3].map(SimulatedClusterFormation.id))
  }

  @Test("A proposer that has decided finds its members bound, however long it was away")
  func returningProposer() {
    var sim = SimulatedClusterFormation(seed: 6)
    let decided = ClusterDefinition(
      cluster: ClusterID(7), settings: SimulatedClusterFormation.settings,
      members: [0, 1, 2].map(SimulatedClusterFormation.id))
    for record in [ClusterFormationRecord.formed(decided), .promised(decided), .promised(decided)] {
      sim.add(record: record)
    }
    sim.hosts[0].isUp = false
    sim.run(for: .seconds(120))
    sim.restart(0)
    sim.run(for: .seconds(2))
    #expect(sim.hosts.allSatisfy { $0.disk == .formed(decided) })
  }

  @Test("Each message and record decodes to what was encoded, and a truncated one is rejected")
  func codec() throws {
    let certificate = ClusterDefinition(
      cluster: ClusterID(9), settings: SimulatedClusterFormation.settings, members: [1, 2, 3].map { NodeID($0) })
    let cluster = certificate.cluster
    let messages: [ClusterFormationMessage] =
      [
        .propose(certificate), .confirm(cluster), .withdraw(cluster), .start(certificate), .started(cluster),
      ] + ClusterFormationRefusalReason.allCases.map { .refuse(cluster, $0) }
    for message in messages {
      let outcomes = try CodecVerifier.verify(
        message.encodedWithinLimits().array, isPart: { partial, _ in partial == nil }
      ) {
        pieces in
        [try? ClusterFormationMessage(decoding: Bytes(pieces.flatMap { $0 }))]
      }
      #expect(outcomes == [message])
    }
    for record in [ClusterFormationRecord.none, .promised(certificate), .formed(certificate)] {
      let outcomes = try CodecVerifier.verify(
        record.encodedWithinLimits().array, isPart: { partial, _ in partial == nil }
      ) {
        pieces in
        [try? ClusterFormationRecord(decoding: Bytes(pieces.flatMap { $0 }))]
      }
      #expect(outcomes == [record])
    }
    #expect(throws: CodingError.unknownKind(77)) { try ClusterFormationMessage(decoding: Bytes([77])) }
    #expect(throws: CodingError.unknownKind(3)) { try ClusterFormationRecord(decoding: Bytes([3])) }
    for members: [UInt64] in [[], [1, 2], [1, 3, 2], [1, 1, 2]] {
      let invalid = ClusterDefinition(
        cluster: cluster, settings: certificate.settings, members: members.map { NodeID($0) })
      #expect(throws: CodingError.self) { try invalid.encoded() }
    }
  }
}
