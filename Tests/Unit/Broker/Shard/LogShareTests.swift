import Core
import ShardAPI
import Testing

@testable import Shard

/// A leader in virtual time, with the real sizes. One record stands for all that a client writes in a step.
private struct Leader {
  static let (step, day) = (Int64(600_000), 144)

  var expiry = Expiry()
  var shares = LogShares()
  var log = LogWriter()
  private var rules = RetentionRules()
  /// By client.
  private(set) var written: [String: Int] = [:]
  private(set) var refusals: [String: LogRefusal] = [:]

  init(_ change: (inout ClusterSettings) -> Void = { _ in }) { use(change) }

  mutating func use(_ change: (inout ClusterSettings) -> Void) {
    var settings = ClusterSettings()
    settings.version = rules.version + 1
    change(&settings)
    rules = RetentionRules(settings, for: ShardID(0), in: ShardMap(1))
    expiry.use(rules, after: Offset(log.nextOffset.value - 1), at: log.time)
  }

  var shortage: LogShares.Shortage? { LogShares.shortage(in: expiry, under: rules, at: log.time) }
  /// Whether the size has deleted a message before its age did.
  var hasDisplaced: Bool { expiry.displacement != nil }

  /// A guest has an address. A server has no payer.
  @discardableResult mutating func write(
    _ bytes: Int, by owner: String, from address: String? = nil, to topic: String = "t", isServer: Bool = false
  ) -> Bool {
    let entry = log.record(topic, key: Owner(owner)!.qualify("key"))
    let (record, client) = (entry.recordView, address ?? owner)
    defer { withExtendedLifetime(entry) {} }
    let payer = Bytes(client).withUnsafeBytes { Payer(name: $0) }
    switch isServer ? .withinShare : shares.judge(record, of: payer, pending: 0, under: rules, at: log.time, in: expiry)
    {
    case .refused(let refusal):
      refusals[client] = refusal
      return false
    case .withinAllowance: shares.charge(record, bytes: bytes, to: payer, at: record.offset, log.time, in: expiry)
    case .withinShare: break
    }
    let parts = IncompleteRequests.Parts(offsets: record.offset...record.offset, bytes: UInt64(bytes))
    expiry.add(record, parts: parts, toRule: expiry.rule(of: record.topic))
    written[client, default: 0] += bytes
    return true
  }

  /// Writes until it is refused, or has written twice the default size.
  mutating func flood(by owner: String, from address: String? = nil, megabytes: Int = 16) {
    for _ in 0..<32_768 / megabytes { guard write(megabytes << 20, by: owner, from: address) else { return } }
  }

  mutating func run(steps: Int, _ each: (inout Leader) -> Void) {
    for _ in 0..<steps {
      each(&self)
      log.time.milliseconds += Self.step
      expiry.expire(at: log.time, log.nextOffset)
    }
  }
}

/// The users of the tutorials and guides. A message takes its payload, its topic and about 80 bytes.
private enum HonestUser: String, CaseIterable {
  case device, gateway, editor, publicPage, chat, answers

  func write(to leader: inout Leader) {
    let seconds = Int(Leader.step / 1000)
    switch self {
    // 100 bytes at 10 Hz.
    case .device: leader.write(10 * 220 * seconds, by: "user:device")
    // 5,000 sensors, every 10 s.
    case .gateway: leader.write(500 * 220 * seconds, by: "user:gateway")
    // It drags a shape at 60 Hz, for an hour in three.
    case .editor:
      if leader.log.time.milliseconds / 3_600_000 % 3 == 0 { leader.write(60 * 970 * seconds, by: "user:editor") }
    // Five views a second, and each is announced when it comes and goes.
    case .publicPage: leader.write(5 * 2 * 200 * seconds, by: "anonymous:shop", from: "anonymous")
    case .chat: for member in 0..<10 { leader.write(300 * seconds / 10, by: "user:member-\(member)") }
    // Three answers at a time, with 30 pieces a second.
    case .answers: leader.write(3 * 30 * 130 * seconds, by: "token:model", from: "backend")
    }
  }
}

@Suite("The shares of the log") struct LogShareTests {
  private let size = 16 << 30

  @Test("With the default settings, no honest user is refused in three days", arguments: HonestUser.allCases)
  fileprivate func honestUser(_ user: HonestUser) {
    var leader = Leader()
    leader.run(steps: 3 * Leader.day) {
      $0.write(200, by: "user:somebody-else")
      user.write(to: &$0)
    }
    #expect(leader.refusals.isEmpty && !leader.hasDisplaced && leader.shortage == nil)
  }

  @Test("Beside a flood that never ends, the honest users are served and keep their history", arguments: [false, true])
  func floodBesideUsers(isGuest: Bool) {
    var leader = Leader()
    var tokens = 0
    func writeHonestly(_ leader: inout Leader) {
      for user in [HonestUser.device, .editor, .chat] { user.write(to: &leader) }
    }
    leader.run(steps: Leader.day, writeHonestly)
    leader.run(steps: 3 * Leader.day) {
      tokens += 1
      $0.flood(by: isGuest ? "token:\(tokens)" : "user:eve", from: "eve")
      writeHonestly(&$0)
    }
    #expect(Array(leader.refusals.keys) == ["eve"] && !leader.hasDisplaced)
  }

  /// In 0.3.0, each account could write 100 MiB at once, and as much again in a day. So 160 could fill the log at once,
  /// and 80 within its age.
  @Test(
    "As many accounts as 0.3.0 has withstood displace nothing, and a small writer is served beside them",
    arguments: [(160, 1), (80, 2 * Leader.day)])
  func manyAccounts(accounts: Int, steps: Int) {
    var leader = Leader()
    leader.write(200, by: "user:ann")
    var step = 0
    leader.run(steps: steps) {
      if step % 24 == 0 { for account in 0..<accounts { $0.flood(by: "user:eve-\(account)", megabytes: 1) } }
      $0.write(20_000, by: "user:ann")
      step += 1
    }
    #expect(!leader.hasDisplaced && leader.refusals.count == accounts && leader.refusals["user:ann"] == nil)
  }

  @Test("A fleet of small writers that outgrows the size is not slowed: the size ends its history") func fleet() {
    var leader = Leader()
    for _ in 0..<32 { for device in 0..<400 { leader.write(2 << 20, by: "user:\(device)") } }
    #expect(leader.refusals.isEmpty && leader.hasDisplaced)
  }

  @Test("The warning names the largest writer with its part of the log, also after a restart") func largest() throws {
    var leader = Leader()
    for _ in 0..<100 {
      for (user, megabytes) in [("ann", 30), ("eve", 44), ("bob", 26)] {
        leader.write(megabytes << 20, by: "user:\(user)")
      }
    }
    leader.expiry = try Expiry(decoding: leader.expiry.encodedWithinLimits())
    leader.write(200, by: "user:bob")
    #expect(leader.shortage?.writer == LargestWriter(name: "user:eve", percent: 43))
  }

  @Test("The slices and their counters are bounded, and still count a large writer") func bounds() throws {
    var leader = Leader()
    for number in 0..<4000 {
      leader.write(1000, by: "user:\(number)")
      leader.write(1000, by: "user:eve")
    }
    let writers = leader.expiry.writers[0]
    #expect(writers.slices.count == LogWriters.maximumSlices)
    #expect((49...50).contains(try #require(writers.largest).percent))

    var counts = WriterCounts()
    for number in 1...4 * UInt64(WriterCounts.maximumCounters) {
      counts.add(1, by: number)
      counts.add(1, by: 0)
    }
    #expect(counts.memory <= 16 * WriterCounts.maximumCounters)
    #expect((counts.total * 49 / 100...counts.total / 2).contains(counts.bytes(of: 0)))
  }

  @Test("The status warns hours before a user that outgrows the size is refused, who then learns how much it has")
  func outgrowing() throws {
    var leader = Leader()
    var warnedSteps = 0
    leader.run(steps: Leader.day) {
      $0.write(200, by: "user:somebody-else")
      for _ in 0..<2 { HonestUser.gateway.write(to: &$0) }
      if $0.refusals.isEmpty, $0.shortage != nil { warnedSteps += 1 }
    }
    #expect(warnedSteps >= 4 * 6 && !leader.hasDisplaced)
    let refusal = try #require(leader.refusals["user:gateway"])
    #expect((12 << 30..<13 << 30).contains(refusal.ownBytes) && refusal.size == size && refusal.waitSeconds < 86_400)
  }

  @Test("A lone writer is not slowed on a full log, also after a snapshot, and leaves room for a newcomer")
  func loneWriter() throws {
    var leader = Leader()
    leader.write(200, by: "", to: "$tidings/access", isServer: true)
    leader.flood(by: "user:ann")
    leader.expiry = try Expiry(decoding: leader.expiry.encodedWithinLimits())
    leader.flood(by: "user:ann")
    #expect(leader.refusals.isEmpty && leader.hasDisplaced)
    let first = leader.log.nextOffset
    leader.flood(by: "user:bob")
    #expect(leader.written["user:bob", default: 0] > size / 8)
    leader.flood(by: "user:ann")
    #expect(leader.written["user:ann", default: 0] > 4 * size + size / 4, "her oldest messages are still her own")
    #expect(leader.refusals["user:ann"] != nil && leader.expiry.starts[0] < first)
  }

  @Test("Guests are one writer whatever their tokens, and the address that floods is refused first") func guests() {
    var leader = Leader()
    leader.write(200, by: "user:ann")
    for token in 0..<100 { leader.flood(by: "token:\(token)", from: "eve", megabytes: 1) }
    leader.flood(by: "anonymous", from: "eve")
    for address in 0..<100 { leader.write(100_000, by: "anonymous", from: "visitor \(address)") }
    #expect(Array(leader.refusals.keys) == ["eve"])
    for address in 0..<1000 { leader.flood(by: "token:new", from: "eve \(address)") }
    leader.write(1 << 20, by: "user:ann")
    #expect(leader.refusals["user:ann"] == nil && !leader.hasDisplaced)
  }

  @Test("A flood does not hide among many small writers, nor behind a new leader") func hiding() {
    var leader = Leader()
    for round in 0..<20_000 {
      leader.write(1 << 20, by: "user:eve")
      leader.write(1000, by: "user:\(round)")
      if round == 15_000 { leader.shares = LogShares() }
    }
    #expect(Array(leader.refusals.keys) == ["user:eve"] && !leader.hasDisplaced)
  }

  @Test("On a log that stays full, a writer is slowed to a 160th of it a day, and never stopped") func withoutAge() {
    var leader = Leader { $0.retention.age = ClusterSettings.Limits.forever }
    for _ in 0..<64 {
      leader.write(200, by: "user:ann")
      leader.write(size / 64, by: "user:application", isServer: true)
    }
    leader.run(steps: 10 * Leader.day) { $0.write(4 << 20, by: "user:eve") }
    #expect((size / 17..<size / 15).contains(leader.written["user:eve", default: 0]))
  }

  @Test("A new rule for other topics does not make the writers unknown") func newRule() throws {
    var leader = Leader()
    leader.flood(by: "user:ann")
    let (before, chat) = (leader.expiry.writers[0], try Filter("chat/#"))
    leader.use { $0.rules = [ClusterSettings.Rule(chat, ClusterSettings.Limits())] }
    #expect(leader.expiry.writers[1] == before)
  }

  @Test("A writer beyond its share can repeat a stored message, and close its topic") func exceptions() throws {
    var (log, state, gate) = (LogWriter(), ShardState(), PublishGate())
    let refusal = LogRefusal(ownBytes: 1, size: 2, waitSeconds: 3)
    let stored = log.record("a", key: "key")
    try state.apply(stored)
    func admit(_ entry: Bytes) -> PublishGate.Decision {
      withExtendedLifetime(entry) {
        gate.admit(
          entry.recordView, expectedHead: nil, share: .refused(refusal), at: Offset(2), time: log.time, over: &state)
      }
    }
    #expect(admit(stored) == .duplicate(IdempotencyKeys.Use(offset: Offset(1), time: log.time)))
    #expect(admit(log.record("a")) == .shareOfLogUsed(refusal))
    #expect(admit(log.record("a", "", flags: [.noMessage, .close])) == .accept(previous: Offset(1)))
  }
}
