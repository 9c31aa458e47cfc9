internal import Core
internal import JSON

/// Reads the fields of one application in the `--applications` file. Errors never quote a value, because the value may
/// be a secret.
public struct ApplicationFields {
  /// The secrets that Pusher and Reverb generate have 20 bytes.
  private static let minimumSecretBytes = 16
  /// Limits the cost of a wrong signature, which is compared with every key.
  private static let maximumKeys = 8

  public let application: Application
  private let object: JSONValue
  private var known = ["protocol"]
  private(set) var fingerprints: [Bytes] = []

  init(_ object: JSONValue, name: String, of kind: any ApplicationSettings.Type) {
    self.object = object
    application = Application(name: name, prefix: kind.needsCommonOrder ? "@\(name)/" : "\(name)/")
  }

  public func error(_ problem: String, hint: String = "") -> AccessFileError {
    AccessFileError(object.line, "in '\(application.name)', \(problem)", hint: hint)
  }

  /// A field that is required.
  public mutating func text(_ name: String) throws(AccessFileError) -> String {
    guard let text = read(name)?.string, !text.isEmpty else { throw error("'\(name)' must be a string") }
    return text
  }

  /// A list of texts, or a single one; empty if the field is missing.
  public mutating func texts(_ name: String) throws(AccessFileError) -> [String] {
    guard let value = read(name) else { return [] }
    let texts = TokenClaims.texts(value)
    guard texts.count == (value.array?.count ?? 1) else { throw error("'\(name)' must be an array of strings") }
    return texts
  }

  /// False if the field is missing.
  public mutating func flag(_ name: String) throws(AccessFileError) -> Bool {
    guard let value = read(name) else { return false }
    guard let flag = value.boolean else { throw error("'\(name)' must be true or false") }
    return flag
  }

  /// Reads secrets, and public keys as PEM or as a key set. All listed keys are valid at once, so that an operator can
  /// rotate them without downtime.
  public mutating func keys(_ name: String) throws(AccessFileError) -> ApplicationKeys {
    var keys = TokenKeys()
    for text in try texts(name) {
      do throws(TokenError) { keys = try keys + Self.keys(in: text) } catch {
        throw self.error("'\(name)' cannot be used: \(error)")
      }
    }
    guard keys.keys.count <= Self.maximumKeys else { throw error("'\(name)' has more than \(Self.maximumKeys) keys") }
    var proofs: [Bytes: ApplicationProof] = [:]
    for key in keys.keys { proofs[key.fingerprint] = proof(of: Bytes(joining: [Bytes("\(name) "), key.fingerprint])) }
    return ApplicationKeys(keys: keys, proofs: proofs)
  }

  private static func keys(in text: String) throws(TokenError) -> TokenKeys {
    // A public key must never be taken for a secret, also not with spaces before it.
    let isPublic =
      text.split(whereSeparator: \.isWhitespace).contains("-----BEGIN")
      || (text.first { !$0.isWhitespace } == "{" && text.split(separator: "\"").contains("keys"))
    if isPublic { return try TokenKeys(parsing: Bytes(text)) }
    return try TokenKeys(secret: Bytes(text), minimumBytes: minimumSecretBytes)
  }

  /// The proof for clients that need no secret. It is valid for as long as the settings ask for it with this label.
  public mutating func publicProof(_ label: String) -> ApplicationProof { proof(of: Bytes(" \(label)")) }

  private mutating func proof(of key: Bytes) -> ApplicationProof {
    let fingerprint = Bytes(Identity.digest(of: Array(application.prefix.utf8) + key.array))
    fingerprints.append(fingerprint)
    return ApplicationProof(application: application, key: fingerprint)
  }

  private mutating func read(_ name: String) -> JSONValue? {
    known.append(name)
    return object[name]
  }

  func refuseUnread() throws(AccessFileError) {
    guard let field = object.object?.members.first(where: { !known.contains($0.name) }) else { return }
    throw error("the field '\(field.name)' is unknown", hint: "the fields are \(known.joined(separator: ", "))")
  }
}
