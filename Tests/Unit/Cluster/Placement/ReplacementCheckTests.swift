import Core
import Placement
import Testing

@Suite("Replacing a broker that had data by an empty one") struct ReplacementCheckTests {
  private func health(leaders: Int, of shards: Int = 2) -> ClusterHealth {
    ClusterHealth(
      shards: shards, replicas: 1, nodes: [NodeView(id: NodeID(1), name: "a")],
      reports: (0..<shards).map {
        ReplicaView(
          node: NodeID(1), shard: ShardID($0), term: 1,
          leaderStatus: $0 < leaders ? ShardStatus(shard: ShardID($0), voters: [NodeID(1)]) : nil)
      })
  }

  private func look(_ check: inout ReplacementCheck, _ leaders: Int, at seconds: Int) -> ReplacementCheck.Verdict {
    check.evaluate(health(leaders: leaders), at: .zero + .seconds(seconds))
  }

  @Test("The empty broker joins after every shard has had a leader for 4 s")
  func joins() {
    var check = ReplacementCheck()
    let verdicts = (0...4).map { look(&check, 2, at: $0) }
    #expect(verdicts == [.wait, .wait, .wait, .wait, .join])
  }

  @Test("A broker succeeds one of the same name, unless both have run at the same time")
  func successor() {
    let start = Instant.zero + .seconds(100)
    let lastHeard: [Instant?] = [nil, .zero, start + .seconds(1), start + .seconds(2)]
    #expect(
      lastHeard.map { ReplacementCheck.isSuccessor(runningSince: start, ofBrokerLastHeardAt: $0) } == [
        true, true, true, false,
      ])
  }

  @Test("The empty broker does not join while a shard has no leader, because the old data may be needed")
  func endangered() {
    var check = ReplacementCheck()
    let lost = (0...5).map { look(&check, $0 == 0 ? 2 : 1, at: $0) }
    #expect(lost == [.wait, .wait, .wait, .wait, .wait, .needsOldData(shards: 1)])
    let regained = (6...10).map { look(&check, 2, at: $0) }
    #expect(regained == [.wait, .wait, .wait, .wait, .join])
  }
}
