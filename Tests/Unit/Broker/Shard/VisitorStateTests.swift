import Consumers
import Core
import FeatureKit
import MQTTSessions
import ShardAPI
import SharedSubscriptions
import Testing

@testable import Shard

@Suite("What visitors store is divided by their addresses") struct VisitorStateTests {
  private let attacker = Payer(1).asVisitor
  private let office = Payer(2).asVisitor

  /// The attacker has a new guest token for each name, or none.
  private func name(_ number: Int, hasTokens: Bool) -> String {
    (hasTokens ? "token:\(number)" : "anonymous") + "\0\(number)"
  }

  /// `create` returns whether the table has accepted a name.
  private func check<Table: FeatureTable>(
    _ empty: Table, hasTokens: Bool, create: (inout Table, String) -> Bool
  ) throws {
    var table = empty
    func add(_ name: String, from visitor: Payer?) -> Bool {
      var memory = ShardMemory(bytes: 32 << 20)
      memory.visitor = visitor
      table.limit(to: memory)
      return create(&table, name)
    }
    let taken = try #require((0..<10_000).first { !add(name($0, hasTokens: hasTokens), from: attacker) })
    #expect(taken > 90, "an address has no limit of its own while there is room")

    let (count, item) = table.snapshot()
    let items = try (0..<count).map { try Table.Item(decoding: item($0).encoded()) }
    table = empty
    for item in items { _ = table.restore(item) }
    let results = [
      add(name(taken, hasTokens: hasTokens), from: attacker), add(name(20_000, hasTokens: hasTokens), from: office),
      add("user:ann\0a", from: nil),
    ]
    #expect(results == [false, true, true])
  }

  @Test(arguments: [false, true]) func consumers(hasTokens: Bool) throws {
    try check(ConsumerTable(), hasTokens: hasTokens) { table, name in
      table.apply(.open(name: name, filters: [], cursor: .blank), at: Offset(1), time: .blank).refusal == nil
    }
  }

  @Test(arguments: [false, true]) func groups(hasTokens: Bool) throws {
    let filter = try Filter("a")
    try check(GroupTable(), hasTokens: hasTokens) { table, name in
      table.apply(.open(GroupName(name: Bytes(name), filter: filter)), at: Offset(1), time: .blank).refusal == nil
    }
  }

  @Test(arguments: [false, true]) func sessions(hasTokens: Bool) throws {
    try check(SessionTable(), hasTokens: hasTokens) { table, name in
      let will = SessionWill(record: Bytes([UInt8](repeating: 0, count: 1000)), delay: 0)
      let opening = SessionOpening(client: Bytes(name), owner: .blank, nonce: 1, isClean: false, expiry: 60, will: will)
      return table.apply(.open(opening), at: Offset(1), time: .blank).refusal == nil
    }
  }

  @Test(arguments: [false, true]) func topics(hasTokens: Bool) throws {
    var (log, state, gate) = (LogWriter(), ShardState(), PublishGate(memory: ShardMemory(bytes: 8 << 20)))
    func publish(_ key: String, from payer: Payer) throws -> Bool {
      let (topic, offset) = ("t\(log.nextOffset.value)", log.nextOffset)
      var scratch = log
      let entry = scratch.record(topic, key: key)
      let decision = withExtendedLifetime(entry) {
        gate.admit(entry.recordView, expectedHead: nil, payer: payer, at: offset, time: log.time, over: &state)
      }
      guard decision != .memoryFull else { return false }
      try state.apply(log.record(topic, key: key))
      gate.discardApplied(upTo: offset)
      return true
    }
    var taken = 0
    while try publish(name(taken, hasTokens: hasTokens), from: attacker) { taken += 1 }
    #expect(taken > 1000, "an address has no limit of its own while there is room")
    let results = try [
      publish(name(20_000, hasTokens: hasTokens), from: office), publish("user:ann\0a", from: Payer(3)),
    ]
    #expect(results == [true, true])
  }
}
