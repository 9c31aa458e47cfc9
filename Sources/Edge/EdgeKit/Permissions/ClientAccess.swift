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
  public private(set) var limits: UserLimits
  /// The version of the rules when they were determined.
  package var rulesVersion = 0
  package private(set) var isOver = false
  /// Whether the credentials are not valid at the moment. Grants for topics then allow nothing either.
  package private(set) var isWithdrawn = false
  /// The user of an identity never changes.
  public private(set) lazy var owner = Owner(identity: identity)
  public let publicName: Bytes?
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
    _ identity: Identity, _ permissions: Permissions, _ limits: UserLimits = UserLimits(),
    meter: UserMeter = UserMeter(), password: PasswordCheck? = nil
  ) {
    self.identity = identity
    publicName = identity.publicName
    self.permissions = permissions
    self.limits = limits
    self.meter = meter
    self.password = password
  }

  /// Whether connections, memory and time count for a user. If not, the client is a visitor, and they count for its
  /// address. That includes guests, whose tokens name no user: anybody can get another one by loading a page again.
  package var countsAsUser: Bool {
    identity.user != nil || (identity.isSignedIn && (permissions.allows(.server) || isMonitor))
  }

  /// Whether the client may look at the node, and at no topic.
  package var isMonitor: Bool {
    permissions.allows(.status) && [.publish, .subscribe].allSatisfy { permissions.filters(for: $0).isEmpty }
  }

  package var payer: Payer { owner.bytes.withUnsafeBytes { Payer(name: $0, isServer: permissions.allows(.server)) } }

  package func isOutdated(at now: Instant) -> Bool { outdatedAt.map { $0 <= now } ?? false }
  package func isExpired(at now: WallTime) -> Bool { identity.expiresAt.map { $0 <= now } ?? false }

  /// The name with which a message on this topic is stamped; empty if it gets none.
  @inline(__always) public func sender(on topic: RawSpan) -> Bytes {
    guard let publicName, topic.withUnsafeBytes({ permissions.stamps($0) }) else { return Bytes() }
    return publicName
  }

  public func sender(on topic: Bytes) -> Bytes { sender(on: topic.bytes) }

  /// Applies the current rules.
  package func update(_ identity: Identity, by policy: AccessPolicy) {
    self.identity = identity
    isWithdrawn = false
    permissions = policy.permissions(of: identity)
    limits = policy.limits(of: identity)
  }

  package func withdraw() {
    permissions = .nothing
    isWithdrawn = true
  }

  /// The application or an administrator has taken the access back. Changed rules do not return it.
  package func end() {
    isOver = true
    withdraw()
  }

  /// For a node without access control.
  package func allowEverything() {
    permissions = .everything
    limits = UserLimits()
  }

  /// The limit `writes` that the edge enforces.
  @inline(__always) public func writeLimit(on edge: EdgeState) -> Rate? {
    limits.sharesLog && !edge.dividesLog ? Self.writesOfFirstLevel : limits.writes
  }

  /// Leaders of 0.3.0 do not divide the log, so its default applies until the upgrade is finished. Release 0.5.0 can
  /// delete this, and `EdgeState.dividesLog`.
  private static let writesOfFirstLevel = Rate(100 << 20, per: .day)

  package func checkRateLimit(at time: @autoclosure () -> Instant) throws(Problem) {
    guard let rate = limits.messages,
      let seconds = meter.update({ $0.messages.wait(for: rate, at: time()) })
    else { return }
    throw problem("may publish \(rate.amount) messages per second.", wait: seconds, limit: .messages)
  }

  /// A guest can get any number of tokens, and use one from any number of addresses. So its `writes` count for both.
  private func meterOfAddress(_ visitor: Payer?, on edge: EdgeContext) -> UserMeter? {
    guard let visitor, identity.isSignedIn, limits.writes != nil else { return nil }
    return edge.settings.access.meters.meter(of: "\u{0}@\(visitor.value)", at: edge.now)
  }

  /// In how many seconds this bucket has something left in both meters; nil if it has now.
  private func wait(
    for rate: Rate, in bucket: WritableKeyPath<UserMeter.Usage, Bucket>, _ visitor: Payer?, on edge: EdgeContext
  ) -> Int? {
    let now = edge.now
    func wait(_ meter: UserMeter?) -> Int { meter?.update { $0[keyPath: bucket].wait(for: rate, at: now) ?? 0 } ?? 0 }
    let seconds = max(wait(meter), wait(meterOfAddress(visitor, on: edge)))
    return seconds > 0 ? seconds : nil
  }

  public func checkWriteLimit(visitor: Payer?, on edge: EdgeContext) throws(Problem) {
    guard let rate = writeLimit(on: edge), let seconds = wait(for: rate, in: \.writes, visitor, on: edge) else {
      return
    }
    throw problem(
      "have used up the limit '\(UserLimit.writes(rate))'. The operator can raise it in the access rules, or give you the permission 'server'.",
      wait: seconds, limit: .writes)
  }

  /// Like `checkWriteLimit`, for a will or for subscriptions of this size. A device whose messages have used up its
  /// limit must still connect and get its commands, so these have an eighth of the limit in addition.
  public func admitToSession(bytes: Int, visitor: Payer?, on edge: EdgeContext) throws(Problem) {
    guard let rate = writeLimit(on: edge) else { return }
    do { try checkWriteLimit(visitor: visitor, on: edge) } catch {
      let (reserve, now) = (Rate(max(1, rate.amount / 8), per: rate.period), edge.now)
      guard wait(for: reserve, in: \.sessionWrites, visitor, on: edge) == nil else { throw error }
      for meter in [meter, meterOfAddress(visitor, on: edge)] {
        meter?.update { $0.sessionWrites.charge(bytes, of: reserve, at: now) }
      }
    }
  }

  private func problem(_ text: String, wait seconds: Int, limit: PublishLimit) -> Problem {
    let subject = identity.isSignedIn ? "You" : "All clients that have not signed in together"
    var problem = Problem(
      .tooManyRequests, "\(subject) \(text) Try again in \(seconds > 1 ? "\(seconds) seconds" : "a second").",
      cause: limit == .writes ? .writeLimit : nil)
    problem.retryAfterSeconds = seconds
    problem.limit = limit
    return problem
  }

  /// Charges the user's limits, also into debt. The commands of a `Client` do this themselves.
  public func charge(messages: Int, bytes: Int, visitor: Payer?, on edge: EdgeContext) {
    let (messageLimit, writeLimit) = (limits.messages, writeLimit(on: edge))
    guard messageLimit != nil || writeLimit != nil else { return }
    let now = edge.now
    meter.update { usage in
      if let messageLimit { usage.messages.charge(messages, of: messageLimit, at: now) }
      if let writeLimit { usage.writes.charge(bytes, of: writeLimit, at: now) }
    }
    guard let writeLimit else { return }
    meterOfAddress(visitor, on: edge)?.update { $0.writes.charge(bytes, of: writeLimit, at: now) }
  }

  /// Charges what a request makes a feature write. The feature's command has about the size of the request.
  package func charge(for operation: ShardRequest.Operation, visitor: Payer?, on edge: EdgeContext) {
    guard let rate = writeLimit(on: edge), let request = operation.featureValue, request.effect != .reads else {
      return
    }
    // A request that cannot be encoded is refused by its shard.
    let bytes = RecordLayout.headerSize + ((try? request.encoded())?.count ?? 0)
    guard request.effect == .releases else { return charge(messages: 0, bytes: bytes, visitor: visitor, on: edge) }
    meter.update { $0.writes.chargeGently(bytes, of: rate, at: edge.now) }
  }
}

extension ShardRequest.Operation {
  package var featureValue: (any FeatureValue)? {
    guard case .feature(let request) = self, case .value(let value) = request.message else { return nil }
    return value as? any FeatureValue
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
