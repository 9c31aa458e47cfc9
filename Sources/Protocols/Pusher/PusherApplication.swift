internal import Access
internal import Core
internal import EdgeKit

/// What the file of `--applications` says about one application.
struct PusherApplication: ApplicationSettings {
  static let protocolName = "pusher"
  static let needsCommonOrder = false

  let id: String
  let key: String
  let secrets: ApplicationKeys
  /// For clients that only know the key.
  let keyProof: ApplicationProof
  let allowsClientEvents: Bool
  let allowsLargeEvents: Bool
  /// If either of these two is set, subscribing writes to the log.
  let announcesCounts: Bool
  let hasChannelWebhooks: Bool

  init(_ fields: inout ApplicationFields) throws(AccessFileError) {
    id = try fields.text("id")
    key = try fields.text("key")
    secrets = try fields.keys("secrets")
    keyProof = fields.publicProof(key)
    allowsClientEvents = try fields.flag("clientEvents")
    allowsLargeEvents = try fields.flag("largeEvents")
    announcesCounts = try fields.flag("subscriptionCounts")
    hasChannelWebhooks = try fields.flag("channelWebhooks")
    guard secrets.hasSecret else { throw fields.error("'secrets' is missing") }
    guard Channel.isPlain(id), Channel.isPlain(key) else {
      throw fields.error("'id' and 'key' can have only \(Channel.characters)")
    }
  }

  var identifiers: [String] { [key] }
  var name: String { keyProof.application.name }
  var prefix: String { keyProof.application.prefix }

  func serverCredentials(_ proof: ApplicationProof) -> Credentials {
    proof.credentials(of: .server, publish: [filter("#")], subscribe: [filter("#")])
  }

  /// A client can read the public channels, and cause the webhook for a cache miss.
  func clientCredentials(_ proof: ApplicationProof, of subject: ApplicationProof.Subject) -> Credentials {
    proof.credentials(of: subject, publish: [filter(Channel.webhookLevel + "+")], subscribe: [filter("+")])
  }

  private func filter(_ rest: String) -> Filter {
    do { return try Filter(prefix + rest) } catch { preconditionFailure("the prefix is one plain level") }
  }

  /// Verifies `KEY:SIGNATURE`.
  func verify(auth: String, of text: String) throws(Problem) -> ApplicationProof {
    guard auth.hasPrefix(key + ":") else {
      throw Problem(.unauthorized, "Invalid key: the field auth must begin with the key of the application.")
    }
    return try verify(signature: String(auth.dropFirst(key.count + 1)), of: text)
  }

  func verify(signature: String, of text: String) throws(Problem) -> ApplicationProof {
    guard let code = [UInt8](hexadecimal: signature), let proof = secrets.verify(code, of: Bytes(text)) else {
      throw Problem(.unauthorized, "Invalid signature. Check that the application and the node have the same secret.")
    }
    return proof
  }
}

extension EdgeCommands {
  func application(withKey key: String) -> PusherApplication? { accessControl?.applications.identified(by: key) }
  func application(named name: String) -> PusherApplication? { accessControl?.applications.named(name) }
}

extension ClientCommands {
  /// Nil if the client has named no application, or the operator has removed it.
  var application: PusherApplication? { access.identity.application.flatMap { context.application(named: $0) } }
}

extension Problem {
  static var unknownKey: Problem {
    Problem(.unauthorized, "No application in the file of --applications has this key.")
  }
}

extension [UInt8] {
  init?(hexadecimal text: String) {
    let digits = text.utf8.compactMap { Character(Unicode.Scalar($0)).hexDigitValue }
    guard digits.count == text.utf8.count, digits.count.isMultiple(of: 2) else { return nil }
    self = stride(from: 0, to: digits.count, by: 2).map { UInt8(digits[$0] << 4 | digits[$0 + 1]) }
  }

  var hexadecimal: String { map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined() }
}
