import Core
import Placement
import Testing

@Suite("Balancing after failed transfers") struct TransferWatchTests {
  private var watch = TransferWatch()
  private var brokers = (1...3).map { BrokerObservation(id: NodeID(UInt64($0))) }

  /// The number of orders for two shards. Broker 0 leads shard 1, so balancing wants shard 0 on broker 1. Each call has
  /// a new controller, as after an election in shard 0.
  private mutating func orders(leader: Int = 0, term: UInt64, at seconds: Int) -> Int {
    let voters = brokers.map(\.id)
    let reports = [voters[leader], voters[0]].enumerated().map { shard, node in
      ReplicaView(
        node: node, shard: ShardID(shard), term: term,
        leaderStatus: ShardStatus(shard: ShardID(shard), voters: voters, leader: node))
    }
    let now = Instant.zero + .seconds(seconds)
    var controller = PlacementController(policy: PlacementPolicy())
    watch.observe(reports, at: now)
    return controller.nextOrders(brokers: brokers, reports: reports, transfers: &watch, at: now).count
  }

  @Test("Each transfer that the target does not win doubles the pause, until a long time passes without one")
  mutating func pauses() {
    var term: UInt64 = 1
    for (failure, pause) in [(10, 30), (50, 60), (120, 120), (900, 30)] {
      #expect(orders(term: term, at: failure - 10) == 1)
      term += 2
      #expect(orders(term: term, at: failure) == 0)
      #expect(orders(term: term, at: failure + pause - 1) == 0)
      #expect(orders(term: term, at: failure + pause) == 1)
    }
  }

  @Test("After a failure, a target with a slow disk waits until that recovers, or for ten more minutes")
  mutating func slowDisk() {
    brokers[1].health.syncTimes = .init(shortest: .milliseconds(300), longest: .milliseconds(300))
    #expect(orders(term: 1, at: 0) == 1)
    #expect(orders(term: 3, at: 10) == 0)
    #expect(orders(term: 3, at: 639) == 0)
    #expect(orders(term: 3, at: 640) == 1)
    #expect(orders(term: 5, at: 650) == 0)
    brokers[1].health.syncTimes?.shortest = .milliseconds(1)
    #expect(orders(term: 5, at: 680) == 1)
  }

  @Test("A transfer that succeeds causes no pause, even if the shard returns later")
  mutating func succeeds() {
    #expect(orders(term: 1, at: 0) == 1)
    #expect(orders(leader: 1, term: 2, at: 1) == 0)
    #expect(orders(term: 3, at: 2) == 1)
  }

  @Test("An order that was not followed is not blamed for a later election")
  mutating func refused() {
    #expect(orders(term: 1, at: 0) == 1)
    for index in 1...2 { brokers[index].isDraining = true }
    #expect(orders(term: 1, at: 4) == 0)
    brokers[1].isDraining = false
    #expect(orders(term: 2, at: 5) == 1)
  }

  @Test("A drain does not wait for the pause")
  mutating func drains() {
    #expect(orders(term: 1, at: 0) == 1)
    #expect(orders(term: 3, at: 10) == 0)
    brokers[0].isDraining = true
    #expect(orders(term: 3, at: 11) == 2)
  }
}
