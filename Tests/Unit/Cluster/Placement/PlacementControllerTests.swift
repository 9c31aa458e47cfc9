import Core
import Placement
import Testing

@Suite("The placement controller") struct PlacementControllerTests {
  private static let policy = PlacementPolicy(replicas: 3, replaceAfter: .seconds(60))
  private let nodes = (1...4).map { NodeID(UInt64($0)) }

  private func led(_ shard: Int, by leader: NodeID, voters: [NodeID], learners: [LearnerStatus] = [], term: UInt64 = 1)
    -> ReplicaView
  {
    ReplicaView(
      node: leader, shard: ShardID(shard), term: term,
      leaderStatus: ShardStatus(shard: ShardID(shard), voters: voters, learners: learners, leader: leader))
  }

  private func held(_ shard: Int, by node: NodeID, term: UInt64 = 1) -> ReplicaView {
    ReplicaView(node: node, shard: ShardID(shard), term: term)
  }

  private func seen(_ alive: [NodeID], dead: [NodeID] = []) -> [BrokerObservation] {
    alive.map { BrokerObservation(id: $0) } + dead.map { BrokerObservation(id: $0, isAlive: false) }
  }

  private func orders(
    _ controller: inout PlacementController, _ brokers: [BrokerObservation], _ reports: [ReplicaView], at seconds: Int
  ) -> [String] {
    var transfers = TransferWatch()
    let now = Instant.zero + .seconds(seconds)
    return controller.nextOrders(brokers: brokers, reports: reports, transfers: &transfers, at: now).map {
      "\($0.to) \($0.order)"
    }
  }

  @Test("If a shard lacks a replica and a broker is free, its leader is ordered to add a learner there")
  func fills() {
    var controller = PlacementController(policy: Self.policy)
    let found = orders(
      &controller, seen(Array(nodes[0...2])), [led(0, by: nodes[1], voters: Array(nodes[0...1]))], at: 0)
    #expect(found == ["\(nodes[1]) \(PlacementOrder.step(.addLearner(ShardID(0), nodes[2])))"])
  }

  @Test("A broker gets only as many replicas as fit on its disk together, with room to spare")
  func room() {
    for (free, expected) in [(40, 0), (50, 1), (80, 1), (100, 2)] {
      var controller = PlacementController(policy: Self.policy)
      var brokers = seen(Array(nodes[0...2]))
      brokers[2].freeBytes = UInt64(free)
      let shards = (0...2).map { shard in
        var report = led(shard, by: nodes[shard % 2], voters: Array(nodes[0...1]))
        report.leaderStatus?.load = 30
        return report
      }
      #expect(orders(&controller, brokers, shards, at: 0).count { $0.contains("addLearner") } == expected)
    }
  }

  @Test("A copy that has filled a disk is tried again after longer and longer pauses")
  func overfilled() {
    var controller = PlacementController(policy: Self.policy)
    let brokers = seen(Array(nodes[0...2]))
    let waiting = led(0, by: nodes[0], voters: Array(nodes[0...1]))
    let copying = [
      led(0, by: nodes[0], voters: Array(nodes[0...1]), learners: [LearnerStatus(id: nodes[2], isCaughtUp: false)]),
      ReplicaView(node: nodes[2], shard: ShardID(0), term: 1, condition: .full),
    ]
    for (start, pause) in [(0, 5), (6, 10), (17, 20)] {
      #expect(orders(&controller, brokers, copying, at: start).contains { $0.contains("remove") })
      #expect(orders(&controller, brokers, [waiting], at: start + pause - 1).isEmpty)
      #expect(orders(&controller, brokers, [waiting], at: start + pause).contains { $0.contains("addLearner") })
    }
  }

  @Test("The replicas of a dead broker are replaced after the grace period, counted from when its death was first seen")
  func grace() {
    var controller = PlacementController(policy: Self.policy)
    let shard = [led(0, by: nodes[0], voters: Array(nodes[0...2]))]
    let before = seen([nodes[0], nodes[1], nodes[3]], dead: [nodes[2]])
    let first = orders(&controller, before, shard, at: 100)
    let soon = orders(&controller, before, shard, at: 159)
    let late = orders(&controller, before, shard, at: 160)
    #expect(first.isEmpty && soon.isEmpty)
    #expect(late == ["\(nodes[0]) \(PlacementOrder.step(.addLearner(ShardID(0), nodes[3])))"])
  }

  @Test("A replica's broker that was never seen is treated like one that just died")
  func neverSeen() {
    var controller = PlacementController(policy: Self.policy)
    let shard = [led(0, by: nodes[0], voters: Array(nodes[0...2]))]
    let first = orders(&controller, seen([nodes[0], nodes[1], nodes[3]]), shard, at: 5)
    let late = orders(&controller, seen([nodes[0], nodes[1], nodes[3]]), shard, at: 65)
    #expect(first.isEmpty && late.count == 1)
  }

  @Test("A learner may restart within 10 s without losing its copy; afterwards it is replaced")
  func missingLearner() {
    var controller = PlacementController(policy: Self.policy)
    let learner = LearnerStatus(id: nodes[2], isCaughtUp: false)
    let shard = [led(0, by: nodes[0], voters: Array(nodes[0...1]), learners: [learner])]
    let before = seen([nodes[0], nodes[1], nodes[3]], dead: [nodes[2]])
    let first = orders(&controller, before, shard, at: 100)
    let soon = orders(&controller, before, shard, at: 109)
    let late = orders(&controller, before, shard, at: 110)
    #expect(first.isEmpty && soon.isEmpty)
    #expect(late == ["\(nodes[0]) \(PlacementOrder.step(.remove(ShardID(0), nodes[2])))"])
  }

  @Test("If a broker returns in time, the grace period starts again at its next failure")
  func returnedInTime() {
    var controller = PlacementController(policy: Self.policy)
    let shard = [led(0, by: nodes[0], voters: Array(nodes[0...2]))]
    let dead = seen([nodes[0], nodes[1], nodes[3]], dead: [nodes[2]])
    let all = [
      orders(&controller, dead, shard, at: 0), orders(&controller, seen(nodes), shard, at: 50),
      orders(&controller, dead, shard, at: 61), orders(&controller, dead, shard, at: 120),
    ]
    #expect(all.allSatisfy { $0.isEmpty })
  }

  @Test("A leaving broker is finished after it has held no replicas for 4 s")
  func emptied() {
    var controller = PlacementController(policy: Self.policy)
    let leaving = [nodes[3]]
    let without = [
      led(0, by: nodes[0], voters: Array(nodes[0...2])), led(1, by: nodes[1], voters: Array(nodes[0...2])),
    ]
    let learner = LearnerStatus(id: nodes[3], isCaughtUp: false)
    let again = [without[0], led(1, by: nodes[1], voters: Array(nodes[0...2]), learners: [learner])]
    func done(_ reports: [ReplicaView], at seconds: Int) -> [NodeID] {
      controller.brokersWithoutReplicas(
        among: leaving, reports: reports, shards: 2, at: Instant.zero + .seconds(seconds))
    }
    let early = [
      done(without, at: 0), done(without, at: 3), done(again, at: 4), done(without, at: 5), done(without, at: 8),
    ]
    #expect(early == Array(repeating: [], count: 5))
    let unheard = [
      done(Array(without[..<1]), at: 9), done(without, at: 10), done(without + [held(0, by: nodes[3])], at: 13),
      done(without, at: 14),
    ]
    #expect(
      unheard == Array(repeating: [], count: 4),
      "a leader's report is missing, or the broker still holds a replica that is not a member")
    let late = done(without, at: 18)
    #expect(late == leaving)
  }

  @Test("A broker whose address another broker has taken over is replaced immediately")
  func replaced() {
    var controller = PlacementController(policy: Self.policy)
    var brokers = seen([nodes[0], nodes[1], nodes[3]], dead: [nodes[2]])
    brokers[3].isReplaced = true
    let found = orders(&controller, brokers, [led(0, by: nodes[0], voters: Array(nodes[0...2]))], at: 0)
    #expect(found == ["\(nodes[0]) \(PlacementOrder.step(.addLearner(ShardID(0), nodes[3])))"])
  }

  @Test("A node with a replica that is not a member is reported to the newest leader, and never to an older one")
  func dismisses() {
    var controller = PlacementController(policy: Self.policy)
    let members = Array(nodes[0...2])
    let old = led(0, by: nodes[0], voters: nodes, term: 1)
    let new = led(0, by: nodes[1], voters: members, term: 2)
    let stray = orders(
      &controller, seen(nodes), [old, new, held(0, by: nodes[2], term: 2), held(0, by: nodes[3], term: 2)], at: 0)
    #expect(stray == ["\(nodes[1]) \(PlacementOrder.dismiss(nodes[3]))"])
    let newer = orders(&controller, seen(nodes), [new, held(0, by: nodes[3], term: 3)], at: 1)
    #expect(newer.isEmpty)
  }

  @Test("While the members of a shard change, no replica is dismissed")
  func changing() {
    var controller = PlacementController(policy: Self.policy)
    var report = led(0, by: nodes[0], voters: Array(nodes[0...2]))
    report.leaderStatus?.isChanging = true
    let found = orders(&controller, seen(nodes), [report, held(0, by: nodes[3])], at: 0)
    #expect(found.isEmpty)
  }
}
