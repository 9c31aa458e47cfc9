import Core
import Placement
import Testing

@Suite("Planning the placement of shards")
struct PlannerTests {
  typealias Cluster = SimulatedPlacement

  @Test("A new cluster starts with evenly placed replicas and leaders", arguments: [3, 4, 5, 7])
  func initial(_ brokers: Int) {
    let cluster = Cluster(brokers: brokers, shards: 16)
    #expect(cluster.shards.allSatisfy { Set($0.voters).count == 3 })
    #expect(cluster.spread(cluster.replicas) <= 1)
    var settled = cluster
    settled.settle()
    #expect(settled.copies == 0)
    #expect(settled.spread(settled.leads) <= 1)
  }

  @Test("A new broker gets its share without other moves, and a leaving broker gives up exactly its replicas")
  func minimalMovement() {
    var cluster = Cluster(brokers: 4, shards: 16)
    cluster.settle()
    cluster.brokers.append(Cluster.broker(9))
    cluster.settle()
    // 48 replicas on 5 brokers: the new broker needs at least 9 for all brokers to differ by at most one.
    #expect(cluster.copies == 9)
    #expect(cluster.replicas(of: Cluster.id(9)) == 9)
    #expect(cluster.spread(cluster.replicas) <= 1)
    #expect(cluster.spread(cluster.leads) <= 1)

    let before = cluster.copies
    let held = cluster.replicas(of: Cluster.id(1))
    cluster.brokers[1].isLeaving = true
    cluster.settle()
    #expect(cluster.copies - before == held)
    #expect(cluster.replicas(of: Cluster.id(1)) == 0)
    #expect(cluster.spread(cluster.replicas) <= 1)
  }

  @Test(
    "The replicas of a dead broker are created elsewhere after `replaceAfter`; if it returns earlier, nothing moves")
  func replacementAfterGrace() {
    var cluster = Cluster(brokers: 4, shards: 8)
    cluster.settle()
    let held = cluster.replicas(of: Cluster.id(2))
    cluster.brokers[2].deadSince = cluster.now
    cluster.now = cluster.now + .seconds(599)
    cluster.settle()
    #expect(cluster.copies == 0)
    #expect(cluster.replicas(of: Cluster.id(2)) == held)
    var returned = cluster
    returned.brokers[2].deadSince = nil
    returned.settle()
    #expect(returned.copies == 0)
    cluster.now = cluster.now + .seconds(1)
    cluster.settle()
    #expect(cluster.copies == held)
    #expect(cluster.replicas(of: Cluster.id(2)) == 0)
    #expect(cluster.shards.allSatisfy { $0.voters.count == 3 })
  }

  @Test("A lost broker without a replacement keeps its vote and takes part again when it returns")
  func nobodyToReplace() {
    var cluster = Cluster(brokers: 3, shards: 4)
    cluster.settle()
    cluster.brokers[0].deadSince = .zero
    cluster.now = .zero + .seconds(5000)
    cluster.settle()
    #expect(cluster.copies == 0)
    #expect(cluster.shards.allSatisfy { $0.voters.count == 3 })
  }

  @Test("Nothing is planned without a leader, without a live majority, or while members change")
  func nothingWithoutMajority() {
    var cluster = Cluster(brokers: 5, shards: 1)
    cluster.now = .zero + .seconds(5000)
    let voters = cluster.shards[0].voters
    for index in cluster.brokers.indices where voters.dropFirst().contains(cluster.brokers[index].id) {
      cluster.brokers[index].deadSince = .zero
    }
    cluster.shards[0].leader = voters[0]
    #expect(cluster.plan().isEmpty)
    let second = cluster.brokers.firstIndex { $0.id == voters[1] }!
    cluster.brokers[second].deadSince = nil
    #expect(cluster.plan().count == 1)
    cluster.shards[0].isChanging = true
    #expect(cluster.plan().isEmpty)
    cluster.shards[0].isChanging = false
    cluster.shards[0].leader = nil
    #expect(cluster.plan().isEmpty)
  }

  @Test("One of three brokers can leave without a replacement, and the other two keep a majority")
  func leaveOfThree() {
    var cluster = Cluster(brokers: 3, shards: 6)
    cluster.settle()
    cluster.brokers[0].isLeaving = true
    cluster.settle()
    #expect(cluster.shards.allSatisfy { $0.voters.count == 2 && !$0.voters.contains(Cluster.id(0)) })
  }

  @Test("A voter that is full or behind gets no leadership, unless a draining broker has no other successor")
  func unhealthyVoters() {
    var cluster = Cluster(brokers: 3, shards: 6)
    func leads() -> [Int] {
      cluster.settle()
      return (0..<3).map { cluster.leads(Cluster.id($0)) }
    }
    for index in cluster.shards.indices {
      cluster.shards[index].leader = Cluster.id(0)
      cluster.shards[index].slowVoters = [Cluster.id(2)]
    }
    #expect(leads() == [3, 3, 0])
    cluster.brokers[0].isDraining = true
    #expect(leads() == [0, 6, 0])
    cluster.brokers[1].isDraining = true
    #expect(leads() == [0, 0, 6])
  }

  @Test("A draining broker hands over its leaderships, keeps its replicas and gets no new ones")
  func drain() {
    var cluster = Cluster(brokers: 4, shards: 16)
    cluster.settle()
    let held = cluster.replicas(of: Cluster.id(3))
    #expect(cluster.leads(Cluster.id(3)) > 0)
    cluster.brokers[3].isDraining = true
    cluster.settle()
    #expect(cluster.leads(Cluster.id(3)) == 0)
    #expect(cluster.replicas(of: Cluster.id(3)) == held)
    #expect(cluster.copies == 0)
    cluster.brokers[3].isDraining = false
    cluster.settle()
    #expect(cluster.spread(cluster.leads) <= 1)
  }

  @Test("The replicas of a shard are on different racks if there are enough, and move when a rack is added")
  func racks() {
    var cluster = Cluster(brokers: 6, shards: 12, racks: 2)
    cluster.settle()
    func racksOf(_ shard: ShardStatus) -> Int {
      Set(shard.voters.map { voter in cluster.brokers.first { $0.id == voter }!.rack }).count
    }
    #expect(cluster.shards.allSatisfy { racksOf($0) == 2 })
    for index in 6..<9 { cluster.brokers.append(BrokerStatus(id: Cluster.id(index), rack: "rack-2")) }
    cluster.settle()
    #expect(cluster.shards.allSatisfy { racksOf($0) == 3 })
    // At least twelve moves are needed. The planner does not find the best plan and uses a few more.
    #expect((12...16).contains(cluster.copies))
    #expect(cluster.spread(cluster.replicas) <= 1)
    // The replacement for a lost broker is also on a different rack.
    cluster.brokers[0].deadSince = .zero
    cluster.now = .zero + .seconds(3600)
    cluster.settle()
    #expect(cluster.shards.allSatisfy { racksOf($0) == 3 })
  }

  @Test("Growing from three to five brokers and shrinking back needs no unnecessary copies")
  func growAndShrink() {
    var cluster = Cluster(brokers: 3, shards: 16)
    cluster.settle()
    for index in 3..<5 { cluster.brokers.append(Cluster.broker(index)) }
    cluster.settle()
    #expect(cluster.spread(cluster.replicas) <= 1)
    // 48 replicas on 5 brokers: the two new ones get 9 or 10 each, and nothing moves twice.
    #expect(cluster.copies == 18 || cluster.copies == 19)
    let before = cluster.copies
    let held = cluster.replicas(of: Cluster.id(0)) + cluster.replicas(of: Cluster.id(4))
    cluster.brokers[0].isLeaving = true
    cluster.brokers[4].isLeaving = true
    cluster.settle()
    #expect(cluster.copies - before == held)
    #expect(cluster.shards.allSatisfy { $0.voters.count == 3 })
    #expect(cluster.spread(cluster.leads) <= 1)
  }

  @Test("The number of replicas can be changed from five to three and back")
  func otherReplicas() {
    var cluster = Cluster(brokers: 5, shards: 6, policy: PlacementPolicy(replicas: 5))
    cluster.settle()
    cluster.policy.replicas = 3
    cluster.settle()
    #expect(cluster.shards.allSatisfy { $0.voters.count == 3 } && cluster.copies == 0)
    #expect(cluster.spread(cluster.replicas) <= 1)
    cluster.policy.replicas = 5
    cluster.settle()
    #expect(cluster.shards.allSatisfy { $0.voters.count == 5 } && cluster.copies == 12)
  }

  @Test("The order of the input makes no difference")
  func orderDoesNotMatter() {
    var cluster = Cluster(brokers: 5, shards: 10)
    cluster.brokers[1].isLeaving = true
    let steps = cluster.plan()
    #expect(!steps.isEmpty)
    cluster.brokers.reverse()
    cluster.shards.reverse()
    #expect(cluster.plan() == steps)
  }

  @Test("The number of simultaneous moves stays within the limit of the policy")
  func movesAtOnce() {
    var cluster = Cluster(brokers: 3, shards: 32)
    cluster.settle()
    cluster.brokers.append(Cluster.broker(7))
    for _ in 0..<100 {
      for step in cluster.plan() { cluster.perform(step) }
      #expect(cluster.shards.count { !$0.learners.isEmpty } <= cluster.policy.maximumMoves)
      cluster.catchUp(chance: 3)
    }
    #expect(cluster.spread(cluster.replicas) <= 1)
  }
}
