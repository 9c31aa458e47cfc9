import Core
import Replica
import ShardAPI
import Testing

@Suite struct EpochTests {
  @Test("A split refuses no publish, and each edge learns of it behind its last results")
  func steps() throws {
    let map = ShardMap(Harness.shard.index + 1)
    let harness = try Harness { $0.shardMap = map }
    func notices() -> [String] {
      harness.settle()
      return exchange(&harness.replies, with: []).compactMap {
        switch $0.reply {
        case .epochEnded: "ended \($0.edge.value)"
        case .published: "results \($0.edge.value)"
        default: nil
        }
      }
    }
    harness.settle()
    _ = try harness.interest(add: ["#"], edge: 1)
    var cluster = harness.settings.cluster
    cluster.version += 1
    cluster.plannedMap = try map.adding(ShardMap.Split(Harness.shard, by: .hash(together: []))).completed()
    harness.replica.learn(cluster)
    harness.publish([Draft("before")], edge: 1)
    harness.tick()
    harness.publish([Draft("during")], edge: 2)
    harness.settle()
    #expect(notices() == ["results 1", "ended 1", "ended 2"])
  }
}
