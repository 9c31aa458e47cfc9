import Core
import Security
import Testing

@testable import Access

@Suite("Limits in rules and tokens")
struct UserLimitTests {
  private func writes(_ rules: String, of identity: Identity) throws -> Rate? {
    AccessPolicy(try AccessFile(parsing: rules)).limits(of: identity).writes
  }

  @Test("The highest of all limits counts, because rules only add")
  func highest() throws {
    let policy = AccessPolicy(
      try AccessFile(parsing: "users connections 5, messages 100/s\nuser ann messages 50/s, connections 7"))
    var ann = Identity(user: "ann")
    #expect(policy.limits(of: ann).connections == 7 && policy.limits(of: ann).messages?.amount == 100)
    ann.permissions = [.limit(.messages(1000))]
    #expect(policy.limits(of: ann).messages?.amount == 1000)
    #expect(policy.limits(of: .anonymous).connections == nil && policy.limits(of: .anonymous).messages == nil)
    #expect(
      try writes("users writes 1GiB/day, writes 1MiB/min, writes 10MiB/h", of: ann) == Rate(1 << 20, per: .minute))
    #expect(try writes("users writes 1GiB/s\nuser ann writes unlimited", of: ann) == nil)
  }

  @Test("Nobody has a limit that the operator has not set, and a server has only those that were written for it")
  func defaults() throws {
    let ann = Identity(user: "ann")
    for rules in ["anyone publish a", "users writes 1KiB/h\nuser ann server", "users writes unlimited"] {
      #expect(try writes(rules, of: ann) == nil)
    }
    for rules in ["users publish a, writes 1KiB/h", "user ann server, writes 1KiB/h"] {
      #expect(try writes(rules, of: ann) == Rate(1024, per: .hour))
    }
  }

  @Test(
    "A limit per claim is shared by its value. Clients whose claim is missing or a list share one account",
    arguments: [(["acme"], "org=acme"), ([], "org=(none)"), (["acme", "other"], "org=(none)")])
  func shared(values: [String], account: String) throws {
    let policy = AccessPolicy(
      try AccessFile(parsing: "users publish a, messages 5/s, messages 20/s per org, connections 9 per org"))
    var ann = Identity(user: "ann")
    if !values.isEmpty { ann.claims[Bytes("org")] = values }
    #expect(policy.limits(of: ann).all == [.messages(5)])
    #expect(policy.sharedLimits(of: ann).map(\.account) == [account])
    let limits = "messages 5/s, connections 9 for \(account), messages 20/s for \(account)"
    #expect(policy.reason(for: .publish("a"), by: ann).hasSuffix("limits on each node: \(limits)"))
  }

  @Test(
    "A rule that lets many clients store messages or presence events gets a warning, unless all of them have a limit on their bytes",
    arguments: [
      ("users publish a/{user}", true), ("claim role=x manage a", true),
      ("anyone publish a\nusers writes 1MiB/day", true),
      ("users publish a, messages 5/s", true), ("users publish #", true), ("user ann publish a", false),
      ("users publish a\nanyone writes 1MiB/day", false), ("users publish a, writes unlimited", false),
      ("claim role=x publish a\nusers writes 1MiB/day per org", false), ("claim role=x publish a, server", false),
      ("users publish chat/{user}, publish typing/+", false), ("users subscribe news/#", false),
      ("users subscribe rooms/{user}", true), ("users subscribe rooms/+, writes 1MiB/day", false),
    ])
  func missingLimit(rules: String, warns: Bool) throws {
    var settings = ClusterSettings()
    settings.rules = [.init(try Filter("chat/#"), .init(bytesPerUser: 1 << 20))]
    settings.unstored = [try Filter("typing/#")]
    settings.presenceEvents = [try Filter("rooms/+")]
    #expect(AccessPolicy(try AccessFile(parsing: rules)).missingLimits(under: settings).count == (warns ? 1 : 0))
  }

  @Test("A limit that a more general rule exceeds gets a warning") func ineffective() throws {
    let rules =
      "users messages 100/s\nuser ann messages 10/s, connections 1\nuser bob messages 200/s\nuser app server, messages 1/s"
    let warnings = AccessPolicy(try AccessFile(parsing: rules)).ineffectiveLimits
    #expect(warnings.map { $0.problem.hasPrefix("'messages 10/s' in line 2") } == [true])
  }

  @Test("Mistakes are explained")
  func mistakes() {
    for (rule, problem) in [
      ("anyone connections 5", "'connections' needs a user"), ("users connections 0", "'connections 0' is not a limit"),
      ("users messages 100", "'messages 100' is not a limit"), ("users connections", "'connections ' is not a limit"),
      ("users writes 1MiB", "'writes 1MiB' is not a limit"), ("users writes 0/s", "'writes 0/s' is not a limit"),
      ("users messages 1/s per", "'per' needs the name of a claim"),
      ("users messages 1/s per org=a", "'per' needs the name of a claim"),
      ("users writes 1MiB/week", "'writes 1MiB/week' is not a limit"),
      ("users writes 9999999TiB/s", "'writes 9999999TiB/s' is not a limit"),
    ] {
      #expect(throws: AccessFileError.self) { try AccessFile(parsing: rule) }
      do throws(AccessFileError) { _ = try AccessFile(parsing: rule) } catch { #expect(error.problem == problem) }
    }
  }
}

@Suite("What users use on all event loops of a node")
struct UserMeterTests {
  private let start = Instant(nanoseconds: 1_000_000_000_000)

  @Test("What a user cannot avoid leaves it half of its bucket")
  func gentle() {
    var bucket = Bucket()
    let rate = Rate(100, per: .second)
    for _ in 0..<100 { bucket.chargeUpToHalf(10, of: rate, at: .zero) }
    bucket.charge(49, of: rate, at: .zero)
    #expect(bucket.wait(for: rate, at: .zero) == nil)
    bucket.charge(1, of: rate, at: .zero)
    #expect(bucket.wait(for: rate, at: .zero) == 1)
  }

  @Test("A bucket admits a request while anything is left, and then says how long its debt lasts")
  func debt() {
    var bucket = Bucket()
    let rate = Rate(60, per: .minute)
    bucket.charge(59, of: rate, at: start)
    #expect(bucket.wait(for: rate, at: start) == nil)
    bucket.charge(10, of: rate, at: start)
    let waits = [0, 9, 10].map { bucket.wait(for: rate, at: start + .seconds($0)) }
    #expect(waits == [10, 1, nil])
  }

  @Test("Time counts only once, although the event loops report different times")
  func timesOfSeveralLoops() {
    var bucket = Bucket()
    let rate = Rate(100, per: .second)
    var accepted = 0
    for number in 0..<1000 {
      let now = start + .milliseconds(number.isMultiple(of: 2) ? 5 : 0)
      guard bucket.wait(for: rate, at: now) == nil else { continue }
      bucket.charge(1, of: rate, at: now)
      accepted += 1
    }
    #expect(accepted == 100)
  }

  @Test("A user is forgotten only when nobody uses its meter, and its buckets are full")
  func forgetting() {
    let meters = UserMeters()
    var ann: UserMeter? = meters.meter(of: "ann", at: start)
    weak let remembered = ann
    for number in 0..<5000 { _ = meters.meter(of: "user \(number)", at: start) }
    #expect(meters.meter(of: "ann", at: start) === ann)
    ann?.update { $0.writes.charge(500, of: Rate(1000, per: .hour), at: start) }
    ann = nil
    for number in 5000..<10_000 { _ = meters.meter(of: "user \(number)", at: start + .seconds(1700)) }
    #expect(remembered != nil)
    for number in 10_000..<15_000 { _ = meters.meter(of: "user \(number)", at: start + .seconds(1900)) }
    #expect(remembered == nil)
  }
}
