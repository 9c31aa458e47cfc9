import Core
import Placement
import Testing

@Suite("The health of a cluster") struct ClusterHealthTests {
  private static let names = ["", "broker-1", "broker-2", "broker-3", "edge-1"]
  private var nodes = (1...4).map { NodeView(id: NodeID(UInt64($0)), name: names[$0], isBroker: $0 < 4) }
  /// Three shards on three brokers. Each broker leads one shard.
  private var reports: [ReplicaView] = (0..<3).flatMap { shard in
    (1...3).map { number in
      let node = NodeID(UInt64(number))
      let leader = NodeID(UInt64(shard + 1))
      let situation = ShardStatus(shard: ShardID(shard), voters: [NodeID(1), NodeID(2), NodeID(3)], leader: leader)
      return ReplicaView(
        node: node, shard: ShardID(shard), term: 1, leaderStatus: node == leader ? situation : nil, leader: leader)
    }
  }

  private var health: ClusterHealth { ClusterHealth(shards: 3, replicas: 3, nodes: nodes, reports: reports) }

  private mutating func changeLeaders(_ change: (inout ShardStatus) -> Void) {
    for index in reports.indices where reports[index].leaderStatus != nil { change(&reports[index].leaderStatus!) }
  }

  @Test(
    "A cluster is healthy, and a broker may be stopped, if every shard has all its replicas on brokers that respond")
  func whole() {
    #expect(health.state == .healthy)
    #expect(health.reasons == [])
    #expect(health.isSafeToContinue)
  }

  @Test("If an empty broker replaces another, the old broker's replicas count as missing immediately")
  mutating func replaced() {
    // No node knows the old identity any longer, but the leaders still list it.
    nodes[1] = NodeView(id: NodeID(9), name: "broker-2")
    reports.removeAll { $0.node == NodeID(2) }
    reports.append(
      ReplicaView(
        node: NodeID(1), shard: ShardID(1), term: 2,
        leaderStatus: ShardStatus(shard: ShardID(1), voters: [NodeID(1), NodeID(2), NodeID(3)], leader: NodeID(1))))
    #expect(health.state == .degraded)
    #expect(health.underReplicated == 3)
    let old = NodeID(2)
    #expect(
      health.reasons == [
        "3 of 3 shards lack a replica on broker \(old) (not running; if its disk is lost, remove it with 'tidings leave \(old)')"
      ])
  }

  @Test("A shard without evidence of a commit counts as stopped, although all reports are good")
  func unproven() {
    let health = ClusterHealth(shards: 3, replicas: 3, nodes: nodes, reports: reports, unproven: [ShardID(1)])
    #expect(health.refusingPublishes == 1 && !health.isSafeToContinue)
    #expect(health.reasons.count == 1 && health.reasons[0].contains("no commit was confirmed"))
  }

  @Test("A leader that says itself that it does not serve is no leader")
  mutating func notServing() {
    for index in reports.indices { reports[index].leaderStatus = nil }
    #expect(health.state == .unavailable)
  }

  @Test("A replica counts as missing if it does not answer its leader or lacks part of the log")
  mutating func behind() {
    changeLeaders { if $0.shard == ShardID(1) { $0.unhealthy = [UnhealthyMember(NodeID(3), .behind)] } }
    #expect(health.reasons == ["1 of 3 shards lacks a replica on broker-3 (it is far behind)"])
    #expect(!health.isSafeToContinue)
  }

  @Test("A lost replica counts as missing until its removal is committed")
  mutating func beingRemoved() {
    changeLeaders {
      if $0.shard == ShardID(1) {
        $0.isChanging = true
        $0.unhealthy = [UnhealthyMember(NodeID(9), .silent)]
      }
    }
    #expect(
      health.reasons.count == 1 && health.reasons[0].hasPrefix("1 of 3 shards lacks a replica on broker \(NodeID(9))"))
  }

  @Test("A replica that lost its vote to copy the log again counts as missing until it votes")
  mutating func rebuilding() {
    changeLeaders {
      $0.voters = [NodeID(1), NodeID(2)]
      $0.learners = [LearnerStatus(id: NodeID(3), isCaughtUp: false)]
    }
    #expect(health.underReplicated == 3)
    #expect(health.state == .degraded)
  }

  @Test("With fewer brokers than replicas, the cluster is not healthy, and no broker may be stopped")
  mutating func smallCluster() {
    nodes[2].state = .left
    changeLeaders {
      $0.voters = [NodeID(1), NodeID(2)]
      $0.leader = NodeID(1)
    }
    reports = reports.filter { $0.node != NodeID(3) }
    reports.append(
      ReplicaView(
        node: NodeID(1), shard: ShardID(2), term: 2,
        leaderStatus: ShardStatus(shard: ShardID(2), voters: [NodeID(1), NodeID(2)], leader: NodeID(1))))
    #expect(
      health.reasons == ["3 of 3 shards lack a replica", "3 replicas need 3 brokers, but the cluster has 2; add 1"])
    #expect(!health.isSafeToContinue)
  }

  @Test(
    "A broker whose disk hangs counts as a missing replica, and two of three stop publishing although every shard has a leader"
  )
  mutating func hungDisks() {
    nodes[1].health.disk = .hangs
    #expect(health.reasons == ["3 of 3 shards lack a replica on broker-2 (its disk fails)"])
    #expect(health.refusingPublishes == 0)
    nodes[2].health.disk = .hangs
    #expect(health.state == .unavailable)
    #expect(health.reasons.first == "publishing is stopped: the disks of broker-2 and broker-3 hang")
  }

  @Test("A dead broker is reported while a shard still has it as a voter, and not after it was replaced")
  mutating func dead() {
    nodes.append(NodeView(id: NodeID(5), name: "broker-5", state: .dead))
    #expect(health.state == .healthy)
    nodes[2].state = .dead
    #expect(health.reasons.first == "broker-3 is dead")
    #expect(
      health.reasons.contains { $0.contains("lack a replica") || $0.contains("no leader") || $0.contains("start") })
  }

  @Test("If two of three brokers are dead, publishing is stopped, and the reason names the brokers to start")
  mutating func noMajority() {
    nodes[1].state = .dead
    nodes[2].state = .dead
    for index in reports.indices {
      reports[index].leaderStatus = nil
      reports[index].leader = nil
    }
    #expect(health.state == .unavailable)
    #expect(health.refusingPublishes == 3)
    #expect(
      health.reasons.last == "publishing is stopped: too few brokers answer; start broker-2 or broker-3;"
        + " if the data is gone for good, see 'If most brokers are lost' in docs/operate/backup.md")
  }

  @Test("Nodes of another release are named as such, and nobody is told to start them")
  mutating func otherRelease() {
    for index in 1...3 {
      nodes[index].state = index == 3 ? .alive : .suspect
      nodes[index].otherRelease = "0.6.0"
    }
    for index in reports.indices {
      reports[index].leaderStatus = nil
      reports[index].leader = nil
    }
    let expected = [
      "broker-2, broker-3 and edge-1 run another release, 0.6.0, without a link to this node; run the same release on all nodes",
      "publishing is stopped: too few brokers run the release of this node",
    ]
    #expect(health.reasons == expected)
  }

  @Test("If full disks leave the shards without a leader, the reason names the disks and calls no broker dead")
  mutating func fullDisks() {
    for index in reports.indices {
      reports[index].leaderStatus = nil
      reports[index].leader = nil
      if reports[index].node != NodeID(1) { reports[index].condition = .full }
    }
    #expect(
      health.reasons == ["publishing is stopped: the disks of broker-2 and broker-3 are full; free some space there"])
  }

  @Test("If an edge cannot reach a leader, the cluster is degraded, although other nodes forward the leader's reports")
  mutating func cutOff() {
    nodes[3].unreachable = [NodeID(2)]
    #expect(health.state == .degraded)
    #expect(health.reasons.first == "edge-1 cannot reach broker-2; check the network between them")
    #expect(health.refusingPublishes == 1)
    for index in [0, 2] { nodes[index].unreachable = [NodeID(2)] }
    #expect(health.reasons.first == "broker-2 does not answer", "if no node reaches it")
  }

  @Test("A broker that is cut off has no leader, even if one of its replicas remembers one")
  mutating func rememberedLeader() {
    nodes[0].unreachable = [NodeID(2), NodeID(3)]
    #expect(!ClusterHealth(shards: 3, replicas: 3, nodes: nodes, reports: reports, observer: NodeID(1)).lacksAllLeaders)
    reports = (0..<3).map {
      ReplicaView(node: NodeID(1), shard: ShardID($0), term: 1, leaderStatus: nil, leader: $0 == 1 ? NodeID(2) : nil)
    }
    #expect(ClusterHealth(shards: 3, replicas: 3, nodes: nodes, reports: reports, observer: NodeID(1)).lacksAllLeaders)
  }

  @Test("A path that keeps failing is named, but publishing counts as working")
  mutating func unsteadyPath() {
    nodes[3].unsteady = [NodeID(2)]
    #expect(health.reasons == ["edge-1 cannot reach broker-2 reliably; check the network between them"])
    #expect(health.refusingPublishes == 0)
  }

  @Test("If a leader has not reported to this node, the cluster is not healthy")
  mutating func unheard() {
    reports.removeAll { $0.leaderStatus != nil }
    #expect(health.state == .degraded)
    #expect(health.reasons.count == 3)
    #expect(health.leaderless == [])
  }

  @Test("The last report of a dead broker is ignored")
  mutating func lastReportOfDeadBroker() {
    nodes[0].state = .dead
    #expect(health.leaderless == [ShardID(0)], "the shard that the dead broker led")
    #expect(health.state == .degraded)
  }

  @Test("The reasons do not count a single shard")
  mutating func oneShard() {
    nodes[2].state = .dead
    let health = ClusterHealth(shards: 1, replicas: 3, nodes: nodes, reports: reports)
    #expect(health.reasons.prefix(2) == ["broker-3 is dead", "the shard lacks a replica on broker-3"])
  }

  @Test("A node that has just started and has no reports is not healthy")
  func nothingKnown() {
    let health = ClusterHealth(shards: 16, replicas: 3, nodes: [NodeView(id: NodeID(1), name: "broker-1")], reports: [])
    #expect(health.state == .unavailable)
    #expect(health.reasons == ["no broker reports the status of 16 of 16 shards"])
  }

  @Test("While a shard changes its members, the cluster is healthy, but it is not safe to stop a broker")
  mutating func moving() {
    changeLeaders { $0.isChanging = true }
    #expect(health.state == .healthy)
    #expect(!health.isSafeToContinue)
  }
}
