internal import COpenSSL
public import Core
internal import JSON

/// Creates tokens, with the secret or the private key whose counterpart the nodes have.
public struct TokenSigner: Sendable {
  private let key: TokenKey

  public init(secret: Bytes) throws(TokenError) { key = try TokenKey(secret: secret) }

  /// Parses a PEM file with a private key.
  public init(privateKey text: Bytes) throws(TokenError) {
    let file = BIO_new_mem_buf(text.readPointer, Int32(clamping: text.count))
    defer {
      BIO_free(file)
      ERR_clear_error()
    }
    // Without a function for the password, OpenSSL would ask for it on the terminal.
    guard let found = PEM_read_bio_PrivateKey(file, nil, { _, _, _, _ in -1 }, nil), let key = TokenKey(owning: found)
    else {
      throw TokenError(
        "there is no usable private key in it; use RSA with 2,048 bits or more, P-256 or Ed25519, without a password")
    }
    self.key = key
  }

  /// `claims` is a JSON object.
  public func sign(claims: Bytes) -> String? {
    let members = Bytes.object { json in
      json.member("alg", key.algorithm.rawValue)
      json.member("typ", "JWT")
    }
    let header = TokenText.encode(members.array)
    let text = "\(header).\(TokenText.encode(claims.withUnsafeBytes { [UInt8]($0) }))"
    return Array(text.utf8).withUnsafeBytes { key.sign($0) }.map { "\(text).\(TokenText.encode($0))" }
  }
}
