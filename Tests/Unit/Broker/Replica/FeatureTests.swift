import Core
import FeatureKit
import Replica
import ShardAPI
import Testing

/// What every feature gets from its replica, shown with the example of `docs/internals/adding-a-feature.md`.
@Suite struct FeatureTests {
  private func makeHarness() throws -> Harness { try Harness { $0.features.append(CounterFeature.self) } }

  private func ask(_ harness: Harness, _ request: FeatureRequest) -> Result<UInt64, ShardError>? {
    harness.receive(ShardRequest(edge: EdgeLoopID(1), ticket: harness.ticket(), .feature(request)))
    harness.settle()
    return harness.replies.popLast().flatMap { FeatureAnswer<Counter>($0.reply) }?.result.map(\.value)
  }

  private func increment(_ harness: Harness, _ name: String) -> Result<UInt64, ShardError>? {
    ask(harness, FeatureRequest(Increment(name: Bytes(name)), .forClient))
  }

  @Test("The table of a feature is restored from the log and from a snapshot", arguments: [false, true])
  func restart(hasSnapshot: Bool) throws {
    let harness = try makeHarness()
    #expect(increment(harness, "a") == .success(1) && increment(harness, "b") == .success(1))
    if hasSnapshot { harness.close() }
    try harness.reopen()
    harness.settle()
    #expect(increment(harness, "a") == .success(2))
    #expect(harness.replica.gauges[CounterFeature.gauges[0]] == 2)
  }

  @Test(
    "A request that does not decode, exceeds a limit or names an unknown feature is refused, and nothing is appended")
  func refusals() throws {
    let harness = try makeHarness()
    let bytes = try Increment(name: Bytes("a")).encoded()
    #expect(ask(harness, FeatureRequest(feature: Increment.feature, message: .encoded(bytes))) == .success(1))
    let before = harness.replica.committed
    let cut = FeatureRequest(feature: Increment.feature, message: .encoded(bytes.slice(0..<4)))
    #expect(ask(harness, cut) == .failure(.invalid("unexpected end of data")))
    #expect(
      increment(harness, String(repeating: "a", count: 65)) == .failure(.invalid("a field is longer than 64 bytes")))
    #expect(harness.replica.committed == before)
    #expect(
      increment(try Harness(), "a")
        == .failure(
          .invalid(
            "a broker does not have this feature: run the newer release on all nodes, and then 'tidings upgrade finish'"
          )))
  }

  @Test("A new command of an old feature waits for its level, in the cluster and in the data directory")
  func newCommand() throws {
    func send(_ name: String, cluster: FormatLevel, saved: FormatLevel) throws -> Result<UInt64, ShardError>? {
      let harness = try Harness {
        $0.features.append(GrownFeature.self)
        $0.cluster.level = cluster
        $0.savedLevel = { saved }
      }
      return increment(harness, name)
    }
    let next = GrownTable.next
    #expect(try send("old", cluster: .baseline, saved: .baseline) == .success(1))
    let tooEarly = ShardError.invalid("this feature needs \(next.requirement)")
    #expect(try send("new", cluster: .baseline, saved: .baseline) == .failure(tooEarly))
    #expect(try send("new", cluster: next, saved: .baseline) == .failure(.electing))
    #expect(try send("new", cluster: next, saved: next) == .success(1))
  }

  @Test("An answer from another node is decoded, or the error says why not")
  func answers() throws {
    let bytes = try Counter(name: Bytes("a"), value: 1).encoded()
    guard
      case .answer(_, .success(.value(let value))) = try CounterFeature.decode(
        .answer(Ticket(1), .success(.encoded(bytes))))
    else {
      Issue.record("the answer is not decoded")
      return
    }
    #expect((value as? Counter)?.value == 1)
    #expect(throws: CodingError.truncated) {
      try CounterFeature.decode(.answer(Ticket(1), .success(.encoded(bytes.slice(0..<4)))))
    }
  }

  @Test("A replica does not open data of a feature that it does not have", arguments: [false, true])
  func unknown(hasSnapshot: Bool) throws {
    let harness = try makeHarness()
    _ = increment(harness, "a")
    if hasSnapshot { harness.close() }
    harness.settings.features = Harness.features
    let error = #expect(throws: ReplicaOpenError.self) { try harness.reopen() }
    #expect(error?.description.contains("unknown feature 200") == true)
  }

  @Test("A replica with waiting requests is released when its owner drops it")
  func released() throws {
    let harness = try makeHarness()
    harness.receive(
      ShardRequest(
        edge: EdgeLoopID(1), ticket: Ticket(1), .feature(FeatureRequest(Increment(name: Bytes()), .forClient))))
    let old = { [weak replica = harness.replica] in replica }
    try harness.reopen()
    #expect(old() == nil)
  }
}

private struct GrownTable: FeatureTable {
  static let feature = Increment.feature
  static let next = FormatLevel(FormatLevel.newest.number + 1, since: "99.0.0")

  var memory: Int { 0 }

  static func level(of command: Increment) -> FormatLevel { command.name == Bytes("new") ? next : .baseline }

  func apply(_ command: Increment, at offset: Offset, time: WallTime) -> Result<Counter, ShardError> {
    .success(Counter(name: command.name, value: 1))
  }

  func snapshot() -> (count: Int, item: (Int) -> Counter) { (0, { _ in .blank }) }
  func restore(_ item: Counter) -> Bool { false }
  func keep(_ half: ShardHalf) {}
  func list(into listing: inout OwnedListing) {}
  func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}

private final class GrownFeature: ShardFeature {
  typealias Answer = Counter

  static let requirement = ShardRequirement.leading
  static let gauges: [FeatureGauge] = []

  func handle(_ operation: Increment, from requester: Requester, _ shard: ShardContext<GrownTable>) {
    shard.propose(operation) { shard.reply(to: requester, $0) }
  }

  func handle(_ event: ShardEvent, _ shard: ShardContext<GrownTable>) {}
  func measure(_ shard: ShardContext<GrownTable>) -> [FeatureGauge: Int] { [:] }
}
