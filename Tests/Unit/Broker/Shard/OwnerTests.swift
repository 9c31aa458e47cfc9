import Consumers
import Core
import FeatureKit
import ShardAPI
import ConsumerGroups
import Testing

@testable import MQTTSessions
@testable import Shard

/// What one owner creates does not use up or displace what another one needs.
@Suite struct OwnerTests {
  private static let ann = Owner("user:ann")!
  private static let bob = Owner("user:bob")!

  private struct Fixture {
    var state = ShardState(tables: .ofFeatures)
    var log = LogWriter()
    let holder = EdgeIdentity(1)

    mutating func perform(_ command: ShardCommand) throws -> Outcome { try state.apply(log.command([command]))[0] }

    mutating func open(_ client: String, of owner: Owner, will: Bytes? = nil) throws -> Outcome {
      let opening = SessionOpening(
        client: owner.qualify(Bytes(client)), owner: holder, nonce: state.applied.value, isClean: false, expiry: 100,
        will: will.map { SessionWill(record: $0, delay: 0) })
      return try perform(.session(.open(opening)))
    }

    /// Continues as a replica that starts from a snapshot.
    mutating func restart() throws {
      let snapshot = state.snapshot()
      state = try ShardState(snapshot: snapshot, tables: .ofFeatures)
      #expect(state.snapshot() == snapshot)
    }

    func names(_ kind: OwnedSelection.Kind, of owner: Owner) -> [String] {
      state.list(OwnedSelection(kind, owner: owner), after: Bytes(), limit: 1000).items.map {
        Owner.unqualify($0.storedName).text
      }
    }
  }

  @Test("An owner can have a tenth of a table, and the last quarter is left for owners that have little")
  func shares() throws {
    var quota = Quota(count: 10_000)
    let one = Quota.Amount(count: 1)
    var held: [Int] = []
    for number in 0..<300 {
      let owner = try #require(Owner("user:\(number)"))
      let before = quota.total.count
      while quota.allows(one, for: owner) { quota.add(one, for: owner) }
      held.append(quota.total.count - before)
    }
    #expect(held[..<8] == [1000, 1000, 1000, 1000, 1000, 1000, 1000, 500])
    #expect(held[8..<195].allSatisfy { $0 == 10 } && quota.total.count == 9375)
    #expect(quota.allows(Quota.Amount(count: 625), for: .implicit))
  }

  @Test(
    "Anonymous clients together can have half of a table, an application three quarters, and a server all",
    arguments: [(Owner.anonymous, 5000), (Owner(application: "shop"), 7500), (Owner.implicit, 10_000)])
  func standings(owner: Owner, most: Int) {
    let allowed = [most, most + 1].map { Quota(count: 10_000).allows(Quota.Amount(count: $0), for: owner) }
    #expect(allowed == [true, false])
  }

  @Test("The quotas for consumers and groups hold after a snapshot, and what is removed is available again")
  func consumersAndGroups() throws {
    let filter = try Filter("a")
    let cursor = Cursor(cluster: ClusterID(1))
    let kinds: [(OwnedSelection.Kind, Int, (String) -> ShardCommand)] = [
      (.consumers, ConsumerTable.maximumCount / 10, { .openConsumer(name: $0, filters: [filter], cursor: cursor) }),
      (.sharedSubscriptions, GroupLimits.perShard / 10, { .openGroup(GroupName(name: Bytes($0), filter: filter)) }),
    ]
    for (kind, share, open) in kinds {
      var scene = Fixture()
      for number in 0..<share {
        #expect(try scene.perform(open(Self.ann.qualify("\(number)"))) != .refused(.quotaExceeded))
      }
      try scene.restart()
      #expect(try scene.perform(open(Self.ann.qualify("more"))) == .refused(.quotaExceeded))
      _ = try scene.perform(open(Self.bob.qualify("0")))
      _ = try scene.perform(.removeOwned(OwnedSelection(kind, owner: Self.ann, name: Bytes("0"))))
      #expect(try scene.perform(open(Self.ann.qualify("more"))) != .refused(.quotaExceeded))
      #expect(scene.names(kind, of: Self.bob) == ["0"])
    }
  }

  @Test("Sessions, their saves and their unpublished wills count towards one quota in bytes")
  func sessions() throws {
    var scene = Fixture()
    let will = Bytes([UInt8](repeating: 1, count: SessionTable.maximumBytes / 20 - 2000))
    // The second connection makes the will of the first one due.
    for _ in 0..<2 { #expect(try scene.open("c", of: Self.ann, will: will) != .refused(.quotaExceeded)) }
    try scene.restart()
    #expect(try scene.open("c", of: Self.ann, will: will) == .refused(.quotaExceeded))
    let client = Self.ann.qualify(Bytes("c"))
    let claim = SessionClaim(client: client, epoch: try #require(scene.state.sessions[client]).epoch)
    let save = SessionSave(claim, number: 1, subscriptions: will.slice(0..<10_000), progress: nil)
    #expect(try scene.perform(.session(.save(save))) == .refused(.quotaExceeded))
    #expect(
      try scene.perform(.session(.close(SessionClosing(save, expiry: 100, will: .discard)))) == .refused(.sessionLost))
    #expect(scene.state.sessions.connectedCount == 0 && scene.state.sessions[client]?.subscriptions.isEmpty == true)
    #expect(try scene.open("c", of: Self.bob, will: will) != .refused(.quotaExceeded))
    _ = try scene.perform(.removeOwned(OwnedSelection(.sessions, owner: Self.ann)))
    #expect(scene.state.sessions.dueWills.isEmpty && scene.names(.sessions, of: Self.bob) == ["c"])
  }

  @Test("A snapshot can contain due wills that are together larger than one of its items")
  func manyWills() throws {
    var scene = Fixture()
    let record = Bytes([UInt8](repeating: 1, count: SnapshotFormat.maximumItemLength / 4))
    for number: UInt64 in 1...5 {
      _ = scene.state.sessions.restore(.will(SessionTable.DueWill(number: number, client: Bytes("c"), record: record)))
    }
    #expect(try ShardState(snapshot: scene.state.snapshot(), tables: .ofFeatures).sessions.dueWills.count == 5)
  }

  @Test("An owner with too many keys loses its own oldest ones, and a replica from a snapshot loses the same")
  func keys() throws {
    var scene = Fixture()
    let share = 10_000
    // A key counts 74 bytes more than its name, and an owner gets a tenth of a 16th of the memory.
    let keyBytes = 74 + Self.ann.qualify(Bytes("100000")).count
    scene.state.limit(to: ShardMemory(bytes: 160 * share * keyBytes))
    try scene.state.apply(scene.log.record("a", key: Self.bob.qualify("mine")))
    var restored = ShardState(tables: .ofFeatures)
    for number in 0..<3 * share {
      if number == 2 * share { restored = try ShardState(snapshot: scene.state.snapshot(), tables: .ofFeatures) }
      let record = scene.log.record("a", key: Self.ann.qualify("\(100_000 + number)"))
      try scene.state.apply(record)
      if number >= 2 * share { try restored.apply(record) }
    }
    #expect(scene.state.keys.count == share + 1 && restored.snapshot() == scene.state.snapshot())
    #expect(
      scene.names(.keys, of: Self.bob) == ["mine"] && scene.names(.keys, of: Self.ann).first == "\(100_000 + 2 * share)"
    )
  }

  @Test("An edge's retry is refused, not stored again, if the messages of others have displaced its key")
  func lateRetry() throws {
    var scene = Fixture()
    func record(edge: UInt64, number: UInt64) -> Bytes {
      scene.log.record("a", key: EdgeKey.withKey(edge: edge, number: number) { String(decoding: $0, as: UTF8.self) })
    }
    try scene.state.apply(record(edge: 1, number: 1))
    for number in 0..<UInt64(IdempotencyKeys.edgeLimits.count) {
      scene.state.keys.edges.insert((2, number), IdempotencyKeys.Use(offset: Offset(number), time: scene.log.time))
    }
    try scene.state.apply(scene.log.record("a"))
    try scene.restart()
    var gate = PublishGate()
    for (number, expected): (UInt64, PublishGate.Decision) in [(1, .retryTooLate), (2, .accept(previous: Offset(2)))] {
      let draft = record(edge: 1, number: number)
      let time = scene.log.time
      let decision = draft.withUnsafeBytes {
        gate.admit(
          RecordView(trusting: $0.baseAddress!), expectedHead: nil, at: Offset(3), time: time, over: &scene.state)
      }
      #expect(decision == expected)
    }
  }

  @Test("The merged pages of several shards contain each item once and in order, also if their size ends them")
  func pages() throws {
    let ids = (1000..<1040).map { Bytes("\($0)" + String(repeating: "x", count: $0 % 2 == 0 ? 60_000 : 1)) }
    var listed: [Bytes] = []
    var merged = OwnedPage()
    repeat {
      merged = OwnedPage()
      for shard in 0..<3 {
        var page = OwnedPage()
        for (index, id) in ids.enumerated().reversed() where index % 3 != shard && (listed.last ?? Bytes()).precedes(id)
        {
          page.add(OwnedItem(id: id), limit: 9)
        }
        merged.merge(page, limit: 9)
      }
      #expect(merged.items.reduce(0) { $0 + $1.id.count } <= OwnedPage.maximumBytes)
      listed += merged.items.map(\.id)
    } while merged.hasMore
    #expect(listed == ids)
  }
}
