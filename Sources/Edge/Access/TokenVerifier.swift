public import Core
internal import JSON
internal import Security

/// Verifies JSON Web Tokens (RFC 7519) and reads who the client is, and what the token allows.
public struct TokenVerifier: Sendable {
  /// Longer tokens are refused before they are decoded.
  public static let maximumBytes = 16 << 10

  private let keys: TokenKeys
  /// The required values of `iss` and `aud`; nil: any.
  private let issuer: String?
  private let audience: String?

  public init(_ keys: TokenKeys, issuer: String? = nil, audience: String? = nil) {
    self.keys = keys
    self.issuer = issuer
    self.audience = audience
  }

  public func identity(from token: Bytes, at now: WallTime) throws(TokenError) -> Identity {
    let verified = try verify(token)
    var identity: Identity
    do throws(TokenError) { identity = try Identity(claims: verified.claims, at: now) } catch {
      throw try error.naming(userOf: verified.claims)
    }
    identity.isFromToken = true
    // Hash the token without its signature, because a client can derive a second valid ECDSA signature from the first.
    if identity.user == nil { identity.tokenDigest = Identity.digest(of: verified.signed) }
    identity.key = verified.key
    return identity
  }

  /// Checks the signature, the issuer and the audience. `key` is the fingerprint of the key that has signed.
  func verify(_ token: Bytes) throws(TokenError) -> (claims: JSONValue, signed: [UInt8], key: Bytes) {
    guard token.count <= TokenVerifier.maximumBytes else {
      throw TokenError("the token is larger than \(TokenVerifier.maximumBytes) bytes")
    }
    let text = token.text
    let parts = text.split(separator: ".", omittingEmptySubsequences: false)
    guard parts.count == 3, let header = TokenVerifier.object(parts[0]),
      let signature = TokenText.decode(String(parts[2]))
    else {
      throw TokenError("it is not a JSON Web Token (JWT)")
    }
    // An extension that this code does not know could change the meaning of the token (RFC 7515, section 4.1.11).
    guard header["crit"] == nil else { throw TokenError("the token requires an unsupported extension") }
    let identifier = header["kid"]?.string
    let algorithm = header["alg"]?.string
    let candidates = keys.keys.filter { $0.isFor(algorithm: algorithm) }
    guard !candidates.isEmpty else {
      throw TokenError("this node has no key for the algorithm \(algorithm ?? "of the token")")
    }
    // A key without an identifier can belong to any token.
    let suitable = candidates.filter { identifier == nil || $0.identifier == nil || $0.identifier == identifier }
    guard !suitable.isEmpty else { throw TokenError("the token was signed with an unknown key") }
    let signed = Array(text.utf8.prefix(parts[0].utf8.count + 1 + parts[1].utf8.count))
    let key = signed.withUnsafeBytes { bytes in
      suitable.first { $0.verifies(signature, of: bytes, algorithm: algorithm) }
    }
    guard let key else {
      throw TokenError("the signature of the token is not valid")
    }
    guard let claims = TokenVerifier.object(parts[1]) else { throw TokenError("the token has no claims") }
    if let issuer, claims["iss"]?.string?.hasSameBytes(as: issuer) != true {
      throw try TokenError("the token is from another issuer").naming(userOf: claims)
    }
    if let audience, !TokenClaims.texts(claims["aud"]).contains(where: { $0.hasSameBytes(as: audience) }) {
      throw try TokenError("the token is for another audience").naming(userOf: claims)
    }
    return (claims, signed, key.fingerprint)
  }

  /// Whether the text has the form of a token, valid or not. No password has that form by chance.
  public static func isToken(_ text: Bytes) -> Bool {
    guard text.count <= maximumBytes, text.withUnsafeBytes({ $0.starts(with: "ey".utf8) }) else { return false }
    let parts = text.text.split(separator: ".", omittingEmptySubsequences: false)
    return parts.count == 3 && object(parts[0])?["alg"] != nil
  }

  func hasKey(_ fingerprint: Bytes) -> Bool { keys.keys.contains { $0.fingerprint == fingerprint } }

  private static func object(_ part: Substring) -> JSONValue? {
    guard let bytes = TokenText.decode(String(part)) else { return nil }
    do throws(JSONError) {
      let value = try JSONValue(parsing: bytes.span.bytes)
      return value.object == nil ? nil : value
    } catch { return nil }
  }
}

extension TokenError {
  fileprivate func naming(userOf claims: JSONValue) throws(TokenError) -> TokenError {
    var error = self
    error.user = try TokenClaims.user(claims["sub"])
    return error
  }
}

/// The encoding of a token's parts.
enum TokenText {
  static func decode(_ text: String) -> [UInt8]? {
    var buffer = ByteBuffer()
    // The standard forbids padding here (RFC 7515, section 2).
    guard !text.contains("="),
      Base64.append(decoded: Bytes(text).bytes, variant: .urlSafe, into: &buffer)
    else { return nil }
    return buffer.withUnsafeBytes { [UInt8]($0) }
  }

  static func encode(_ bytes: [UInt8]) -> String {
    var buffer = ByteBuffer()
    Base64.append(encoded: bytes.span.bytes, into: &buffer)
    return String(buffer.freeze().text.compactMap { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 == "=" ? nil : $0 })
  }
}
