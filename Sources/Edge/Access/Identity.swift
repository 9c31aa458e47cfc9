internal import COpenSSL
public import Core

/// Who a client is: its name and further properties, and what its token or its `Device` allows.
public struct Identity: Hashable, Sendable {
  /// nil for a client that has not signed in.
  public var user: String?
  /// Texts, and lists of texts, from the client's token, by the bytes of their names.
  public var claims: [Bytes: [String]] = [:]
  /// What the token or the device itself is allowed, in addition to the rules.
  public var permissions: [Permission] = []
  /// Whether the client has signed in with a token, not with a password.
  public var isFromToken = false
  /// The name of the `Application` that vouches for the client. Rules then only set its limits.
  public internal(set) var application: String?
  /// Whether it has shown only what its application gives to everybody, such as a public key.
  var hasOnlyPublicKey = false
  /// `Device.revision` when the device's identity was determined.
  var revision: UInt32 = 0
  /// Tells the tokens without a user apart. It is the same on all nodes.
  public internal(set) var tokenDigest: String?
  /// Identifies the key with which the token was signed, or the secret of the device. Without that, the credentials are
  /// no longer valid.
  var key: Bytes?
  /// The token's own identifier, with which it can be revoked.
  public var tokenID: String?
  public var issuedAt: WallTime?
  /// When the client must sign in again; nil if never.
  public var expiresAt: WallTime?

  public init(user: String? = nil) { self.user = user }

  /// A client that has not signed in.
  public static let anonymous = Identity()

  public var isSignedIn: Bool { user != nil || (isFromToken && !hasOnlyPublicKey) }
  /// Whether the client has signed in with the secret of a `Device`.
  public var isDevice: Bool { key != nil && !isFromToken }

  /// The name that other clients see, as a member and as a sender. Nil without a user, or if not every protocol can
  /// carry the name unchanged.
  public var publicName: Bytes? {
    guard let user, (1...RecordLayout.longestSender).contains(user.utf8.count),
      user.unicodeScalars.allSatisfy({
        $0.properties.generalCategory != .control && !$0.properties.isNoncharacterCodePoint
      })
    else { return nil }
    return Bytes(user)
  }

  /// Compares the bytes of the names, because strings can be equal with different characters.
  public func isSameUser(as other: Identity) -> Bool {
    isSignedIn == other.isSignedIn && user.map { Bytes($0) } == other.user.map { Bytes($0) }
  }

  /// The first half of the SHA-256 of `bytes`, as hexadecimal digits.
  public static func digest(of bytes: [UInt8]) -> String {
    var digest = [UInt8](repeating: 0, count: 32)
    precondition(
      EVP_Digest(bytes, bytes.count, &digest, nil, EVP_sha256(), nil) == 1, "OpenSSL does not support SHA-256")
    return digest.prefix(16).map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
  }

  /// The value of a variable in a filter: `user`, or a claim with exactly one value.
  func value(of name: String) -> String? {
    if name == "user" { return user }
    guard let values = claims[Bytes(name)], values.count == 1 else { return nil }
    return values[0]
  }
}
