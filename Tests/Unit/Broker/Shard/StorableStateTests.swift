import Consumers
import Core
import MQTTSessions
import ShardAPI
import ConsumerGroups
import TestSupport
import Testing

@testable import Shard

/// Random commands with sizes at, below and beyond their limits.
private struct CommandSource {
  var random: SeededGenerator
  var epochs: [Bytes: UInt64] = [:]
  var applied: UInt64 = 0

  mutating func size(_ limit: Int) -> Int { [1, 1, 2, 3, 1 + random.below(limit), limit, limit + 1][random.below(7)] }
  mutating func number() -> UInt64 {
    [0, 1, UInt64(random.below(Int(applied) + 2)), UInt64(random.below(9000)), 1 << 63, .max][random.below(6)]
  }
  mutating func seconds() -> UInt32 { UInt32(clamping: number()) }

  /// Few different names, so that commands meet.
  mutating func name(_ limit: Int) -> String {
    let owner = [Owner.implicit, Owner("user:ann")!][random.below(2)].qualify("")
    return owner + String(repeating: "n", count: [1, 1, 1, 2, limit - owner.utf8.count, limit][random.below(6)])
  }

  mutating func cursor() -> Cursor {
    let first = [0, 0, 500, 1000, 60_000][random.below(5)]
    return Cursor(
      cluster: ClusterID(1), positions: (first..<first + size(600)).map { Position(ShardID($0), Offset(number())) })
  }

  mutating func group() throws -> GroupName {
    GroupName(name: Bytes(name(GroupLimits.nameBytes)), filter: try Filter("#"))
  }

  mutating func save() -> SessionSave {
    let client = Bytes(name(SessionChange.maximumClientLength))
    func part() -> Bytes? {
      random.below(3) == 0 ? nil : Bytes([UInt8](repeating: 1, count: size(SessionChange.maximumPartLength)))
    }
    return SessionSave(
      SessionClaim(client: client, epoch: epochs[client] ?? 1), number: number(), subscriptions: part(),
      progress: part())
  }

  mutating func sessionChange() -> SessionChange {
    let owner = EdgeIdentity(UInt64(random.below(2)))
    switch random.below(7) {
    case 0, 1:
      var will = ByteBuffer()
      RecordDraft().encode(topic: "w", key: "", payload: [UInt8](repeating: 1, count: size(1000)), into: &will)
      let opening = SessionOpening(
        client: Bytes(name(SessionChange.maximumClientLength)), owner: owner, nonce: random.next(),
        isClean: random.below(4) == 0, expiry: seconds(), will: SessionWill(record: will.freeze(), delay: seconds()))
      return .open(opening)
    case 2: return .save(save())
    case 3:
      return .close(
        SessionClosing(
          save(), expiry: seconds(), will: [.discard, .publish, .delay(seconds: seconds())][random.below(3)]))
    case 4: return .ownerLost(owner)
    case 5: return .expire(save().claim)
    default: return .removeWill(number())
    }
  }

  mutating func command() throws -> ShardCommand {
    let consumer = name(Consumer.maximumNameLength)
    // Every second offset, so that no two ranges join.
    let first = UInt64(random.below(20_000))
    let offsets = (0..<UInt64(size(GroupLimits.offsets))).map { Offset(applied + first + 2 * $0) }
    switch random.below(16) {
    case 0:
      return .openConsumer(
        name: consumer, filters: try (0..<size(Consumer.maximumFilters)).map { try Filter("f/\($0)") }, cursor: cursor()
      )
    case 1, 2: return .acknowledge(name: consumer, cursor: cursor(), reset: random.below(8) == 0)
    case 3: return random.below(2) == 0 ? .deleteConsumer(name: consumer) : .closeGroup(try group())
    case 4:
      return random.below(2) == 0
        ? .forgetTopics(before: Offset(number())) : .extendGroupExpiry(try group(), seconds: seconds())
    case 5: return .openGroup(try group())
    case 6, 7, 8: return .acknowledgeGroup(try group(), offsets.map { OffsetRange(first: $0, last: $0) })
    case 9, 10: return .claimGroup(try group(), session: number(), offsets)
    default: return .session(sessionChange())
    }
  }
}

@Suite struct StorableStateTests {
  @Test(
    "Every command is either refused before it is appended or can be applied, and every state that results survives a snapshot",
    arguments: seedsToRun([1, 2, 3]))
  func reachableStates(seed: UInt64) throws {
    var source = CommandSource(random: SeededGenerator(seed: seed))
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    var refused = 0
    for step in 0..<600 {
      var entry = CommandEntry()
      for _ in 0..<3 where entry.add(try source.command(), for: state.tables) != nil { refused += 1 }
      for outcome in try state.apply(log.nonMessage(.command, entry.body.withUnsafeBytes { Array($0) })) {
        if case .session(let opened, let client, _, _) = outcome { source.epochs[client] = opened.epoch }
      }
      let flags: RecordFlags = [[], .retain, .clear, .close][source.random.below(4)]
      try state.apply(
        log.record("t/\(source.random.below(40))", key: source.name(256), flags: flags, timeToLive: source.seconds()))
      log.time.milliseconds += Int64(source.random.below(5000))
      source.applied = state.applied.value
      guard step % 20 == 0 else { continue }
      let snapshot = state.snapshot()
      #expect(throws: Never.self, "seed \(seed)") { state = try ShardState(snapshot: snapshot, tables: .ofFeatures) }
      try #require(state.snapshot() == snapshot, "seed \(seed)")
    }
    #expect(refused > 100 && refused < 1200, "seed \(seed)")
  }

  @Test("An entry is full long before it is too large to be replicated")
  func entrySize() throws {
    let filters = try (0..<Consumer.maximumFilters).map { try Filter("\($0)/" + String(repeating: "x", count: 1000)) }
    var entry = CommandEntry()
    while !entry.isFull {
      let refusal = entry.add(
        .openConsumer(name: "c", filters: filters, cursor: Cursor(cluster: ClusterID(1))), for: .ofFeatures)
      try #require(refusal == nil)
    }
    let size = entry.body.count
    #expect(size < 1 << 20)
  }
}
