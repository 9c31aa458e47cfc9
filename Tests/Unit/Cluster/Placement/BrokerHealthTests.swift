import Core
import Testing

@testable import Placement

/// The policy of broker-1, in a cluster of three brokers and two edges.
@Suite("Health")
struct BrokerHealthTests {
  private var nodes = (1...5).map { NodeView(id: NodeID(UInt64($0)), name: "node-\($0)", isBroker: $0 <= 3) }
  private var policy = HandOverPolicy()
  private var now = Instant.zero

  /// Lets time pass, and returns the brokers to which broker-1 then hands over.
  @discardableResult
  private mutating func pass(seconds: Int = 3) -> [[UInt64]] {
    for _ in 0..<seconds {
      now = now + .seconds(1)
      policy.update(own: nodes[0], nodes: nodes, successors: Array(nodes[1...2]), leadsShards: true, at: now)
    }
    return policy.healthierBrokers.map { $0.map(\.value) }
  }

  private mutating func setSyncTimes(_ milliseconds: [ClosedRange<Int>]) {
    for (index, range) in milliseconds.enumerated() {
      nodes[index].health.syncTimes = .init(
        shortest: .milliseconds(range.lowerBound), longest: .milliseconds(range.upperBound))
    }
  }

  @Test(
    "A broker whose disk hangs hands over, first to the brokers without an impairment, but not for a moment's trouble")
  mutating func hungDisk() {
    nodes[0].health.disk = .hangs
    nodes[1].health.impairment.hasSlowDisk = true
    #expect(pass(seconds: 1) == [])
    #expect(pass() == [[3], [2]])
  }

  @Test("Brokers that are equally bad keep their shards")
  mutating func equallyBad() {
    nodes[0].health.disk = .fails
    for index in 1...2 {
      nodes[index].health.disk = .fails
      nodes[index].health.impairment.hasBadDisk = true
    }
    #expect(pass(seconds: 30) == [])
  }

  @Test("The penalties of brokers that are well again delay a hand-over only by seconds")
  mutating func penaltiesOfOthers() {
    nodes[3].unreachable = [NodeID(1)]
    for index in 1...2 { nodes[index].health.impairment.hasBadDisk = true }
    #expect(pass() == [])
    #expect(pass(seconds: 4) == [[2, 3]])
  }

  @Test("A disk is slow only if its best sync is far slower than the worst of another broker")
  mutating func slowDisk() {
    setSyncTimes([150...160, 140...170, 1...150])
    #expect(pass() == [])
    setSyncTimes([1...900, 1...2, 1...2])
    #expect(pass() == [])
    setSyncTimes([40...45, 1...2, 1...2])
    #expect(pass() == [])
    setSyncTimes([150...160, 1...2, 1...2])
    #expect(pass() == [[2, 3]])
  }

  @Test("Shards follow an edge that misses one broker, but not one that misses most")
  mutating func unreachable() {
    nodes[3].unreachable = [NodeID(1), NodeID(2)]
    #expect(pass() == [])
    nodes[3].unreachable = [NodeID(1)]
    #expect(pass() == [[2, 3]])
  }

  @Test("Shards leave an unsteady path, unless most paths of that edge are bad")
  mutating func unsteady() {
    nodes[3].unsteady = [NodeID(1), NodeID(2)]
    #expect(pass() == [])
    nodes[3].unsteady = [NodeID(1)]
    #expect(pass() == [[2, 3]])
    nodes[3].unsteady = [NodeID(2)]
    nodes[3].unreachable = [NodeID(1)]
    #expect(pass() == [[2, 3]], "an unsteady path is better than none")
  }

  @Test("Shards do not follow a broker that more nodes cannot reach")
  mutating func accuserAtFault() {
    nodes[1].unsteady = [NodeID(1)]
    #expect(pass() != [])
    for index in 3...4 { nodes[index].unsteady = [NodeID(2)] }
    #expect(pass() == [])
  }

  @Test("A broker that an edge cannot reach excuses the silence of edges at once, but only for the time of a hand-over")
  mutating func excusedSilence() {
    nodes[3].unsteady = [NodeID(1)]
    pass(seconds: 1)
    #expect(!policy.isReachable)
    pass(seconds: 6)
    #expect(!policy.isReachable)
    pass(seconds: 1)
    #expect(policy.isReachable)
  }

  @Test("An impairment that keeps returning is reported for longer each time, so that the shards do not return with it")
  mutating func penalty() {
    for seconds in [10, 20, 40] {
      nodes[0].health.disk = .hangs
      pass()
      nodes[0].health.disk = .works
      #expect(pass(seconds: seconds - 1) == [])
      #expect(policy.impairment.hasBadDisk)
      pass(seconds: 1)
      #expect(policy.impairment == Impairment())
    }
  }
}
