import Core
import Journal
import Shard
import ShardAPI
import Testing

@testable import Replica

@Suite("Retention rules in one log")
struct RuleTests {
  private func makeHarness(_ rules: KeyValuePairs<String, ClusterSettings.Limits>) throws -> Harness {
    let harness = try Harness {
      $0.shard = ShardID(0)
      $0.shardMap = ShardMap(1)
      $0.recentTailBytes = 0
      $0.readChunkBytes = 2000
      ($0.smallestErasure, $0.garbageBytes) = (1000, 8000)
    }
    try harness.use(rules)
    return harness
  }

  private func payload(_ number: Int) -> String { "\(number)" + String(repeating: ".", count: 100) }
  private func age(_ seconds: Int) -> ClusterSettings.Limits { ClusterSettings.Limits(age: .seconds(seconds)) }

  @Test("A little chat stays beside a flood, and the log stays small")
  func flood() throws {
    let harness = try makeHarness(["chat/#": .init(age: ClusterSettings.Limits.forever), "flood": age(2)])
    for number in 0..<200 {
      harness.publish([Draft("chat/1", payload(number))] + (0..<40).map { Draft("flood", payload($0)) })
      harness.run(seconds: 1)
      #expect(harness.replica.status.bytes < 2 * 250 * number + 60_000, "after \(number) s")
    }
    #expect(harness.replica.store.log.segmentCount < 30)
    try harness.reopen()
    harness.finishWork()
    #expect(try harness.read(["chat/#"], after: .zero).messages.map(\.payload) == (0..<200).map(payload))
    #expect(try harness.history("chat/1", limit: 1000).count == 200)
  }

  @Test("A size displaces only the messages of its own rule, and keeps at least that much")
  func sizes() throws {
    let harness = try makeHarness(["busy": .init(bytes: 50_000)])
    harness.publish([Draft("quiet")])
    for number in 0..<2000 { harness.publish([Draft("busy", payload(number))]) }
    harness.run(seconds: 1)
    let kept = try harness.history("busy", limit: 2000).reduce(0) { $0 + $1.count }
    #expect((50_000..<55_000).contains(kept))
    #expect(try harness.history("quiet").count == 1)
  }

  @Test("A reader gets one gap, only for what its filters match, and none for what was gone before it began")
  func gaps() throws {
    let harness = try makeHarness(["brief/#": age(5)])
    harness.publish((0..<200).flatMap { [Draft("kept", payload($0)), Draft($0 < 10 ? "brief/early" : "brief/late")] })
    harness.run(seconds: 10)
    for (filters, gaps) in [
      (["#"], 1), (["kept"], 0), (["kept", "brief/early"], 1), (["brief/#"], 1), (["other/#"], 0),
    ] {
      #expect(try harness.read(filters, after: .zero).gaps.count == gaps, "\(filters)")
    }
    let all = try harness.read(["#"], after: .zero, known: harness.replica.committed)
    #expect(all.messages.count == 200 && all.gaps.isEmpty)
  }

  @Test("A topic that has expired stays in the state for a while. Its reader is told, although its pages end anywhere")
  func gapOfOneTopic() throws {
    let harness = try makeHarness(["brief/#": age(5)])
    harness.publish(
      [Draft("brief/value", flags: .retain)] + (0..<200).flatMap { [Draft("kept", payload($0)), Draft("brief/other")] })
    harness.run(seconds: 10)
    #expect(try harness.read(["kept", "brief/value"], after: .zero).gaps.count == 1)
    #expect(try harness.read(["kept", "brief/value"], after: Offset(20)).gaps.isEmpty)
  }

  @Test("A reader that has passed the last lost message of its topic gets no gap, wherever its cursor is")
  func gapBehindCursor() throws {
    let harness = try makeHarness(["brief/#": age(5)])
    harness.publish([Draft("brief/value", flags: .retain), Draft("kept"), Draft("brief/other")])
    harness.run(seconds: 1)
    let offsets = try harness.read(["#"], after: .zero).messages.map { Offset($0.offset) }
    harness.run(seconds: 10)
    harness.publish([Draft("brief/value")])
    harness.run(seconds: 1)
    #expect(try harness.read(["brief/value"], after: offsets[0]).gaps.isEmpty)
    #expect(try harness.read(["brief/value"], after: offsets[1]).gaps.isEmpty)
    #expect(try harness.read(["brief/value"], after: Offset(offsets[0].value - 1)).gaps.count == 1)
  }

  @Test("What has expired does not return, however often the rules change")
  func changes() throws {
    let harness = try makeHarness([:])
    harness.publish([Draft("kept")])
    for round in 0..<100 {
      let topic = "brief/\(round)"
      try harness.use([topic: age(1)])
      harness.publish([Draft(topic, "old"), Draft(topic, "value", flags: .retain)])
      harness.run(seconds: 2)
      try harness.use([:])
      harness.publish([Draft(topic, "new")])
    }
    harness.finishWork()
    try harness.reopen()
    harness.run(seconds: 2)
    let kept = try harness.read(["#"], after: .zero).messages.map { "\($0.topic) \($0.payload)" }
    #expect(kept == ["kept x"] + (0..<100).map { "brief/\($0) new" })
    #expect(try !harness.read(["brief/0"], after: .zero).gaps.isEmpty)
  }

  @Test("A new rule keeps the history of its topics", arguments: [false, true])
  func history(isReopened: Bool) throws {
    let harness = try makeHarness([:])
    harness.publish([Draft("chat/1"), Draft("other")])
    harness.run(seconds: 5)
    try harness.use(["chat/#": age(1000)], others: age(1))
    if isReopened { try harness.reopen() }
    harness.run(seconds: 5)
    #expect(try harness.read(["#"], after: .zero).messages.map(\.topic) == ["chat/1"])
  }

  @Test("Rules that change twice in a row delete nothing that both versions keep", arguments: 0..<12)
  func quickChanges(stepsBetween: Int) throws {
    let harness = try makeHarness([:])
    for number in 0..<40 { harness.publish([Draft("audit/1", payload(number)), Draft("typing/1", payload(number))]) }
    harness.run(seconds: 5)
    let forever = ClusterSettings.Limits(age: ClusterSettings.Limits.forever)
    func change(to rules: KeyValuePairs<String, ClusterSettings.Limits>) throws {
      harness.settings.cluster = try harness.settings(rules)
      harness.replica.learn(harness.settings.cluster)
    }
    try change(to: ["typing/#": age(1), "audit/#": forever])
    for _ in 0..<stepsBetween {
      harness.tick(after: 250)
      harness.endTurn()
      while !harness.batches.isEmpty { harness.write() }
      if !harness.reads.isEmpty { harness.read() }
    }
    try change(to: ["audit/#": forever, "typing/#": age(1)])
    harness.tick(after: 250)
    // The count of the first rules ends while the disk is still writing the second.
    for _ in 0..<100 {
      harness.endTurn()
      harness.continueQueuedRead()
      if !harness.reads.isEmpty { harness.read() }
    }
    harness.run(seconds: 5)
    #expect(try harness.read(["audit/#"], after: .zero).messages.count == 40)
    #expect(try harness.read(["typing/#"], after: .zero).messages.isEmpty)
  }

  @Test("The age of a message with a doubtful time counts from the end of the doubt, also under a new rule")
  func doubtfulTime() throws {
    let harness = try makeHarness([:])
    try harness.use(["a/#": age(20)])
    func stored() throws -> [String] { try harness.read(["#"], after: .zero).messages.map(\.topic) }
    harness.publish([Draft("a/old")])
    harness.run(seconds: 5)
    harness.replica.timeDoubtedSince = harness.wall
    harness.run(seconds: 1)
    harness.publish([Draft("a/new")])
    harness.run(seconds: 30)
    try harness.reopen()
    harness.finishWork()
    try harness.use(["a/+": age(20)])
    harness.run(seconds: 15)
    #expect(try stored() == ["a/new"])
    harness.run(seconds: 6)
    #expect(try stored().isEmpty)
  }

  @Test(
    "A preview names the number that the change then deletes",
    arguments: [ClusterSettings.Limits(age: .seconds(20)), .init(bytes: 20_000), .init(age: .seconds(1000))])
  func preview(limits: ClusterSettings.Limits) throws {
    let harness = try makeHarness([:])
    for number in 0..<60 {
      harness.publish((0..<10).flatMap { _ in [Draft("a", payload(number)), Draft("b")] })
      harness.run(seconds: 1)
    }
    var count: UInt64?
    harness.replica.service.retention.preview(try harness.settings(["a": limits])) { count = try? $0?.get() }
    harness.endTurn()
    harness.finishWork()
    try harness.use(["a": limits], after: 0)
    #expect(count == UInt64(1200 - (try harness.read(["#"], after: .zero).messages.count)))
    #expect((count == 0) == (limits.age == .seconds(1000)))
  }
}

extension Harness {
  func settings(_ rules: KeyValuePairs<String, ClusterSettings.Limits>) throws -> ClusterSettings {
    var new = settings.cluster
    new.version += 1
    new.rules = try rules.map { ClusterSettings.Rule(try Filter($0.key), $0.value) }
    return new
  }

  func use(
    _ rules: KeyValuePairs<String, ClusterSettings.Limits>, others: ClusterSettings.Limits? = nil,
    after milliseconds: Int = 250
  ) throws {
    settings.cluster = try settings(rules)
    if let others { settings.cluster.retention = others }
    replica.learn(settings.cluster)
    for _ in 0..<8 {
      tick(after: milliseconds)
      finishWork()
    }
  }

  func run(seconds: Int) {
    for _ in 0..<4 * seconds {
      finishWork()
      tick(after: 250)
    }
    finishWork()
  }

  /// Reads to the end in small pages.
  func read(_ filters: [String], after start: Offset, known: Offset = .zero) throws
    -> (
      messages: [Seen], gaps: [ReadGap]
    )
  {
    var found: (messages: [Seen], gaps: [ReadGap]) = ([], [])
    var position = start
    var known = known
    while position < replica.committed {
      let request = ReadRequest(
        filters: try filters.map { try Filter($0) }, start: .after(position), maximumBytes: 1000, known: known
      )
      let ticket = ticket()
      receive(ShardRequest(edge: EdgeLoopID(1), ticket: ticket, .read(request)))
      finishWork()
      let page = try #require(takeRead(ticket)).result.get()
      try #require(page.upTo > position)
      position = page.upTo
      known = page.known ?? known
      found.messages += Seen.all(page.pieces)
      if let gap = page.gap { found.gaps.append(gap) }
    }
    return found
  }
}
