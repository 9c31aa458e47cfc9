import Broker
import Core
import EdgeKit
import Links
import Replica
import Routing
import Testing

@testable import Simulator

@Suite("The limits that select a path", .optimised)
struct LimitScenarios {
  /// Why the simulator does not draw these down to 1.
  private static let reasons: KeyValuePairs<String, [String]> = [
    "Beyond it, a request is refused or cut short. Simulated clients must be served.": [
      "edge.maximumConnections", "edge.maximumFilters", "edge.userMemory", "edge.clientMemory", "edge.memory",
      "router.maximumHeldBytes", "router.maximumRequests", "replica.maximumPendingBytes", "replica.maximumChainRecords",
      "replica.maximumWaitingReads", "replica.raft.maximumUncommittedBytes", "broker.memoryBytes",
      "edge.reading.lastBytes",
    ],
    "Beyond it, a link ends or drops a message. The faults of the network cause that.": [
      "links.frameLimit", "links.urgentBytes", "links.liveBytes", "links.bulkBytes", "links.maximumUnidentified",
      "links.gossipAnswers",
    ],
    "The node computes it from other limits.": [
      "edge.outgoingRequests", "router.sharedHeldBytes", "router.sharedRequests",
    ],
    "It only decides a time.": [
      "edge.reconnectMilliseconds", "replica.raft.electionsBeforeDoubling", "replica.raft.maximumElectionDoublings",
    ],
    "It selects the same path as recentCacheBytes, snapshotEveryEntries or segmentBytes.": [
      "edge.fanout.totalCacheBytes", "replica.snapshotEveryBytes", "replica.activeIndexBytes",
    ],
    "NodeSizes makes it small. With 1, each entry would cost several syncs.": [
      "broker.writeAheadLog.length", "broker.journal.segmentBytes", "broker.journal.firstReserveBytes",
      "broker.journal.largestReserveBytes", "broker.journal.indexSaveBytes", "replica.snapshotEveryEntries",
    ],
    "NodeSizes makes it small. With 1, files would be read or sent byte by byte.": [
      "broker.journal.scanBytes", "replica.readChunkBytes", "replica.raft.snapshotChunkBytes",
    ],
    "The plan makes it small. With less than a message, a feed would stay behind for as long as anybody publishes.": [
      "edge.reading.heldPushBytes", "links.budgetBytes", "links.reservedBytes",
    ],
    "The plan draws it down to 1, except beside faults that stay.": ["links.publishBytes"],
    "NodeSizes draws it down to one bit.": ["replica.topicHashMask"],
    "With 1, a follower would never catch up with the publishers. The tests of Raft make it small.": [
      "replica.raft.maximumInFlightMessages", "replica.raft.maximumInFlightBytes", "replica.raft.promotionLagEntries",
    ],
  ]

  /// The integers of these settings and of the settings within them, and the durations that concern reading. The
  /// settings of the cluster are options of its operator.
  private func limits(in settings: Any, named path: String) -> [(name: String, value: Int)] {
    Mirror(reflecting: settings).children.flatMap { label, value -> [(name: String, value: Int)] in
      let name = "\(path).\(label ?? "")"
      if let number = value as? any BinaryInteger { return [(name, Int(clamping: number))] }
      if let duration = value as? TimeSpan, path.hasSuffix(".reading") { return [(name, Int(duration.milliseconds))] }
      let isNested = ["Settings", "Limits", "Window"].contains { "\(type(of: value))".hasSuffix($0) }
      return isNested && !(value is ClusterSettings) ? limits(in: value, named: name) : []
    }
  }

  private func limits(with least: LeastLimits) -> [(name: String, value: Int)] {
    func drawn<Settings>(_ name: String, _ table: LeastLimits.Table<Settings>, _ usual: Settings) -> [(
      name: String, value: Int
    )] {
      var settings = usual
      least.apply(table, to: &settings)
      return limits(in: settings, named: name)
    }
    let edge = EdgeSettings(cluster: ClusterID(1), node: NodeID(1), nodeName: "", version: "", shardMap: ShardMap(1))
    return [
      drawn("edge", LeastLimits.edge, edge), drawn("router", LeastLimits.router, RouterSettings()),
      drawn("links", LeastLimits.links, LinkSettings()), drawn("broker", LeastLimits.broker, BrokerSettings()),
      drawn("replica", LeastLimits.replica, ReplicaSettings(shard: ShardID(0), node: NodeID(1))),
    ].flatMap { $0 }
  }

  @Test("Each limit in the settings of a node is drawn down to 1, or says why not")
  func everyLimit() {
    let notDrawn = Set(zip(limits(with: .none), limits(with: .all)).filter { $0.value == $1.value }.map(\.0.name))
    let excused = Set(Self.reasons.flatMap(\.value))
    let (unexplained, stale) = (notDrawn.subtracting(excused), excused.subtracting(notDrawn))
    #expect(unexplained.isEmpty, "add these to LeastLimits, or give a reason here")
    #expect(stale.isEmpty, "these need no reason any more")
    let drawn = (1...300).flatMap { SimulationPlan(seed: $0).sizes.least.names }
    #expect(Set(drawn) == Set(LeastLimits.all.names))
  }

  @Test("With all these limits at 1, no message is skipped while an edge is away, also none of the system")
  func allAtOnce() {
    scenario(with: {
      $0.sizes.least = .all
      $0.subscribers = 4
      $0.clients = 1
      $0.managesClients = true
      $0.hasAuditor = true
    }) { cluster in
      try cluster.wait(until: "the auditor reads") { cluster.auditor?.seen ?? .zero > .zero }
      for (away, other) in zip(cluster.edges, cluster.edges.reversed()) {
        cluster.pause(away, for: .seconds(6))
        try cluster.wait(.seconds(5))
        let visitor = SimulatedVisitor("passer-by", at: other, cluster)
        try cluster.wait(.seconds(3))
        visitor.connectionEnded(cluster)
      }
    }
  }
}
