import Core
import Security
import Testing

@testable import Access

@Suite("Access rules")
struct AccessPolicyTests {
  private func policy(_ text: String) throws -> AccessPolicy { AccessPolicy(try AccessFile(parsing: text)) }

  @Test("A claim is identified by the bytes of its name")
  func similarClaims() throws {
    let policy = AccessPolicy(try AccessFile(parsing: "claim Kind=staff admin"))
    #expect(policy.permissions(of: user("ann", ["Kind": ["staff"]])).allows(.admin))
    // The first letter is the sign for kelvin, which Unicode treats as a K.
    #expect(!policy.permissions(of: user("ann", ["\u{212A}ind": ["staff"]])).allows(.admin))
  }

  private func user(_ name: String?, _ claims: [String: [String]] = [:]) -> Identity {
    var identity = Identity(user: name)
    for (name, values) in claims { identity.claims[Bytes(name)] = values }
    identity.isFromToken = !claims.isEmpty
    return identity
  }

  @Test("Each client may do what the rules for it allow, and nothing else")
  func rules() throws {
    let policy = try policy(
      """
      # who        what
      anyone       subscribe news/#

      users        publish lobby/+
      user ann     subscribe orders/#, publish orders/+/notes
      claim groups=staff   status
      user root    admin
      """)
    let nobody = policy.permissions(of: .anonymous)
    #expect(
      nobody.allows(.subscribe, "news/a") && !nobody.allows(.publish, "news/a") && !nobody.allows(.publish, "lobby/1"))
    let ann = policy.permissions(of: user("ann"))
    #expect(
      ann.allows(.subscribe, "orders/#") && ann.allows(.publish, "orders/1/notes") && ann.allows(.publish, "lobby/1"))
    #expect(!ann.allows(.publish, "orders/1") && !ann.allows(.subscribe, "#") && !ann.allows(.status))
    let bob = policy.permissions(of: user("bob", ["groups": ["guests", "staff"]]))
    #expect(bob.allows(.status) && !bob.allows(.admin) && !bob.allows(.subscribe, "orders/1"))
    let root = policy.permissions(of: user("root"))
    #expect(root.allows(.status) && root.allows(.admin) && !root.allows(.publish, "orders/1"))
  }

  @Test("A variable stands for one word of the client's identity, and never for more topics than the operator meant")
  func variables() throws {
    let policy = try policy("users subscribe {user}/#, publish sites/{site}/in")
    let ann = policy.permissions(of: user("ann", ["site": ["berlin"]]))
    #expect(
      ann.allows(.subscribe, "ann/#") && ann.allows(.publish, "sites/berlin/in") && !ann.allows(.subscribe, "bob/a"))
    for name in ["+", "#", "a/b", "$SYS", "", "a#", "a\n"] {
      #expect(policy.permissions(of: user(name)) == .nothing, "\(name)")
    }
    #expect(!policy.permissions(of: user("ann", ["site": ["a", "b"]])).allows(.publish, "sites/a/in"))
    #expect(!policy.permissions(of: user("ann")).allows(.publish, "sites/{site}/in"))
  }

  @Test("A revocation is stronger than every rule and every permission in a token")
  func revocations() throws {
    let policy = try policy(
      """
      anyone subscribe news/#
      revoke user bob
      revoke user ann before 2026-01-01T00:00:00Z
      revoke token t1
      revoke tokens before 2020-01-01T00:00:00Z
      """)
    func token(_ user: String, _ id: String, issued: String?) -> Identity {
      var identity = Identity(user: user)
      identity.isFromToken = true
      identity.tokenID = id
      identity.issuedAt = issued.flatMap { WallTime(timestamp: $0) }
      return identity
    }
    #expect(policy.permissions(of: user("bob")) == .nothing)
    #expect(policy.permissions(of: user("ann")) != .nothing)
    #expect(policy.permissions(of: token("ann", "t2", issued: "2025-12-31T00:00:00Z")) == .nothing)
    #expect(policy.permissions(of: token("ann", "t2", issued: nil)) == .nothing)
    #expect(policy.permissions(of: token("ann", "t2", issued: "2026-01-02T00:00:00Z")) != .nothing)
    #expect(policy.permissions(of: token("eve", "t1", issued: "2026-01-02T00:00:00Z")) == .nothing)
    #expect(policy.permissions(of: token("eve", "t3", issued: "2019-01-02T00:00:00Z")) == .nothing)
  }

  @Test(
    "A revocation within a second does not hit a token that names only that second, because it may be newer",
    arguments: [(-1000, true), (0, false), (100, true), (600, false)] as [(Int64, Bool)])
  func revocationWithinSecond(milliseconds: Int64, isRevoked: Bool) throws {
    let policy = try policy("revoke user ann before 2026-01-01T00:00:00.500Z")
    var identity = Identity(user: "ann")
    identity.isFromToken = true
    identity.issuedAt = WallTime(timestamp: "2026-01-01T00:00:00Z").map {
      WallTime(milliseconds: $0.milliseconds + milliseconds)
    }
    #expect((policy.revocation(of: identity) != nil) == isRevoked)
  }

  @Test("An explanation names the line, the token or the revocation")
  func explanations() throws {
    let policy = try policy("anyone subscribe news/#\nuser ann subscribe orders/#, status\nrevoke user bob")
    var ann = user("ann")
    ann.permissions = [.publish(try FilterTemplate("a/{user}"))]
    func line(_ request: AccessPolicy.Request, _ identity: Identity) -> Int? {
      if case .rule(let rule, _) = policy.explain(request, by: identity) { rule.line } else { nil }
    }
    #expect(line(.subscribe("news/1"), ann) == 1)
    #expect(line(.subscribe("orders/42"), ann) == 2)
    #expect(line(.privilege(.status), ann) == 2)
    #expect(policy.explain(.publish("a/ann"), by: ann) == .token(ann.permissions[0]))
    #expect(policy.explain(.publish("orders/42"), by: ann) == .nothing)
    if case .revoked(let revocation) = policy.explain(.subscribe("news/1"), by: user("bob")) {
      #expect(revocation.line == 3)
    } else {
      Issue.record()
    }
  }

  @Test(
    "A mistake is reported with its line and what to write instead",
    arguments: [
      ("\n ann subscribe a", 2, "a rule cannot begin with 'ann'"),
      ("user", 1, "the name of the user is missing"),
      ("user ann", 1, "the rule has no permission"),
      ("user ann subscribe", 1, "'subscribe' has no filter"),
      ("user ann read a", 1, "'read' is not a permission"),
      ("user ann subscribe a/#/b", 1, "'a/#/b' is not a filter"),
      ("user ann subscribe a b", 1, "unexpected word 'b'"),
      ("user ann subscribe a,", 1, "the rule has no permission"),
      ("user ann subscribe ,", 1, "there is a comma in the wrong place"),
      ("claim groups subscribe a", 1, "the claim is missing"),
      ("user \"ann subscribe a", 1, "the closing quote is missing"),
      ("revoke", 1, "'revoke' needs 'user', 'token' or 'tokens'"),
      ("revoke tokens", 1, "the time is missing"),
      ("revoke user ann before noon", 1, "there is no valid time"),
    ])
  func mistakes(text: String, line: Int, problem: String) {
    do throws(AccessFileError) {
      _ = try AccessFile(parsing: text)
      Issue.record("accepted")
    } catch {
      #expect(error.line == line)
      #expect(error.problem.hasPrefix(problem), "\(error)")
    }
  }

  @Test("Texts with spaces, commas and quotes are written in quotes")
  func quotes() throws {
    let policy = try policy(#"user "Ann, the \"boss\"" publish "a b,c/+", publish x"#)
    let permissions = policy.permissions(of: user(#"Ann, the "boss""#))
    #expect(permissions.allows(.publish, "a b,c/1") && permissions.allows(.publish, "x"))
  }
}
