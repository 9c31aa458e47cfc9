internal import COpenSSL
public import Core
internal import JSON

/// The keys with which tokens are verified. The kind of a key decides the algorithm, whatever a token says: otherwise,
/// somebody could use a public key as a secret.
public struct TokenKeys: Sendable {
  public static let maximumKeys = 100

  private(set) var keys: [TokenKey] = []

  public init() {}

  public init(secret: Bytes) throws(TokenError) { keys = [try TokenKey(secret: secret)] }

  init(secret: Bytes, minimumBytes: Int) throws(TokenError) {
    keys = [try TokenKey(secret: secret, minimumBytes: minimumBytes)]
  }

  /// Parses public keys: a JSON Web Key Set (RFC 7517), or PEM files one after the other.
  ///
  /// A provider withdraws its keys by leaving them out. So a set that replaces an earlier one can be without any.
  public init(parsing text: Bytes, isReplacement: Bool = false) throws(TokenError) {
    let first = (0..<text.count).lazy.map { text[$0] }.first { $0 > 0x20 }
    let isSet = first == UInt8(ascii: "{")
    keys = try isSet ? TokenKeys.keySet(text) : TokenKeys.pemKeys(text)
    guard !keys.isEmpty || (isSet && isReplacement) else {
      throw TokenError("there is no usable key in it; RS256, ES256 and EdDSA are supported")
    }
  }

  public static func + (left: TokenKeys, right: TokenKeys) -> TokenKeys {
    var sum = left
    sum.keys += right.keys
    return sum
  }

  public var isEmpty: Bool { keys.isEmpty }

  /// Keys for other purposes or with other algorithms are left out, because providers publish them in the same set.
  private static func keySet(_ text: Bytes) throws(TokenError) -> [TokenKey] {
    let document: JSONValue
    do throws(JSONError) { document = try JSONValue(parsing: text.bytes) } catch {
      throw TokenError("it is not JSON: \(error.description)")
    }
    guard let entries = document["keys"]?.array else {
      throw TokenError("it is not a key set: there is no list 'keys'")
    }
    guard entries.count <= maximumKeys else { throw TokenError("it has more than \(maximumKeys) keys") }
    return entries.compactMap { entry in
      guard (entry["use"]?.string ?? "sig") == "sig" else { return nil }
      func bytes(_ name: String) -> [UInt8]? { entry[name]?.string.flatMap(TokenText.decode) }
      let identifier = entry["kid"]?.string
      let algorithm: TokenKey.Algorithm
      let key: OpaquePointer?
      switch (entry["kty"]?.string, entry["crv"]?.string) {
      case ("RSA", _):
        guard let modulus = bytes("n"), let exponent = bytes("e") else { return nil }
        algorithm = .rs256
        key = PublicKeys.rsa(modulus: modulus, exponent: exponent)
      case ("EC", "P-256"):
        guard let x = bytes("x"), let y = bytes("y"), x.count == 32, y.count == 32 else { return nil }
        algorithm = .es256
        key = PublicKeys.p256(x: x, y: y)
      case ("OKP", "Ed25519"):
        guard let x = bytes("x"), x.count == 32 else { return nil }
        algorithm = .edDSA
        key = PublicKeys.ed25519(x)
      default: return nil
      }
      guard let key else {
        ERR_clear_error()
        return nil
      }
      let found = TokenKey(owning: key, identifier: identifier)
      return (entry["alg"]?.string ?? algorithm.rawValue) == algorithm.rawValue ? found : nil
    }
  }

  private static func pemKeys(_ text: Bytes) throws(TokenError) -> [TokenKey] {
    let file = BIO_new_mem_buf(text.readPointer, Int32(clamping: text.count))
    defer { BIO_free(file) }
    var keys: [TokenKey] = []
    while let key = PEM_read_bio_PUBKEY(file, nil, nil, nil) {
      guard let found = TokenKey(owning: key) else {
        throw TokenError(
          "key \(keys.count + 1) has an unsupported type or is too short; use RSA with 2,048 bits or more, P-256 or Ed25519"
        )
      }
      keys.append(found)
    }
    ERR_clear_error()
    return keys
  }
}

/// One key, and the only algorithm that it is used for. A secret also verifies HMACs with longer hashes.
final class TokenKey: @unchecked Sendable {
  enum Algorithm: String { case hs256 = "HS256", rs256 = "RS256", es256 = "ES256", edDSA = "EdDSA" }

  static let minimumSecretBytes = 32
  private static let minimumRSABits: Int32 = 2048

  let algorithm: Algorithm
  let identifier: String?
  /// Identifies the key itself, after it has been loaded again.
  let fingerprint: Bytes
  private let secret: Bytes
  /// nil for a secret.
  private let key: OpaquePointer?

  init(secret: Bytes, minimumBytes: Int = minimumSecretBytes) throws(TokenError) {
    guard secret.count >= minimumBytes else {
      throw TokenError(
        "the secret has \(secret.count) bytes; it needs at least \(minimumBytes), such as the output of 'openssl rand -hex 32'"
      )
    }
    guard !Self.looksPublic(secret) else {
      throw TokenError(
        "this is a public key or a URL, not a secret, so anybody could sign tokens with it; give public keys as PEM or as a key set"
      )
    }
    algorithm = .hs256
    identifier = nil
    self.secret = secret
    key = nil
    fingerprint = TokenKey.digest(secret.withUnsafeBytes { Array($0) })
  }

  /// The forms in which identity providers show their public keys: PEM, its base64 alone, a JSON Web Key, or a URL.
  private static func looksPublic(_ secret: Bytes) -> Bool {
    let text = secret.text.drop { $0.isWhitespace || $0 == "\u{feff}" }
    if ["-----BEGIN", "http://", "https://"].contains(where: text.hasPrefix) { return true }
    if text.split(separator: "\"").contains("kty") { return true }
    var start = ByteBuffer()
    guard Base64.append(decoded: Bytes(String(text.prefix(12))).bytes, into: &start) else {
      return false
    }
    // A SubjectPublicKeyInfo begins with two sequences and an object identifier. The first length has 1 to 3 bytes.
    let der = start.freeze().array
    guard der.count == 9, der[0] == 0x30, der[1] <= 0x82 else { return false }
    let inner = 2 + max(0, Int(der[1]) - 0x80)
    return der[inner] == 0x30 && der[inner + 2] == 0x06
  }

  /// Takes over a public or private key of OpenSSL. nil if its type is not supported.
  init?(owning key: OpaquePointer, identifier: String? = nil) {
    let algorithm: Algorithm?
    switch EVP_PKEY_get_base_id(key) {
    case EVP_PKEY_RSA: algorithm = EVP_PKEY_get_bits(key) >= TokenKey.minimumRSABits ? .rs256 : nil
    case EVP_PKEY_EC: algorithm = tidings_is_p256(key) == 1 ? .es256 : nil
    case EVP_PKEY_ED25519: algorithm = .edDSA
    default: algorithm = nil
    }
    guard let algorithm else {
      EVP_PKEY_free(key)
      return nil
    }
    self.algorithm = algorithm
    self.identifier = identifier
    secret = Bytes()
    self.key = key
    var encoded: UnsafeMutablePointer<UInt8>?
    let count = i2d_PUBKEY(key, &encoded)
    precondition(count > 0, "OpenSSL has no memory for a key")
    fingerprint = TokenKey.digest(Array(UnsafeBufferPointer(start: encoded, count: Int(count))))
    CRYPTO_free(encoded, nil, 0)
  }

  private static func digest(_ text: [UInt8]) -> Bytes {
    var digest = [UInt8](repeating: 0, count: 32)
    precondition(EVP_Digest(text, text.count, &digest, nil, EVP_sha256(), nil) == 1, "OpenSSL does not support SHA-256")
    return Bytes(digest)
  }

  deinit { EVP_PKEY_free(key) }

  /// `name` is the `alg` of a token.
  func isFor(algorithm name: String?) -> Bool {
    key == nil ? TokenKey.hash(ofHMAC: name) != nil : name == algorithm.rawValue
  }

  private static func hash(ofHMAC name: String?) -> OpaquePointer? {
    switch name {
    case "HS256": EVP_sha256()
    case "HS384": EVP_sha384()
    case "HS512": EVP_sha512()
    default: nil
    }
  }

  func verifies(_ signature: [UInt8], of text: UnsafeRawBufferPointer, algorithm name: String? = nil) -> Bool {
    guard let key else {
      let expected = TokenKey.code(for: text, secret, hash: TokenKey.hash(ofHMAC: name) ?? EVP_sha256())
      return signature.count == expected.count && CRYPTO_memcmp(signature, expected, expected.count) == 0
    }
    guard let encoded = algorithm == .es256 ? ECDSASignature.der(fromToken: signature) : signature else { return false }
    let context = EVP_MD_CTX_new()
    defer {
      EVP_MD_CTX_free(context)
      ERR_clear_error()
    }
    let digest = algorithm == .edDSA ? nil : EVP_sha256()
    return EVP_DigestVerifyInit(context, nil, digest, nil, key) == 1
      && EVP_DigestVerify(
        context, encoded, encoded.count, text.baseAddress?.assumingMemoryBound(to: UInt8.self), text.count) == 1
  }

  /// Signs with a secret or a private key.
  func sign(_ text: UnsafeRawBufferPointer) -> [UInt8]? {
    guard let key else { return TokenKey.code(for: text, secret, hash: EVP_sha256()) }
    let context = EVP_MD_CTX_new()
    defer {
      EVP_MD_CTX_free(context)
      ERR_clear_error()
    }
    let start = text.baseAddress?.assumingMemoryBound(to: UInt8.self)
    var count = 0
    guard EVP_DigestSignInit(context, nil, algorithm == .edDSA ? nil : EVP_sha256(), nil, key) == 1,
      EVP_DigestSign(context, nil, &count, start, text.count) == 1
    else { return nil }
    var signature = [UInt8](repeating: 0, count: count)
    guard EVP_DigestSign(context, &signature, &count, start, text.count) == 1 else { return nil }
    signature.removeLast(signature.count - count)
    return algorithm == .es256 ? ECDSASignature.forToken(der: signature) : signature
  }

  private static func code(for text: UnsafeRawBufferPointer, _ secret: Bytes, hash: OpaquePointer?) -> [UInt8] {
    var code = [UInt8](repeating: 0, count: Int(EVP_MD_get_size(hash)))
    var count: UInt32 = 0
    HMAC(
      hash, secret.readPointer, Int32(secret.count), text.baseAddress?.assumingMemoryBound(to: UInt8.self),
      text.count, &code, &count)
    return code
  }
}

/// Why a token or a key is refused, as the end of a sentence.
public struct TokenError: Error, Hashable, Sendable, CustomStringConvertible {
  public let description: String
  /// Only if the signature is valid.
  var user: String?

  init(_ description: String) { self.description = description }
}
