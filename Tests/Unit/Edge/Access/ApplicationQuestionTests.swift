import Core
import Security
import Testing

@testable import Access

@Suite("The answers of the operator's application")
struct ApplicationQuestionTests {
  private let now = WallTime(milliseconds: 1_800_000_000_000)
  private let ann = Credentials.password(user: "ann", password: Bytes("secret"))

  @Test("An answer is valid for as long as it says, within limits, and a minute if it says nothing")
  func ages() {
    for (sent, used) in [(nil, 60), (0, 1), (5, 5), (1_000_000, 86_400)] as [(Int?, Int)] {
      let result = ApplicationQuestion.result(
        status: 200, body: Bytes(#"{"sub":"ann"}"#), maximumAge: sent.map { .seconds($0) }, to: ann, at: now)
      guard case .accepted(let identity, let validFor) = result else { Issue.record("refused"); continue }
      #expect(identity.user == "ann" && !identity.isFromToken && validFor == .seconds(used))
    }
  }

  @Test(
    "The user of an answer is a text or an integer. Somebody without a name, or with an expired access, does not sign in with a password"
  )
  func users() {
    func result(_ answer: String) -> String {
      switch ApplicationQuestion.result(status: 200, body: Bytes(answer), maximumAge: nil, to: ann, at: now) {
      case .accepted(let identity, _): "accepted as \(identity.user ?? "nobody")"
      case .refused(let reason): reason
      case .unavailable(let reason): reason
      }
    }
    #expect(result(#"{"sub":42}"#) == "accepted as 42")
    #expect(result(#"{"sub":4.2}"#).contains("neither a string nor an integer"))
    #expect(result("{}").contains("no 'sub'"))
    #expect(result(#"{"sub":"ann","exp":1}"#) == "Your access has expired.")
  }

  @Test("A cookie is sent as a header, needs a user, and is never taken for a token with the same text")
  func cookies() {
    let cookie = Credentials.cookie("session=a")
    #expect(ApplicationQuestion.body(for: cookie)?.text == "{}")
    #expect(ApplicationQuestion.headers(for: cookie).map { "\($0.name): \($0.value)" } == ["Cookie: session=a"])
    #expect(ApplicationQuestion.headers(for: ann).isEmpty)
    let key = Bytes("key")
    #expect(CredentialDigest(cookie, key: key) != CredentialDigest(.token(Bytes("session=a")), key: key))
    let nameless = ApplicationQuestion.result(
      status: 200, body: Bytes(#"{"tidings":{}}"#), maximumAge: nil, to: cookie, at: now)
    if case .accepted = nameless { Issue.record("a visitor without a name has signed in") }
  }

  @Test("The application is asked only with text that can be a password or a token")
  func bodies() {
    #expect(ApplicationQuestion.body(for: ann)?.text == #"{"user":"ann","password":"secret"}"#)
    #expect(ApplicationQuestion.body(for: .token(Bytes([0xff, 0xfe]))) == nil)
    #expect(ApplicationQuestion.body(for: .token(Bytes(String(repeating: "a", count: 20_000)))) == nil)
  }
}

@Suite("Rules of Mosquitto")
struct MosquittoRulesTests {
  @Test("An ACL file becomes access rules, and what has no equivalent stays visible")
  func conversion() throws {
    let rules = try MosquittoRules.convert(
      """
      # for everybody
      topic read news/#

      user ann
      topic orders/#
      topic write my notes/a,b
      topic deny orders/secret
      user bob jones
      topic readwrite lobby
      pattern write devices/%u/#
      pattern read clients/%c
      """)
    #expect(
      rules == """
        # for everybody
        # not converted (this was only for clients without a name; write 'anyone' to allow it to everybody): topic read news/#

        user ann publish orders/#, subscribe orders/#
        user ann publish "my notes/a,b"
        # not converted (rules only add, so another rule may allow it): deny orders/secret
        user "bob jones" publish lobby, subscribe lobby
        users publish devices/{user}/#
        # not converted (anybody can use any client identifier; use %u): pattern read clients/%c

        """)
    let policy = AccessPolicy(try AccessFile(parsing: rules))
    #expect(policy.permissions(of: Identity(user: "bob jones")).allows(.publish, "devices/bob jones/t"))
    #expect(throws: AccessFileError.self) { try MosquittoRules.convert("topics a") }
    #expect(throws: AccessFileError.self) { try MosquittoRules.convert("user ann\ntopic read a/#/b") }
  }
}
