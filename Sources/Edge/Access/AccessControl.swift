internal import COpenSSL
public import Core

/// How a client says who it is.
public enum Credentials: Sendable {
  case password(user: String, password: Bytes)
  case token(Bytes)
  /// The session cookie of the operator's application, as `name=value`. Only the application can check it.
  case cookie(String)
  /// The handshake of an encrypted connection has proved who the client is.
  case certificate(user: String, issuedAt: WallTime, expiresAt: WallTime)
  /// See `ApplicationProof`.
  case application(ApplicationIdentity)

  public var isDeviceSecret: Bool {
    if case .password(_, let password) = self { DeviceSecret.isSecret(password) } else { false }
  }

  /// Whether the text may be a token or the secret of a device, or a large part of one.
  public static func resembles(_ text: some Collection<UInt8>) -> Bool {
    (text.starts(with: "eyJ".utf8) || text.starts(with: DeviceSecret.prefix.utf8)) && text.count > 16
  }
}

/// Why a client cannot sign in.
public struct SignInRefusal: Sendable {
  /// What the client is told.
  public let answer: String
  /// The true reason, for administrators.
  public let detail: String
  /// The user name, only if that user exists. People sometimes type their password into the name field.
  public let user: String?

  public init(_ answer: String, because detail: String? = nil, user: String? = nil) {
    self.answer = answer
    self.detail = detail ?? answer
    self.user = user
  }

  public init(_ answer: String, _ revocation: Revocation, of identity: Identity) {
    self.init(
      answer, because: "The credentials are revoked; \(AccessPolicy.Explanation.revoked(revocation))",
      user: identity.user)
  }
}

/// The rules, passwords and keys that authenticate clients and decide what they may do. When the files change, the node
/// replaces the whole value.
public struct AccessControl: Sendable {
  /// The result of looking at a client's credentials.
  public enum Finding: Sendable {
    case identity(Identity)
    case check(CredentialCheck)
    case refused(SignInRefusal)
    /// The keys for tokens are not there yet.
    case notReady
  }

  public var policy: AccessPolicy
  public let applications: Applications
  let passwords: PasswordFile
  let tokens: TokenVerifier?
  /// Whether some keys for tokens are not there yet.
  public let isWaitingForKeys: Bool
  /// Whether the operator's application is asked about passwords and tokens that the node does not know.
  public let asksApplication: Bool

  /// While `isWaitingForKeys`, some token keys have not been loaded yet, so a token with an unknown key may still be
  /// valid. With `asksApplication`, the operator's application decides about passwords and tokens that the node does
  /// not know.
  public init(
    _ policy: AccessPolicy, passwords: PasswordFile = PasswordFile(), tokens: TokenVerifier? = nil,
    isWaitingForKeys: Bool = false, asksApplication: Bool = false, applications: Applications = Applications()
  ) {
    self.applications = applications
    self.isWaitingForKeys = isWaitingForKeys
    self.asksApplication = asksApplication
    self.policy = policy
    self.passwords = passwords
    self.tokens = tokens
  }

  /// Whether clients can sign in with a name and a password.
  public var hasPasswords: Bool { passwords.firstHash != nil || asksApplication }

  /// Treats a password that has the form of a token as a token, because many clients can send only a name and a
  /// password. The name is ignored, so that the answer does not reveal whether the user exists.
  public func recognize(_ credentials: Credentials) -> Credentials {
    guard case .password(_, let password) = credentials, tokens != nil || isWaitingForKeys,
      TokenVerifier.isToken(password)
    else {
      return credentials
    }
    return .token(password)
  }

  /// Authenticates credentials that have passed through `recognize`, or returns the slow check that must run first.
  public func examine(_ credentials: Credentials, at now: WallTime) -> Finding {
    switch credentials {
    case .token(let token): return examine(token, at: now)
    case .cookie:
      return asksApplication
        ? .check(.application(credentials)) : .refused(SignInRefusal("This node does not accept session cookies."))
    case .application(let proven):
      guard accepts(proven.identity) else { return .refused(SignInRefusal("The key is no longer in use.")) }
      return accept(proven.identity, unlessRevoked: "Your access was revoked.")
    case .certificate(let user, let issuedAt, let expiresAt):
      guard expiresAt > now else { return .refused(SignInRefusal("Your certificate has expired.", user: user)) }
      var identity = Identity(user: user)
      identity.issuedAt = issuedAt
      identity.expiresAt = expiresAt
      return accept(identity, unlessRevoked: "Your certificate was revoked.")
    case .password(let user, let secret) where credentials.isDeviceSecret:
      return examine(DeviceSecret(of: secret), of: user, at: now)
    case .password(let user, let password):
      if let hash = passwords.hash(of: user) {
        return .check(.password(PasswordCheck(user: user, isInFile: true, password: password, hash: hash)))
      }
      if asksApplication { return .check(.application(credentials)) }
      let device = policy.stored.devices?[Bytes(user)] == nil ? nil : user
      guard let hash = passwords.firstHash else {
        let answer = "This node does not accept passwords. Sign in with a token, or with the secret of a device."
        return .refused(SignInRefusal(answer, because: device == nil ? nil : DeviceSecret.wrongForm, user: device))
      }
      return .check(.password(PasswordCheck(user: device, isInFile: false, password: password, hash: hash)))
    }
  }

  private func accept(_ identity: Identity, unlessRevoked answer: String) -> Finding {
    policy.revocation(of: identity).map { .refused(SignInRefusal(answer, $0, of: identity)) } ?? .identity(identity)
  }

  private func examine(_ secret: DeviceSecret, of name: String, at now: WallTime) -> Finding {
    guard let device = policy.stored.devices?[Bytes(name)] else {
      // The client put its secret into the password field, so the name is unlikely to be a password and can be logged.
      let isShown = Device.isName(name) && !Credentials.resembles(name.utf8)
      return .refused(
        SignInRefusal(
          PasswordCheck.wrong, because: isShown ? "No device has the name '\(name)'." : "No device has this name."))
    }
    guard let identity = device.identity(proving: secret.key) else {
      return .refused(
        SignInRefusal(PasswordCheck.wrong, because: "The secret of the device is wrong, or was replaced.", user: name))
    }
    if let end = identity.expiresAt, end <= now {
      return .refused(SignInRefusal("This secret has expired. Use the new one.", user: name))
    }
    return accept(identity, unlessRevoked: "This device was revoked.")
  }

  private func examine(_ token: Bytes, at now: WallTime) -> Finding {
    guard let tokens else {
      if asksApplication, !isWaitingForKeys { return .check(.application(.token(token))) }
      return isWaitingForKeys
        ? .notReady : .refused(SignInRefusal("This node does not accept tokens. Sign in with a name and a password."))
    }
    do throws(TokenError) {
      let identity = try tokens.identity(from: token, at: now)
      // Without `iat`, a newly issued token would be refused as well, so the error must name the missing claim.
      guard identity.issuedAt == nil, policy.revocation(of: identity)?.dependsOnAge == true else {
        return accept(identity, unlessRevoked: "The token was revoked.")
      }
      return accept(
        identity,
        unlessRevoked: "The token was revoked. It has no 'iat' claim, so it is treated as issued before the revocation."
      )
    } catch {
      if isWaitingForKeys { return .notReady }
      return asksApplication
        ? .check(.application(.token(token)))
        : .refused(SignInRefusal("The token is refused: \(error).", user: error.user))
    }
  }

  /// Whether the key of the client's token is still in use.
  public func accepts(_ identity: Identity) -> Bool {
    guard identity.isFromToken, let key = identity.key else { return true }
    if applications.keys.contains(key) { return true }
    return identity.application == nil && (tokens?.hasKey(key) ?? false || isWaitingForKeys)
  }

  /// Whether the user still has the password with which it has signed in.
  public func accepts(_ check: PasswordCheck) -> Bool { check.user.flatMap { passwords.hash(of: $0) } == check.hash }
}

/// A password and the hash to compare it with. Hashing is slow on purpose, so the check runs on another thread.
public struct PasswordCheck: Sendable {
  /// What a client is told. It does not reveal whether the user exists.
  public static let wrong = "The name or the password is wrong."

  /// nil if neither a user nor a device has the name.
  public let user: String?
  /// Whether the password file has this name. An unknown name is still hashed, so that the response time does not
  /// reveal which users exist.
  private let isInFile: Bool
  private let password: Bytes
  let hash: PasswordHash

  init(user: String?, isInFile: Bool, password: Bytes, hash: PasswordHash) {
    self.user = user
    self.isInFile = isInFile
    self.password = password
    self.hash = hash
  }

  /// Never call this on an event loop.
  public func run() -> Bool { hash.matches(password) && isInFile }

  /// The refusal to report if `run` has returned false.
  public var refusal: SignInRefusal {
    let detail = isInFile ? "The password is wrong." : user == nil ? "No user has this name." : DeviceSecret.wrongForm
    return SignInRefusal(Self.wrong, because: detail, user: user)
  }
}

/// A keyed hash (HMAC-SHA256) of credentials. Caches use it to recognize credentials without storing them.
public struct CredentialDigest: Hashable, Sendable {
  private let words: InlineWords

  private struct InlineWords: Hashable { var a, b, c, d: UInt64 }

  /// The first 64 bits of the digest.
  public var number: UInt64 { words.a }

  /// `key` is secret and random.
  public init(_ credentials: Credentials, key: Bytes) {
    var message = ByteBuffer()
    switch credentials {
    case .password(let user, let password):
      message.append(littleEndian: UInt64(user.utf8.count))
      message.append(text: user)
      message.append(password)
    case .token(let token):
      message.append(littleEndian: UInt64.max)
      message.append(token)
    case .cookie(let cookie):
      message.append(littleEndian: UInt64.max - 3)
      message.append(text: cookie)
    case .application(let proven):
      message.append(littleEndian: UInt64.max - 2)
      for part in proven.parts {
        message.append(littleEndian: UInt64(part.utf8.count))
        message.append(text: part)
      }
    case .certificate(let user, let issuedAt, let expiresAt):
      message.append(littleEndian: UInt64.max - 1)
      message.append(littleEndian: UInt64(bitPattern: issuedAt.milliseconds))
      message.append(littleEndian: UInt64(bitPattern: expiresAt.milliseconds))
      message.append(text: user)
    }
    var words = InlineWords(a: 0, b: 0, c: 0, d: 0)
    withUnsafeMutableBytes(of: &words) { result in
      var count: UInt32 = 0
      message.withUnsafeBytes { bytes in
        _ = HMAC(
          EVP_sha256(), key.readPointer, Int32(key.count), bytes.baseAddress?.assumingMemoryBound(to: UInt8.self),
          bytes.count, result.baseAddress?.assumingMemoryBound(to: UInt8.self), &count)
      }
    }
    self.words = words
  }
}
