public import Core
internal import Security

/// The sender of a message that is published after the sender has disconnected, such as an MQTT will. This value is
/// stored with the message, so that the publishing node can check the sender against the access rules that apply then.
public struct AbsentSender: Sendable {
  /// The sender's identity, with its permissions removed.
  private var identity: Identity
  private var isAllowedByToken: Bool
  private var isServerByToken: Bool
  /// Changes with the user's password, and reveals nothing about it.
  private var passwordSalt: Bytes?

  public static let anonymous = AbsentSender(.anonymous, password: nil, topic: "")

  public init(_ identity: Identity, password: PasswordCheck?, topic: String) {
    let ofToken = AccessPolicy(AccessFile()).permissions(of: identity)
    isAllowedByToken = ofToken.allows(.publish, topic)
    isServerByToken = ofToken.allows(.server)
    passwordSalt = password?.hash.salt
    self.identity = identity
    self.identity.permissions = []
  }

  public func isServer(by control: AccessControl) -> Bool {
    isServerByToken || control.policy.permissions(of: identity).allows(.server)
  }

  /// Whether the sender may still publish to the topic. An expired token is accepted unless it was also revoked,
  /// because expiry is a common reason for a client to be disconnected.
  public func mayPublish(to topic: UnsafeRawBufferPointer, by control: AccessControl, at now: WallTime) -> Bool {
    if identity.isDevice {
      return control.policy.stored.current(identity).map { control.policy.permissions(of: $0).allows(.publish, topic) }
        ?? false
    }
    // The client may have continued with newer tokens, long after the key of its first one was retired.
    let hasExpired = identity.expiresAt.map { $0 <= now } ?? false
    guard hasExpired || control.accepts(identity), control.policy.revocation(of: identity) == nil else { return false }
    if let passwordSalt, identity.user.flatMap({ control.passwords.hash(of: $0) })?.salt != passwordSalt {
      return false
    }
    return isAllowedByToken || control.policy.permissions(of: identity).allows(.publish, topic)
  }
}

extension AbsentSender: Coded {
  public static let blanks = [anonymous]

  /// The fields have no limits of their own, because the message that they are stored with has one.
  public func coded(by c: Coder) -> Self {
    func text(_ text: String) -> String { c.text(text, atMost: .max) }
    func bytes(_ bytes: Bytes) -> Bytes { c.bytes(bytes, atMost: .max) }
    var sender = self
    sender.isAllowedByToken = c.flag(isAllowedByToken)
    sender.isServerByToken = c.flag(isServerByToken)
    sender.passwordSalt = c.optional(passwordSalt, blank: Bytes(), bytes)
    sender.identity.isFromToken = c.flag(identity.isFromToken)
    sender.identity.user = c.optional(identity.user, blank: "", text)
    sender.identity.tokenID = c.optional(identity.tokenID, blank: "", text)
    sender.identity.key = c.optional(identity.key, blank: Bytes(), bytes)
    sender.identity.issuedAt = c.optional(identity.issuedAt)
    sender.identity.expiresAt = c.optional(identity.expiresAt)
    let sorted = identity.claims.sorted { $0.key.precedes($1.key) }
    let claims = c.list(sorted, atMost: .max, blank: (key: Bytes(), value: [])) {
      (key: bytes($0.key), value: c.list($0.value, atMost: .max, blank: "", text))
    }
    for (name, values) in claims { sender.identity.claims[name] = values }
    return sender
  }
}
