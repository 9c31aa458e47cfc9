import Consumers
import Core
import FeatureKit
import MQTTSessions
import ShardAPI
import ConsumerGroups
import Testing

@testable import Shard

/// A leader's gate and the state behind it.
private struct GatedShard {
  var log = LogWriter()
  var state = ShardState(tables: .ofFeatures)
  var gate: PublishGate

  init(size: Int = 16 << 30, memory: ShardMemory = .largest) throws {
    var settings = ClusterSettings()
    settings.retention.bytes = size
    let rules = RetentionRules(settings, for: ShardID(0), in: ShardMap(1), separatesEvents: true)
    gate = PublishGate(rules: rules)
    try state.apply(log.command([.useRules(rules), .limitMemory(memory)]))
  }

  @discardableResult mutating func publish(_ topic: String, bytes: Int = 1, by owner: String, key: String? = nil) throws
    -> PublishGate.Decision
  {
    let key = Owner(owner)!.qualify(key ?? "\(log.nextOffset.value)")
    let record = log.record(topic, String(repeating: "x", count: bytes), key: key)
    let decision = withExtendedLifetime(record) {
      let view = record.recordView
      return gate.admit(view, expectedHead: nil, at: view.offset, time: view.time, over: &state)
    }
    guard case .accept = decision else {
      log.entries.removeLast()
      return decision
    }
    try state.apply(record)
    gate.discardApplied(upTo: state.applied)
    return decision
  }

  func hasExpiredMessages(on topic: String) -> Bool {
    Bytes(topic).withUnsafeBytes { state.expiry.start(of: $0) } > .zero
  }

  mutating func remembers(_ key: String, of owner: String) throws -> Bool {
    if case .duplicate = try publish("a", by: owner, key: key) { true } else { false }
  }
}

@Suite("What a node writes because of clients is bounded apart") struct EventRetentionTests {
  @Test(
    "A flood of events or announcements evicts nothing from a log that is nearly full",
    arguments: [
      (EventTopics.access, "events:refusals"), (EventTopics.clients, ""), (EventTopics.failures, "user:eve"),
      ("chat", "application:shop"), ("chat", "anonymous:shop"),
    ])
  func flood(topic: String, owner: String) throws {
    var shard = try GatedShard(size: 2 << 20)
    for _ in 0..<200 { try shard.publish("chat", bytes: 10_000, by: "user:ann") }
    for _ in 0..<400 { try shard.publish(topic, bytes: 10_000, by: owner) }
    #expect(!shard.hasExpiredMessages(on: "chat"))
    #expect(try #require(shard.state.expiry.bytes) < 3_200_000)
  }

  @Test("Announcements stop at their own limit") func announcements() throws {
    var shard = try GatedShard(size: 32 << 20)
    let stored = try (0..<400).count { _ in
      try shard.publish("chat", bytes: 10_000, by: "application:shop") != .ownerFull
    }
    #expect((200...210).contains(stored), "a sixteenth of 32 MiB")
  }

  @Test("Refusals and the commands of users do not evict what administrators have done") func audit() throws {
    var shard = try GatedShard(size: 16 << 20)
    try shard.publish(EventTopics.access, bytes: 200, by: "")
    for owner in [Owner.refusalEvents, Owner("user:eve")!] {
      for _ in 0..<200 { try shard.publish(EventTopics.access, bytes: 10_000, by: owner.description) }
    }
    #expect(!shard.hasExpiredMessages(on: EventTopics.access))
    #expect(try shard.publish(EventTopics.access, bytes: 200, by: "") != .ownerFull)
    #expect(try shard.publish(EventTopics.access, bytes: 200, by: "user:ann") != .ownerFull)
  }

  @Test("One user does not evict the dead letters of another") func deadLetters() throws {
    var shard = try GatedShard(size: 16 << 20)
    try shard.publish(EventTopics.failures, bytes: 200, by: "user:ann")
    for _ in 0..<200 { try shard.publish(EventTopics.failures, bytes: 10_000, by: "user:eve") }
    #expect(!shard.hasExpiredMessages(on: EventTopics.failures))
    #expect(try shard.publish(EventTopics.failures, bytes: 200, by: "user:ann") != .ownerFull)
  }
}

@Suite("No account evicts the idempotency keys of another") struct KeyIsolationTests {
  @Test("In a full table, an account replaces its own oldest key, and only an account without keys is refused")
  func fullTable() throws {
    var memory = ShardMemory(bytes: 2 << 20)
    memory.protectsKeys = true
    var shard = try GatedShard(memory: memory)
    try shard.publish("a", by: "user:backend", key: "order-1")
    try shard.publish("a", by: "user:ann", key: "first")
    let refused = try #require(try (0..<5000).first { try shard.publish("a", by: "user:\($0)") == .keysFull })
    #expect(refused > 1000)
    #expect(try shard.publish("a", by: "user:ann", key: "next") != .keysFull)
    #expect(try shard.remembers("next", of: "user:ann") && shard.remembers("order-1", of: "user:backend"))
    shard.log.time.milliseconds += 10 * 60 * 1000
    #expect(try shard.publish("a", by: "user:late") != .keysFull)
  }

  @Test("One expired key does not make room for a whole batch") func oneExpiredKey() throws {
    var memory = ShardMemory(bytes: 2 << 20)
    memory.protectsKeys = true
    var shard = try GatedShard(memory: memory)
    try shard.publish("a", by: "user:early")
    shard.log.time.milliseconds += 5 * 60 * 1000
    _ = try #require(try (0..<5000).first { try shard.publish("a", by: "user:\($0)") == .keysFull })
    shard.log.time.milliseconds += 5 * 60 * 1000
    var refused = 0
    for number in 0..<10 {
      let record = shard.log.record("a", "x", key: Owner("user:new\(number)")!.qualify("key"))
      let view = record.recordView
      let decision = shard.gate.admit(view, expectedHead: nil, at: view.offset, time: view.time, over: &shard.state)
      withExtendedLifetime(record) {}
      if decision == .keysFull { refused += 1 }
    }
    #expect(refused >= 8)
  }
}

@Suite("Anonymous clients are one account in the tables") struct AnonymousRowTests {
  private let attacker = AccountID(1).asAnonymous
  private let office = AccountID(2).asAnonymous

  /// Returns whether the attacker, the office and a user can add a row after the attacker has added all that it can,
  /// each with a new guest token. `create` returns whether the table has accepted a name.
  private func roomAfterFlood<Table: FeatureTable>(_ empty: Table, create: (inout Table, String) -> Bool) throws
    -> [Bool]
  {
    var table = empty
    func add(_ name: String, from account: AccountID?) -> Bool {
      var memory = ShardMemory(bytes: 32 << 20)
      memory.anonymousAccount = account?.stored
      table.limit(to: memory)
      return create(&table, name)
    }
    let taken = try #require((0..<10_000).first { !add("token:\($0)\0a", from: attacker) })
    #expect(taken > 90)
    let (count, item) = table.snapshot()
    let items = try (0..<count).map { try Table.Item(decoding: item($0).encoded()) }
    table = empty
    for item in items { _ = table.restore(item) }
    return [add("token:10000\0a", from: attacker), add("token:20000\0a", from: office), add("user:ann\0a", from: nil)]
  }

  private func check<Table: FeatureTable>(_ empty: Table, create: (inout Table, String) -> Bool) throws {
    #expect(try roomAfterFlood(empty, create: create) == [false, false, true])
  }

  @Test func consumers() throws {
    try check(ConsumerTable()) { table, name in
      table.apply(.open(name: name, filters: [], cursor: .blank), at: Offset(1), time: .blank).refusal == nil
    }
  }

  @Test func groups() throws {
    let filter = try Filter("a")
    try check(GroupTable()) { table, name in
      table.apply(.open(GroupName(name: Bytes(name), filter: filter)), at: Offset(1), time: .blank).refusal == nil
    }
  }

  @Test func sessions() throws {
    try check(SessionTable()) { table, name in
      let will = SessionWill(record: Bytes([UInt8](repeating: 0, count: 1000)), delay: 0)
      let opening = SessionOpening(client: Bytes(name), owner: .blank, nonce: 1, isClean: false, expiry: 60, will: will)
      return table.apply(.open(opening), at: Offset(1), time: .blank).refusal == nil
    }
  }
}
