import Access
import Core
import Security
import Testing

private struct Settings: ApplicationSettings {
  static let protocolName = "test"
  static let needsCommonOrder = false

  let identifiers: [String]
  let secrets: ApplicationKeys

  init(_ fields: inout ApplicationFields) throws(AccessFileError) {
    identifiers = try fields.texts("key")
    secrets = try fields.keys("secrets")
  }
}

struct ApplicationsTests {
  private let now = WallTime(milliseconds: 1_800_000_000_000)
  private let old = "'the old secret of 20'"
  private let new = "'the new secret of 20'"

  /// The other application keeps the old secret.
  private func control(secrets: String) throws -> AccessControl {
    let text = "{shop: {protocol: 'test', secrets: [\(secrets)]}, blog: {protocol: 'test', secrets: \(old)}}"
    return AccessControl(
      AccessPolicy(try AccessFile(parsing: "users subscribe #, admin")),
      applications: try Applications(parsing: text, for: [Settings.self]))
  }

  private func proof(by control: AccessControl) throws -> ApplicationProof {
    let shop: Settings = try #require(control.applications.named("shop"))
    let signature = try #require(shop.secrets.sign(Bytes("text")))
    #expect(shop.secrets.verify(signature, of: Bytes("other text")) == nil)
    return try #require(shop.secrets.verify(signature, of: Bytes("text")))
  }

  @Test("A proof opens nothing outside of its application, whatever the rules say") func apart() throws {
    let control = try control(secrets: old)
    let proof = try proof(by: control)
    let filters = try ["shop/+", "blog/+", "shops/a", "#"].map { try Filter($0) }
    let credentials = proof.credentials(of: .user("ann"), subscribe: filters)
    guard case .identity(let identity) = control.examine(credentials, at: now) else {
      Issue.record("the credentials are refused")
      return
    }
    #expect(identity.user == "shop:ann")
    #expect(control.policy.permissions(of: identity) == Permissions(publish: [], subscribe: ["shop/+"]))
    #expect(proof.grant(for: try Topic("blog/a"), mayPublish: false, at: now) == nil)
  }

  @Test("Only the server of an application writes without a limit, whatever the others may publish", arguments: 0..<4)
  func writes(number: Int) throws {
    let subjects: [ApplicationProof.Subject] = [.server, .user("ann"), .nameless("page"), .anonymous]
    let control = try control(secrets: old)
    let credentials = try proof(by: control).credentials(of: subjects[number], publish: [Filter("shop/#")])
    guard case .identity(let identity) = control.examine(credentials, at: now) else {
      Issue.record("the credentials are refused")
      return
    }
    #expect(control.policy.permissions(of: identity).allows(.server) == (number == 0))
  }

  @Test("A grant lasts for as long as its application has the secret") func rotation() throws {
    let proof = try proof(by: control(secrets: old))
    let grant = try #require(proof.grant(for: try Topic("shop/a"), mayPublish: false, at: now))
    #expect(try control(secrets: "\(new), \(old)").accepts(grant, of: ""))
    #expect(try !control(secrets: new).accepts(grant, of: ""))
  }

  @Test(
    "A file with a mistake is refused",
    arguments: [
      "[]", "{", "{a: {}}", "{'a/b': {protocol: 'test'}}", "{a: {protocol: 'test', secret: 1}}",
      "{a: {protocol: 'test', secrets: 'short'}}", "{a: {protocol: 'test', key: [1]}}",
      "{a: {protocol: 'test', key: 'k'}, b: {protocol: 'test', key: 'k'}}",
    ]) func mistakes(text: String)
  {
    #expect(throws: AccessFileError.self) { try Applications(parsing: text, for: [Settings.self]) }
  }
}
