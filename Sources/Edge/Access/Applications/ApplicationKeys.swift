public import Core
public import JSON

/// An application's keys for one purpose. A plug-in can verify and sign with the keys, but cannot read them.
public struct ApplicationKeys: Sendable {
  let keys: TokenKeys
  /// By the fingerprint of the key.
  let proofs: [Bytes: ApplicationProof]

  public var isEmpty: Bool { keys.isEmpty }
  public var hasSecret: Bool { !secrets.isEmpty }
  private var secrets: [TokenKey] { keys.keys.filter { $0.algorithm == .hs256 } }

  /// Returns nil unless `signature` is the HMAC-SHA256 of the text with one of the secrets.
  public func verify(_ signature: [UInt8], of text: Bytes) -> ApplicationProof? {
    let key = text.withUnsafeBytes { text in secrets.first { $0.verifies(signature, of: text) } }
    return key.flatMap { proofs[$0.fingerprint] }
  }

  /// The HMAC-SHA256 of the text with the first secret; nil if there is none.
  public func sign(_ text: Bytes) -> [UInt8]? { text.withUnsafeBytes { secrets.first?.sign($0) } }

  /// Verifies the signature and the times of a JSON Web Token. The proof expires with it, and is revoked like it.
  public func verify(token: Bytes, at now: WallTime) throws(TokenError) -> (claims: JSONValue, proof: ApplicationProof)
  {
    let (claims, _, key) = try TokenVerifier(keys).verify(token)
    guard var proof = proofs[key] else { preconditionFailure("each key has a proof") }
    proof.tokenID = claims["jti"]?.string
    // A token that does not say when it was issued could be older than any revocation.
    proof.issuedAt = try TokenClaims.time(claims, "iat") ?? WallTime(milliseconds: 0)
    proof.expiresAt = try TokenClaims.time(claims, "exp")
    if let end = proof.expiresAt, end <= now { throw TokenError("the token expired at \(end.timestamp)") }
    try TokenClaims.checkStart(of: claims, at: now)
    return (claims, proof)
  }
}
