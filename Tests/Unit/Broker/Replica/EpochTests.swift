import Core
import Replica
import ShardAPI
import Testing

@Suite struct EpochTests {
  @Test("A split waits for unstored messages, refuses no publish, and resumes when all edges with feeds are ready")
  func steps() throws {
    let map = ShardMap(Harness.shard.index + 1)
    let harness = try Harness { $0.shardMap = map }
    func send(_ operation: ShardRequest.Operation, from edge: UInt32, in epoch: Epoch = .first) {
      var request = ShardRequest(edge: EdgeReactorID(edge), ticket: .none, operation)
      request.epoch = epoch
      harness.receive(request)
    }
    func notices() -> [String] {
      harness.settle()
      return exchange(&harness.replies, with: []).compactMap {
        switch $0.reply {
        case .epoch(_, .holdUnstored): "hold \($0.edge.value)"
        case .epoch(_, .ended): "ended \($0.edge.value)"
        case .epoch(_, .resume): "resume \($0.edge.value)"
        case .published: "results \($0.edge.value)"
        default: nil
        }
      }
    }
    harness.settle()
    _ = try harness.interest(add: ["#"], edge: 1)
    send(.unstored(Bytes()), from: 2)
    var cluster = harness.settings.cluster
    cluster.version += 1
    cluster.plannedMap = try map.adding(ShardMap.Split(Harness.shard, by: .hash(together: []))).completed()
    harness.replica.learn(cluster)
    harness.tick()
    #expect(notices() == ["hold 2"])

    send(.epoch(.unstoredHeld), from: 2)
    harness.publish([Draft("before")], edge: 1)
    harness.tick()
    harness.publish([Draft("during")], edge: 2)
    harness.settle()
    #expect(notices() == ["results 1", "ended 1", "ended 2"])

    send(.epoch(.ready), from: 2, in: Epoch(UInt16(map.count)))
    #expect(notices().isEmpty)
    send(.epoch(.ready), from: 1, in: Epoch(UInt16(map.count)))
    #expect(notices() == ["resume 2", "resume 1"])
  }
}
