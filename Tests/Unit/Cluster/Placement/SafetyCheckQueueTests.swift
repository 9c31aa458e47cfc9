import Core
import Placement
import Testing

@Suite("Waiting until it is safe to stop a broker") struct SafetyCheckQueueTests {
  private typealias Queue = SafetyCheckQueue<String>
  private let healthy = ClusterHealth(
    shards: 1, replicas: 1, nodes: [NodeView(id: NodeID(1), name: "a")],
    reports: [
      ReplicaView(
        node: NodeID(1), shard: ShardID(0), term: 1, leaderStatus: ShardStatus(shard: ShardID(0), voters: [NodeID(1)]))
    ])
  private let broken = ClusterHealth(forming: "something is missing")

  private func at(_ milliseconds: Int) -> Instant { .zero + .milliseconds(milliseconds) }
  private func text(_ answers: [(request: String, answer: Queue.Answer)]) -> [String] {
    answers.map { "\($0.request) \($0.answer)" }
  }

  @Test("The answer is `safe` only if nothing was missing for 4 s after the request")
  func confirmed() {
    var waits = Queue()
    for second in 0..<10 { _ = waits.evaluate(healthy, at: at(second * 1000)) }
    waits.add("one", until: at(9500))
    #expect(text(waits.evaluate(healthy, at: at(9600))) == [])
    #expect(text(waits.evaluate(healthy, at: at(13_500))) == [])
    #expect(text(waits.evaluate(healthy, at: at(13_600))) == ["one safe"])
    #expect(waits.isEmpty)
  }

  @Test("If a broker lost power just before the request, the answer is `unsafe` with the reason")
  func noticedLate() {
    var waits = Queue()
    waits.add("now", until: at(100))
    waits.add("patient", until: at(60_000))
    #expect(text(waits.evaluate(healthy, at: at(1000))) == [])
    #expect(text(waits.evaluate(broken, at: at(3000))) == [#"now unsafe(["something is missing"])"#])
    #expect(text(waits.evaluate(healthy, at: at(5000))) == [], "the confirmation time starts again")
    #expect(text(waits.evaluate(healthy, at: at(9000))) == ["patient safe"])
  }

  @Test("At the deadline, the answer contains what is still missing")
  func late() {
    var waits = Queue()
    waits.add("one", until: at(2000))
    #expect(text(waits.evaluate(broken, at: at(1000))) == [])
    #expect(text(waits.evaluate(broken, at: at(2000))) == [#"one unsafe(["something is missing"])"#])
  }

  @Test("All replicas must have on disk what was committed when the safe period started")
  func replicated() {
    func health(committed: UInt64, replicated: UInt64) -> ClusterHealth {
      var situation = ShardStatus(shard: ShardID(0), voters: [NodeID(1)])
      situation.committed = Offset(committed)
      situation.replicated = Offset(replicated)
      return ClusterHealth(
        shards: 1, replicas: 1, nodes: [NodeView(id: NodeID(1), name: "a")],
        reports: [ReplicaView(node: NodeID(1), shard: ShardID(0), term: 1, leaderStatus: situation)])
    }
    var waits = Queue()
    waits.add("patient", until: at(60_000))
    waits.add("hasty", until: at(0))
    #expect(text(waits.evaluate(health(committed: 90, replicated: 90), at: at(0))) == [])
    // The report that was made at the time of the request arrives only now.
    #expect(text(waits.evaluate(health(committed: 100, replicated: 90), at: at(2000))) == [])
    #expect(
      text(waits.evaluate(health(committed: 200, replicated: 99), at: at(4000))) == [
        #"hasty unsafe(["replicas of 1 shard lack part of the log"])"#
      ])
    #expect(text(waits.evaluate(health(committed: 300, replicated: 100), at: at(5000))) == ["patient safe"])
  }

  @Test("Requests whose clients have gone no longer wait")
  func gone() {
    var waits = Queue()
    waits.add("one", until: at(0))
    waits.removeAll { $0 == "one" }
    #expect(waits.isEmpty)
  }
}
