public import Access
public import Core
public import Security
public import ShardAPI

/// Who a client is and what it may do. All connections with the same credentials use the same object.
public final class ClientAccess {
  /// Changes only if the operator's application says something new about the same credentials, or an administrator
  /// changes a device.
  public private(set) var identity: Identity
  /// They change with the rules.
  public private(set) var permissions: Permissions
  public private(set) var limits = UserLimits()
  /// The client's own account, and then one for each `per CLAIM` in its rules.
  public private(set) var accounts: [MeteredLimits] = []
  /// Whether any of them has the limit `messages`, or `writes`. Each publish looks at these.
  public private(set) var hasRateLimit = false
  public private(set) var hasWriteLimit = false
  /// Whether the client is not a server, no rule names it as a publisher, and no rule says how much it may write.
  package private(set) var lacksWritesRule = false
  /// Whether the client has the permission `server` and a token without a user.
  package private(set) var isNamelessServer = false
  /// The version of the rules when they were determined.
  package var rulesVersion = 0
  package private(set) var isOver = false
  /// Whether the credentials are not valid at the moment. Grants for topics then allow nothing either.
  package private(set) var isWithdrawn = false
  /// The user of an identity never changes.
  public private(set) lazy var owner = Owner(identity: identity)
  public let publicName: Bytes?
  /// Counts the connections and the memory of the user, or of the token if it names no user.
  package let meter: UserMeter
  /// The password that the client has signed in with, if the node has checked it.
  public let password: PasswordCheck?
  /// Identifies the credentials; nil for clients without any.
  package var digest: CredentialDigest?
  /// The connections that use these credentials.
  package var connections: Set<SlotKey> = []
  /// Only for answers of the operator's application: it is asked again with these credentials at this time.
  package var renewal: (credentials: Credentials, at: Instant)?
  /// When the time of the last such answer is over.
  package var outdatedAt: Instant?

  package init(
    _ identity: Identity, _ permissions: Permissions, meter: UserMeter = UserMeter(), password: PasswordCheck? = nil
  ) {
    self.identity = identity
    publicName = identity.publicName
    self.permissions = permissions
    self.meter = meter
    self.password = password
  }

  /// Whether connections, memory and time count for a user. If not, they count for the client's IP address.
  /// That includes a guest token, which names no user: anybody can get another one by loading a page again.
  package var countsAsUser: Bool {
    identity.user != nil || (identity.isSignedIn && (permissions.allows(.server) || isMonitor))
  }

  /// Whether the client may look at the node, and at no topic.
  package var isMonitor: Bool {
    permissions.allows(.status) && [.publish, .subscribe].allSatisfy { permissions.filters(for: $0).isEmpty }
  }

  /// Whether the client is charged together with all others that have no user.
  var isAnonymous: Bool { !countsAsUser && !permissions.allows(.server) }

  package func isOutdated(at now: Instant) -> Bool { outdatedAt.map { $0 <= now } ?? false }
  package func isExpired(at now: WallTime) -> Bool { identity.expiresAt.map { $0 <= now } ?? false }

  /// The name with which a message on this topic is stamped; empty if it gets none.
  @inline(__always) public func sender(on topic: RawSpan) -> Bytes {
    guard let publicName, topic.withUnsafeBytes({ permissions.stamps($0) }) else { return Bytes() }
    return publicName
  }

  public func sender(on topic: Bytes) -> Bytes { sender(on: topic.bytes) }

  /// Applies the current rules.
  package func update(_ identity: Identity, by policy: AccessPolicy, meters: UserMeters, at now: Instant) {
    self.identity = identity
    isWithdrawn = false
    permissions = policy.permissions(of: identity)
    limits = policy.limits(of: identity)
    let own = MeteredLimits(
      account: (isAnonymous ? .anonymous : owner).description, limits, meter: isAnonymous ? meters.anonymous : meter)
    let shared = policy.sharedLimits(of: identity).map {
      MeteredLimits(
        account: $0.account, claim: $0.claim, $0.limits, meter: meters.meter(of: "\u{0}claim \($0.account)", at: now))
    }
    use([own] + shared)
    isNamelessServer = identity.user == nil && identity.tokenDigest != nil && permissions.allows(.server)
    lacksWritesRule =
      !permissions.allows(.server) && !accounts.contains(where: \.limits.hasWritesRule)
      && !policy.namesPublisher(identity)
  }

  private func use(_ new: [MeteredLimits]) {
    let count = connections.count
    for old in sharedAccounts { old.meter.update { $0.move(connections: -count) } }
    accounts = new
    for new in sharedAccounts { new.meter.update { $0.move(connections: count) } }
    hasRateLimit = new.contains { $0.limits.messages != nil }
    hasWriteLimit = new.contains { $0.limits.writes != nil }
  }

  /// Those with `per CLAIM`.
  package var sharedAccounts: ArraySlice<MeteredLimits> { accounts.dropFirst() }

  package func withdraw() {
    permissions = .nothing
    isWithdrawn = true
  }

  /// The application or an administrator has revoked the access. A later change of the rules does not restore it.
  package func end() {
    isOver = true
    withdraw()
  }

  /// For a node without access control.
  package func allowEverything() {
    permissions = .everything
    limits = UserLimits()
    lacksWritesRule = false
    isNamelessServer = false
    use([])
  }
}

/// The answer to a client's credentials.
public enum SignInResult {
  case accepted(ClientAccess)
  case refused(String)
  /// Nobody can tell at the moment whether the credentials are right.
  case unavailable(String)
}

extension Owner {
  /// The owner of what a client of a node with access control creates.
  public init(identity: Identity) {
    guard let text = identity.user.map({ "user:" + Owner.escaped($0) }) ?? identity.tokenDigest.map({ "token:" + $0 })
    else {
      self = .anonymous
      return
    }
    guard let owner = Owner(text) ?? Owner("long-name:" + Identity.digest(of: Array(text.utf8))) else {
      preconditionFailure("a digest is short and printable")
    }
    self = owner
  }

  /// Nil if the owner is not a user, or has only a digest of a long name.
  public var user: String? {
    bytes.withUnsafeBytes { text in
      guard text.starts(with: "user:".utf8) else { return nil }
      var rest = text.dropFirst("user:".utf8.count)
      var name: [UInt8] = []
      while let byte = rest.popFirst() {
        let escaped =
          byte == UInt8(ascii: "%") ? UInt8(String(decoding: rest.prefix(2), as: UTF8.self), radix: 16) : nil
        name.append(escaped ?? byte)
        if escaped != nil { rest = rest.dropFirst(2) }
      }
      return String(decoding: name, as: UTF8.self)
    }
  }

  /// Percent-encodes all bytes that are not printable ASCII.
  public static func escaped(_ name: String) -> String {
    name.utf8.map { byte in
      if byte > 0x20, byte < 0x7f, byte != UInt8(ascii: "%") { return String(Unicode.Scalar(byte)) }
      return (byte < 16 ? "%0" : "%") + String(byte, radix: 16, uppercase: true)
    }.joined()
  }
}

/// Why a connection has lost its access.
public enum AccessEnd {
  case revoked
  case expired
  /// The credentials themselves are no longer valid.
  case withdrawn
  /// An administrator has disconnected the client. Its credentials are still valid.
  case disconnected

  package var reason: DisconnectReason {
    switch self {
    case .revoked, .withdrawn: .accessRevoked
    case .expired: .accessExpired
    case .disconnected: .administrator
    }
  }

  public var explanation: String {
    switch self {
    case .revoked: "You may no longer read one of your topics. Connect again to continue with the others."
    case .expired: "Your token or certificate has expired. Connect again with a new one."
    case .withdrawn: "Your credentials were revoked or replaced."
    case .disconnected: "An administrator has ended this connection."
    }
  }
}
