import Access
import Core
import EdgeKit
import MQTT
import MQTTServer
import ShardAPI
import Testing

@testable import Edge

/// An edge with users, tokens and rules.
struct AccessFixture {
  static let secret = Bytes("a secret of 32 bytes for the tests")
  static let rules = """
    anyone       subscribe news/#
    user reader  subscribe orders/#
    user writer  manage orders/+
    user viewer  status
    user root    admin
    """

  let harness: EdgeHarness

  init(_ rules: String = AccessFixture.rules) throws {
    let control = try AccessFixture.control(rules)
    harness = try EdgeHarness {
      $0.access = SharedAccess(control)
      $0.mqtt.channel.sessionExpiryMaximum = 1000
    }
  }

  static func control(_ rules: String, asksApplication: Bool = false, isWaitingForKeys: Bool = false) throws
    -> AccessControl
  {
    // A fast hash in the format of Mosquitto, of the password "secret".
    let hash =
      "$7$101$wjVHFJtdEneohTGr$5Q1PKeYFDEGyVhUG/ZQq52i5Djaj0yLsvZ+JblfrlVt5wL9OvdmwnfmbXbslpnd/R5HvDeuS6oLouaIi2LZWRg=="
    let users = ["reader", "writer", "viewer", "root"].map { "\($0):\(hash)\n" }.joined()
    return AccessControl(
      AccessPolicy(try AccessFile(parsing: rules)), passwords: try PasswordFile(parsing: users),
      tokens: TokenVerifier(try TokenKeys(secret: secret)), isWaitingForKeys: isWaitingForKeys,
      asksApplication: asksApplication)
  }

  func setRules(_ rules: String) throws {
    harness.edge.setAccess(try AccessFixture.control(rules))
    harness.settle()
  }

  /// A token that expires after this many seconds; nil: never.
  func token(_ user: String, expiresIn seconds: Int64? = nil) throws -> String {
    let expiry = seconds.map { ",\"exp\":\(harness.loop.wallTime.milliseconds / 1000 + $0)" } ?? ""
    return try #require(
      try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes("{\"sub\":\"\(user)\"\(expiry)}")))
  }

  func bearer(_ user: String, expiresIn seconds: Int64? = nil) throws -> String {
    "Authorization: Bearer \(try token(user, expiresIn: seconds))"
  }

  /// The status of the response to one request.
  func status(_ request: String) throws -> Int? { try harness.connect(sending: request).responses().first?.status }
}

/// Changes as the node makes them.
extension EdgeLoop {
  func setAccess(_ control: AccessControl) {
    settings.access.replace(control)
    accessChanged()
  }

  func setStoredAccess(_ stored: StoredAccess, restricts: Bool) {
    settings.access.replace(stored, restricts: restricts)
    accessChanged()
  }
}

extension ClientCommands {
  /// For the protocols of tests, which have no credentials in their input.
  func signIn(as user: String) throws {
    let token = try #require(try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes("{\"sub\":\"\(user)\"}")))
    guard case .accepted(let access) = context.signIns.signIn(self, with: .token(Bytes(token))) else {
      throw Problem(.unauthorized, "The token was not accepted at once.")
    }
    try context.signIns.use(access, for: self)
  }
}
