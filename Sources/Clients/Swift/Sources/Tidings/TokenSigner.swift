import Foundation

#if canImport(CryptoKit)
import CryptoKit
#endif

/// Signs the tokens and grants of your users. It belongs on your server: never put the secret into an app.
public struct TokenSigner: Sendable, CustomReflectable {
  private let key: Data

  /// Creates a signer from the content of the node's `--jwt-secret-file`. Of several lines, the first one signs.
  public init(secret: Data) throws {
    // The node splits only text into lines.
    let isLineBreak = { (byte: UInt8) in byte == UInt8(ascii: "\n") || byte == UInt8(ascii: "\r") }
    let isText = secret.allSatisfy { (0x20...0x7E).contains($0) || isLineBreak($0) }
    key = isText ? Data(secret.split(whereSeparator: isLineBreak).first ?? Data()) : secret
    guard !key.isEmpty else {
      throw TidingsError(.invalidRequest, "The secret is empty. Pass the content of the node's --jwt-secret-file.")
    }
  }

  /// Creates a signer from the text of the node's `--jwt-secret-file`.
  public init(secret: String) throws { try self.init(secret: Data(secret.utf8)) }

  /// Keeps the secret out of `print` and `dump`.
  public var customMirror: Mirror { Mirror(self, children: []) }

  /// Returns a token (a JWT with HS256) that allows a user to use these filters.
  ///
  /// - Parameters:
  ///   - user: The user's name. Idempotency keys, consumers and groups belong to it, so a server needs one too.
  ///   - subscribe: The filters that the user may read.
  ///   - publish: The filters to whose topics the user may publish.
  ///   - manage: Like `publish`, but the user may also close and delete topics, and remove messages.
  ///   - stamp: On these topics, the user's messages have the user's name as their ``Message/sender``.
  ///   - isServer: Frees your own backend from the limits of users. Never give it to an app.
  ///   - expiresIn: How long the token is valid.
  ///   - claims: Further claims for your access rules, such as `["org": "acme"]`.
  public func token(
    for user: String, subscribe: [String] = [], publish: [String] = [], manage: [String] = [], stamp: [String] = [],
    isServer: Bool = false, expiresIn: Duration = .seconds(600), claims: [String: String] = [:]
  ) throws -> String {
    // An application that signs "users/NAME/#" would let the user "+" read the topics of all users.
    if user.utf8.contains(where: { "/+#".utf8.contains($0) }) {
      for filter in subscribe + publish + manage + stamp where Data(filter.utf8).range(of: Data(user.utf8)) != nil {
        throw TidingsError(
          .invalidRequest,
          "The user name '\(user)' contains '/', '+' or '#', so the filter '\(filter)' could match the topics of other "
            + "users. Use an ID without these characters.")
      }
    }
    let lists = ["subscribe": subscribe, "publish": publish, "manage": manage, "stamp": stamp]
    var permissions: [String: Any] = lists.filter { !$0.value.isEmpty }
    if isServer { permissions["server"] = true }
    return try sign(user, permissions, expiresIn, claims.merging(["jti": UUID().uuidString]) { own, _ in own })
  }

  /// Returns a grant that allows a user to read one topic, and to be present in it. The node accepts it for at most a
  /// day.
  public func grant(for user: String, topic: String, canPublish: Bool = false, expiresIn: Duration = .seconds(3600))
    throws -> String
  {
    try sign(user, ["topic": topic, "publish": canPublish], expiresIn, [:])
  }

  private func sign(_ user: String, _ permissions: [String: Any], _ lifetime: Duration, _ claims: [String: String])
    throws -> String
  {
    guard !user.isEmpty else {
      throw TidingsError(
        .invalidRequest, "The user is missing. Pass the ID of the user who is logged in, or a name such as 'backend'.")
    }
    let now = Date().timeIntervalSince1970
    guard let expiry = Int(exactly: (now + lifetime / .seconds(1)).rounded(.up)) else {
      throw TidingsError(.invalidRequest, "expiresIn is too long.")
    }
    var payload: [String: Any] = claims
    payload.merge(["sub": user, "iat": Int(now), "exp": expiry, "tidings": permissions]) { $1 }
    let parts = [Data(#"{"alg":"HS256","typ":"JWT"}"#.utf8), try JSONSerialization.data(withJSONObject: payload)]
    let signed = parts.map(Self.base64URL).joined(separator: ".")
    return signed + "." + Self.base64URL(try signature(of: Data(signed.utf8)))
  }

  private static func base64URL(_ data: Data) -> String {
    String(data.base64EncodedString().compactMap { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 == "=" ? nil : $0 })
  }

  #if canImport(CryptoKit)
  private func signature(of text: Data) throws -> Data {
    Data(HMAC<SHA256>.authenticationCode(for: text, using: SymmetricKey(data: key)))
  }
  #else
  private typealias Digest = @convention(c) () -> OpaquePointer?
  private typealias Authenticate =
    @convention(c) (
      OpaquePointer?, UnsafePointer<UInt8>, Int32, UnsafePointer<UInt8>, Int, UnsafeMutablePointer<UInt8>,
      UnsafeMutablePointer<UInt32>?
    ) -> UnsafeMutablePointer<UInt8>?

  /// OpenSSL is loaded when it is first needed, so that building the package needs none of its headers.
  private static let openSSL: (sha256: Digest, hmac: Authenticate)? = {
    guard let library = dlopen("libcrypto.so.3", RTLD_NOW), let sha256 = dlsym(library, "EVP_sha256"),
      let hmac = dlsym(library, "HMAC")
    else { return nil }
    return (unsafeBitCast(sha256, to: Digest.self), unsafeBitCast(hmac, to: Authenticate.self))
  }()

  private func signature(of text: Data) throws -> Data {
    var code = [UInt8](repeating: 0, count: 32)
    guard let (sha256, hmac) = Self.openSSL, let length = Int32(exactly: key.count),
      hmac(sha256(), [UInt8](key), length, [UInt8](text), text.count, &code, nil) != nil
    else { throw TidingsError(.unavailable, "Signing needs OpenSSL 3. On Debian, install the package libssl3.") }
    return Data(code)
  }
  #endif
}
