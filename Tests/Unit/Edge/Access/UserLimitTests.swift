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

  @Test("Everybody except servers has a share of the log, unless the operator sets a limit on writes")
  func share() throws {
    func sharesLog(_ rules: String, _ identity: Identity) throws -> Bool {
      AccessPolicy(try AccessFile(parsing: rules)).limits(of: identity).sharesLog
    }
    var ann = Identity(user: "ann")
    #expect(try sharesLog("anyone publish a", .anonymous))
    for rules in ["anyone publish a", "user ann manage #, status", "users publish a\nuser bob server"] {
      #expect(try sharesLog(rules, ann) && writes(rules, of: ann) == nil)
    }
    for rules in [
      "user ann server", "user ann admin", "users writes 1KiB/h\nuser ann server", "users writes unlimited",
    ] {
      #expect(try !sharesLog(rules, ann) && writes(rules, of: ann) == nil)
    }
    for rules in ["users publish a, writes 1KiB/h", "user ann server, writes 1KiB/h"] {
      #expect(try !sharesLog(rules, ann) && writes(rules, of: ann) == Rate(1024, per: .hour))
    }
    ann.permissions = [.publish(try FilterTemplate("b"))]
    #expect(try sharesLog("users publish a", ann))
    ann.permissions = [.privilege(.server)]
    #expect(try !sharesLog("users publish a", ann))
    let reason = AccessPolicy(try AccessFile(parsing: "anyone publish a")).reason(for: .publish("a"), by: .anonymous)
    #expect(reason.hasSuffix("its limit is its share of the retention"))
  }

  @Test("Mistakes are explained")
  func mistakes() {
    for (rule, problem) in [
      ("anyone connections 5", "'connections' needs a user"), ("users connections 0", "'connections 0' is not a limit"),
      ("users messages 100", "'messages 100' is not a limit"), ("users connections", "'connections ' is not a limit"),
      ("users writes 1MiB", "'writes 1MiB' is not a limit"), ("users writes 0/s", "'writes 0/s' is not a limit"),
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
    for _ in 0..<100 { bucket.chargeGently(10, of: rate, at: .zero) }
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
