import Core
@testable import Presence
import FeatureKit
import ShardAPI
import Testing

@testable import Replica

@Suite("Subscriber counts in replicas") struct SubscriberCountTests {
  private final class Cluster {
    let harness: ReplicaGroupHarness
    var leader: ReplicaGroupHarness.Member
    /// The index is the number of the edge.
    var reporters = (0..<2).map { _ in ReportQueue() }
    private var lastTicket: UInt64 = 0

    init() throws {
      harness = try ReplicaGroupHarness(3)
      leader = try harness.elect()
      harness.run(milliseconds: 1100)
    }

    func send(_ operation: PresenceOperation, from edge: Int = 9) -> Ticket {
      lastTicket += 1
      // As it would arrive over a link.
      var request = FeatureRequest(feature: .presence, message: .encoded(try! operation.encoded()))
      if case .report = operation { request.routing = .attached }
      harness.receive(
        ShardRequest(edge: EdgeLoopID(UInt32(edge)), ticket: Ticket(lastTicket), .feature(request)), at: leader)
      return Ticket(lastTicket)
    }

    func answer(_ ticket: Ticket) -> Result<PresenceAnswer, ShardError>? {
      leader.replies.lazy.compactMap { FeatureAnswer<PresenceAnswer>($0.reply) }.first { $0.ticket == ticket }?.result
    }

    func report(_ edge: Int, atMost most: Int = .max) {
      for _ in 0..<most {
        guard let report = reporters[edge].nextReport() else { return }
        _ = reporters[edge].finishReport(isAccepted: answer(send(.report(report), from: edge))!.refusal == nil)
      }
    }

    func ask(_ topics: [String], awaitsCommit: Bool = false) -> Ticket {
      var buffer = ByteBuffer()
      for topic in topics {
        Bytes(topic).withUnsafeBytes { CountQuestions.append($0, withPatterns: true, to: &buffer) }
      }
      return send(.question(.count(CountQuestions(packed: buffer.freeze(), awaitsCommit: awaitsCommit))))
    }

    func counts(_ ticket: Ticket) -> [Int]? {
      if case .success(.counts(let counts)) = answer(ticket) { counts } else { nil }
    }
    func counts(_ topics: String...) -> [Int]? { counts(ask(topics)) }
  }

  private func channel(_ topic: String) -> Holding { CountedSubscription.channel(try! Topic(topic)).holding }
  private func pattern(_ text: String) -> Holding {
    CountedSubscription.pattern(Glob(Bytes(text))!, within: try! Filter("#")).holding
  }

  @Test("The subscribers of a stored message are those at its commit")
  func atCommit() throws {
    let cluster = try Cluster()
    let early = cluster.ask(["a"])
    let late = cluster.ask(["a"], awaitsCommit: true)
    let message = cluster.harness.publish("x", at: cluster.leader)
    cluster.harness.step()
    #expect(cluster.harness.outcome(of: message, at: cluster.leader) == nil)
    cluster.reporters[0].change(channel("a"), by: 1)
    cluster.report(0)
    cluster.harness.run { cluster.harness.outcome(of: message, at: cluster.leader) != nil }
    #expect([early, late].map(cluster.counts) == [[0], [1]])
  }

  @Test("A leader that has stepped down before the commit does not answer that there are no subscribers")
  func commitInLaterTerm() throws {
    let cluster = try Cluster()
    let harness = cluster.harness
    let leader = cluster.leader
    cluster.reporters[0].change(channel("a"), by: 1)
    cluster.report(0)
    harness.stop(try #require(harness.members.first { $0 !== leader }))
    harness.cut = [leader.node]
    let ticket = cluster.ask(["a"], awaitsCommit: true)
    _ = harness.publish("x", at: leader)
    harness.run { !leader.isServing }
    harness.cut = []
    harness.run { cluster.answer(ticket) != nil }
    #expect(throws: ShardError.electing) { try cluster.answer(ticket)?.get() }
  }

  @Test(
    "The subscriptions of all edges add up. Those of a lost edge count for one more second, and those of a silent one for six"
  )
  func edges() throws {
    let cluster = try Cluster()
    for edge in 0..<2 {
      for subscription in [channel("a%23b"), channel("a%23b"), pattern("a#*")] {
        cluster.reporters[edge].change(subscription, by: 1)
      }
      cluster.report(edge)
    }
    #expect(cluster.counts("a%23b", "a%23", "b", "a%23%shard") == [6, 2, 0, 0])
    cluster.leader.replica!.removeEdge(EdgeLoopID(0))
    cluster.leader.edges.silent = [1]
    var counts: [[Int]?] = []
    for milliseconds in [900, 200, 4800, 200] {
      cluster.harness.run(milliseconds: milliseconds)
      counts.append(cluster.counts("a%23b"))
    }
    cluster.reporters[1].reportAgain()
    cluster.report(1)
    #expect(counts + [cluster.counts("a%23b")] == [[6], [3], [3], [0], [3]])
  }

  @Test("A new leader answers when the edges have reported again, and the old one tells them to")
  func newLeader() throws {
    let cluster = try Cluster()
    let harness = cluster.harness
    let first = cluster.leader
    for number in 0..<1500 { cluster.reporters[0].change(channel("t\(number)"), by: 1) }
    cluster.reporters[1].change(channel("t0"), by: 1)
    for edge in 0..<2 { cluster.report(edge) }
    harness.run(milliseconds: 200)
    harness.cut = [first.node]
    cluster.leader = try harness.elect()
    cluster.leader.edges.slow = [0]
    let ticket = cluster.ask(["t0", "t1499"])
    harness.run(milliseconds: 800)
    for edge in 0..<2 {
      cluster.reporters[edge].reportAgain()
      cluster.report(edge, atMost: 1)
    }
    harness.run(milliseconds: 1000)
    #expect(cluster.answer(ticket) == nil, "one edge has reported only a part")
    cluster.report(0)
    harness.receive(cluster.leader.edges.signal(.reportEnds, of: 0), at: cluster.leader)
    harness.run(milliseconds: 100)
    #expect(cluster.counts(ticket) == [2, 1])
    #expect(first.replies.detachments.keys.sorted() == [0, 1])
  }

  @Test("Whichever reports are lost or repeated, a confirmed change is counted")
  func unreliableReports() throws {
    var random = SeededGenerator(seed: 1)
    var table = HoldingTable()
    var reporter = ReportQueue()
    var expected = [Int](repeating: 0, count: 1800)
    var confirmations = 0
    let channels = expected.indices.map { channel("t\($0)") }
    for _ in 0..<12 {
      for _ in 0..<1 + random.below(2000) {
        let index = random.below(expected.count)
        let difference = expected[index] > 0 && random.below(3) > 0 ? -1 : 1
        expected[index] += difference
        reporter.change(channels[index], by: difference)
      }
      let edge = EdgeIdentity(1)
      while let report = reporter.nextReport() {
        let fate = random.below(12)
        if fate != 0 { _ = table.apply(report, of: edge) }
        if fate == 2 { table = HoldingTable() }
        if fate == 2 || fate == 3 {
          table.handle(.attached(edge))
          reporter.reportAgain()
        }
        _ = reporter.finishReport(isAccepted: fate > 1)
        if !reporter.isReportingAgain { table.handle(.reported(edge)) }
        table.sweep(rows: .max)
      }
      #expect(reporter.confirmedCount == reporter.changeCount)
      var steps = 0
      if channels.map({ $0.name.withUnsafeBytes { table.count($0, withPatterns: false, steps: &steps) } }) == expected {
        confirmations += 1
      }
    }
    #expect(confirmations == 12)
  }

  @Test("An expensive question is answered in steps, and others do not wait for it")
  func expensive() throws {
    let cluster = try Cluster()
    let run = String(repeating: "a", count: 500)
    cluster.reporters[0].change(pattern("*\(run)b*"), by: 1)
    cluster.report(0)
    let ticket = cluster.ask([run + run, run + run, run + run + "b"])
    #expect(cluster.counts(ticket) == nil && cluster.counts(run + "b") == [1])
    cluster.harness.run(milliseconds: 100)
    #expect(cluster.counts(ticket) == [0, 0, 1])
  }

  @Test("Patterns match as in Redis, in no more steps than their cost")
  func globs() {
    let long = String(repeating: "a", count: Topic.maximumLength)
    let cases: [(pattern: String, matching: [String], other: [String])] = [
      ("h?llo", ["hello"], ["hllo", "helloo"]), ("h*o", ["ho", "h/o/o"], ["h", "o", "hoh"]), ("a*a", ["aa"], ["a"]),
      ("**", ["", "x"], []),
      ("*ab*ab*b", ["ababb", "xaabxabxb"], ["abab", "abbb"]), ("h[ae]", ["ha", "he"], ["hi", "h"]),
      ("[^a-c]", ["d"], ["a", "c"]),
      ("[c-a]", ["b"], ["-"]), (#"[\]]"#, ["]"], [#"\"#]), (#"\*\"#, [#"*\"#], [#"a\"#]), ("[ab", ["b"], ["[ab"]),
      ("[]", [], ["", "]"]),
      (String(repeating: "a*", count: 500) + "b*", [], [long]), ("*aaaaaaab*", [], [long]),
    ]
    var wrong: [String] = []
    for (pattern, matching, other) in cases {
      let glob = Glob(Bytes(pattern))!
      for name in matching + other {
        var steps = 0
        let matches = glob.matches(Bytes(name).bytes, steps: &steps)
        if matches != matching.contains(name) || steps > glob.cost { wrong.append("\(pattern) \(name)") }
      }
    }
    #expect(wrong == [])
    #expect([#"a\*b?c"#, "a/*b", "ab"].map { Glob(Bytes($0))!.literalPrefix.text } == ["a*b", "a/", "ab"])
  }
}
