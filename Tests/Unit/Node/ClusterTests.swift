import Core
import Placement
import TestSupport
import Testing

@testable import Configuration
@testable import Node

@Suite("Cluster: reports, formation and configuration") struct ClusterTests {
  private func report(_ node: UInt64, shards: Int, seed: UInt64) -> NodeReport {
    var random = SeededGenerator(seed: seed)
    var report = NodeReport(node: NodeID(node), json: Bytes("{\"id\":\"\(node)\"}"))
    report.connections = random.next() >> 8
    report.publishRate = random.next() >> 8
    report.problems = (0..<random.below(4)).map { "reason \($0) ü" }
    report.unreachable = (0..<random.below(3)).map { _ in NodeID(random.next()) }
    report.unsteady = [NodeID(seed)]
    report.shards = (0..<shards).map {
      NodeReport.Shard(
        id: ShardID($0), isLeader: random.below(2) == 0, lacksReplica: random.below(2) == 0, term: random.next() >> 8,
        committed: random.next() >> 8, topics: random.next() >> 8,
        leaderStatus: situation(of: ShardID($0), ledBy: report.node, &random), json: Bytes("{\"id\":\($0)}"),
        condition: [.ok, .full, .failed][random.below(3)], leader: random.below(2) == 0 ? nil : NodeID(random.next()),
        voters: (0..<random.below(4)).map { _ in NodeID(random.next()) })
    }
    return report
  }

  private func situation(of shard: ShardID, ledBy leader: NodeID, _ random: inout SeededGenerator) -> ShardStatus? {
    guard random.below(3) > 0 else { return nil }
    var situation = ShardStatus(
      shard: shard, voters: (0..<random.below(4)).map { _ in NodeID(random.next()) }, leader: leader)
    situation.learners = (0..<random.below(3)).map { _ in
      LearnerStatus(id: NodeID(random.next()), isCaughtUp: random.below(2) == 0)
    }
    situation.isChanging = random.below(2) == 0
    situation.load = random.next()
    situation.committed = Offset(random.next())
    situation.replicated = Offset(random.next())
    situation.unhealthy = (0..<random.below(3)).map { _ in
      UnhealthyMember(NodeID(random.next()), UnhealthyReason.allCases[random.below(6)])
    }
    situation.slowVoters = (0..<random.below(3)).map { _ in NodeID(random.next()) }
    return situation
  }

  private func encode(_ reports: [(NodeReport, TimeSpan)]) -> Bytes {
    var buffer = ByteBuffer()
    for (report, age) in reports { report.encode(age: age, into: &buffer) }
    return buffer.freeze()
  }

  private func isEqual(_ a: NodeReport, _ b: NodeReport) -> Bool { encode([(a, .zero)]) == encode([(b, .zero)]) }

  @Test("A node report is decoded as it was encoded, with its age", arguments: 1...20 as ClosedRange<UInt64>)
  func reports(seed: UInt64) {
    let first = report(1, shards: 3, seed: seed)
    let second = report(2, shards: 0, seed: seed + 100)
    var reader = NodeReportDecoder(encode([(first, .zero), (second, .milliseconds(1500))]))
    let a = reader.next()
    let b = reader.next()
    #expect(a.map { isEqual($0.0, first) && $0.age == .zero } == true)
    #expect(b.map { isEqual($0.0, second) && $0.age == .milliseconds(1500) } == true)
    #expect(reader.next() == nil)
  }

  @Test("Truncated and corrupted reports are ignored")
  func corruptedReports() {
    let whole = encode([(report(1, shards: 2, seed: 4), .zero)])
    for length in 0..<whole.count {
      var reader = NodeReportDecoder(whole.slice(0..<length))
      #expect(reader.next() == nil, "cut at \(length)")
    }
    var random = SeededGenerator(seed: 9)
    for _ in 0..<5000 {
      var bytes = whole.withUnsafeBytes { [UInt8]($0) }
      for _ in 0..<1 + random.below(4) { bytes[random.below(bytes.count)] = UInt8(truncatingIfNeeded: random.next()) }
      var reader = NodeReportDecoder(Bytes(bytes))
      while reader.next() != nil {}
    }
  }

  @Test("An older report does not replace a newer one, and outdated reports are not shown")
  func ages() {
    var reports = PeerReports()
    let now = Instant.zero + .seconds(100)
    var old = report(1, shards: 0, seed: 1)
    old.connections = 1
    var new = old
    new.connections = 2
    reports.store(new, at: now)
    reports.store(encode([(old, .seconds(2))]), at: now)
    #expect(reports.fresh(at: now).map(\.connections) == [2])
    #expect(reports.fresh(at: now + PeerReports.maximumAge).isEmpty)
  }

  @Test("Large reports are passed on in pages")
  func pages() {
    var sender = PeerReports()
    var receiver = PeerReports()
    let json = Bytes([UInt8](repeating: 32, count: PeerReports.pageBytes * 2 / 5))
    for node: UInt64 in 1...5 { sender.store(NodeReport(node: NodeID(node), json: json), at: .zero) }
    let pages = sender.pages(at: .zero)
    #expect(pages.count == 3 && pages.allSatisfy { $0.count <= PeerReports.pageBytes })
    for page in pages { receiver.store(page, at: .zero) }
    #expect(receiver.fresh(at: .zero).count == 5)
  }

  @Test("Nodes that no longer report make room for new ones")
  func room() {
    var reports = PeerReports()
    for node in 0...PeerReports.maximumCount {
      reports.store(NodeReport(node: NodeID(UInt64(node)), json: Bytes()), at: .zero)
    }
    #expect(reports.fresh(at: .zero).count == PeerReports.maximumCount)
    let later = Instant.zero + PeerReports.maximumAge
    reports.store(NodeReport(node: NodeID(UInt64.max), json: Bytes()), at: later)
    #expect(reports.fresh(at: later).count == 1)
  }

  @Test("A node accepts only settings with which a broker can be started")
  func possibleSettings() {
    let found = [3, 0, 10].map { (try? ClusterSettings(decoding: ClusterSettings(replicas: $0).encoded())) != nil }
    #expect(found == [true, false, false])
  }

  @Test("In a new cluster, every broker stores and leads an equal share of the shards", arguments: [1, 2, 3, 5, 7])
  func initialPlacement(brokers: Int) {
    let members = (1...brokers).map { NodeID(UInt64($0)) }
    let terms = ClusterFormationSettings(expectedBrokers: brokers, first: ClusterSettings())
    let holders = InitialPlacement(ClusterDefinition(cluster: ClusterID(1), settings: terms, members: members))
    var held: [NodeID: Int] = [:]
    var led: [NodeID: Int] = [:]
    for shard in 0..<16 {
      let voters = holders.brokers(of: ShardID(shard))
      #expect(Set(voters).count == min(3, brokers) && voters.count == min(3, brokers))
      for voter in voters { held[voter, default: 0] += 1 }
      led[voters[0], default: 0] += 1
    }
    #expect(led.values.max()! - led.values.min()! <= 1)
    #expect(held.values.max()! - held.values.min()! <= 3)
  }

  @Test(
    "A node is part of a cluster if any option requires one",
    arguments: [
      (["--role", "broker", "--join", "a:1"], true), (["--role", "edge", "--join", "a:1"], true),
      (["--join", "a:1"], true),
      (["--bootstrap-expect", "3"], true), (["--cluster", "127.0.0.1:1"], true), ([], false),
      (["--cluster", "off"], false),
    ])
  func clustered(words: [String], expected: Bool) throws {
    let configuration = try ConfigurationReader.read(
      arguments: Arguments(reading: words, for: ServeOption.command), environment: [:], file: nil, hostName: "h",
      processors: 1)
    #expect(configuration.isClustered == expected)
    #expect(configuration.exposureProblem == nil)
  }

  @Test(
    "A cluster port beyond loopback needs a secret, and an edge needs --join",
    arguments: [
      (["--role", "edge"], "--role edge needs --join"),
      (["--cluster", "0.0.0.0:7400"], "--cluster 0.0.0.0:7400 can be reached"),
      (["--cluster", "off", "--role", "broker"], "--cluster off"),
    ])
  func clusterProblems(words: [String], problem: String) throws {
    let configuration = try ConfigurationReader.read(
      arguments: Arguments(reading: words, for: ServeOption.command), environment: [:], file: nil, hostName: "h",
      processors: 1)
    #expect(configuration.exposureProblem?.problem.hasPrefix(problem) == true)
    #expect(configuration.exposureProblem?.hint != nil)
  }
}
