public import Access
public import Core
internal import Security
public import ShardAPI

/// The account that is charged for a client's work, also after the client has gone. Every cost is charged through this
/// type.
///
/// | client | rates, and what it stores | time, and what ends with its connection |
/// |---|---|---|
/// | user | the user, and each `per CLAIM` of its rules | the user |
/// | anonymous, also with a guest token | all anonymous clients together | its IP address |
///
/// An account does not decide who owns a consumer or a session; see `Client.owner`.
public struct Account {
  /// The account without limits, for work that no client has caused, that writes nothing, or whose clients were charged
  /// before.
  public static var node: Account { Account(access: nil, network: .unknown, isEnforced: false) }

  let access: ClientAccess?
  let network: RemoteAddress
  /// Whether the node has access control.
  let isEnforced: Bool

  // MARK: Whose turn, and whose quota

  /// Decides whose turn it is in a `FairQueue`.
  public var id: AccountID {
    guard let access else { return .node }
    guard access.countsAsUser else { return access.isAnonymous ? network.accountID.asAnonymous : network.accountID }
    return access.owner.bytes.withUnsafeBytes { AccountID(name: $0, isServer: access.permissions.allows(.server)) }
  }

  public var tier: Quota.Tier {
    guard let access, !access.permissions.allows(.server) else { return .server }
    return access.isAnonymous ? .anonymous : .user
  }

  /// The owner in the key of each stored message. It is charged for `/user`, topics, current values and keys.
  public var messageOwner: Owner {
    guard let access, isEnforced else { return .implicit }
    if access.isAnonymous { return .anonymous }
    // The node's own clients, such as the relay from PostgreSQL, must not share an account with anonymous ones.
    return access.identity.isSignedIn ? access.owner : .implicit
  }

  /// The key of a stored message. Guest tokens share an account, but one token's key never matches another's.
  public func storedKey(_ key: Bytes) -> Bytes { messageOwner.qualify(guest?.qualify(key) ?? key) }

  /// Like `storedKey`, for a name that is stored beside `messageOwner` and must not become longer.
  public func storedName(_ name: Bytes) -> Bytes {
    guest.map { Bytes(Identity.digest(of: $0.qualify(name).array)) } ?? name
  }

  /// The owner of a guest token that is charged as `Owner.anonymous`.
  private var guest: Owner? { messageOwner == .anonymous && access?.owner != .anonymous ? access?.owner : nil }

  /// The owner whose quota is used by state that ends with the connection, such as a presence member. A server has no
  /// quota.
  public var connectionOwner: Owner {
    switch tier {
    case .server: .implicit
    case .anonymous: Owner(anonymousAt: network.networkText)
    case .user, .application: messageOwner
    }
  }

  // MARK: Rates

  /// Throws if the limit `messages` admits no new request now.
  public func checkRateLimit(at now: Instant) throws(Problem) {
    guard let access, access.hasRateLimit else { return }
    for account in access.accounts {
      guard let rate = account.limits.messages,
        let seconds = account.meter.update({ $0.messages.wait(for: rate, at: now) })
      else { continue }
      throw account.problem(.messages(rate.amount), wait: seconds)
    }
  }

  /// Throws if the limit `writes` admits no new request now.
  ///
  /// A device whose messages have used up its limit must still connect and get its commands, and a user must be able to
  /// close its topics and clear its values. Such requests pass their size as `reserve`, and may use another 12.5 % of
  /// the limit.
  public func checkWriteLimit(reserve bytes: Int? = nil, at now: Instant) throws(Problem) {
    guard let access, access.hasWriteLimit else { return }
    for account in access.accounts {
      guard let rate = account.limits.writes,
        let seconds = account.meter.update({ $0.writes.wait(for: rate, at: now) })
      else { continue }
      if let bytes, account.takeFromReserve(bytes, of: rate, at: now) { continue }
      throw account.problem(.writes(rate), wait: seconds)
    }
  }

  /// Charges the limits, also into debt. The commands of a `Client` do this themselves.
  public func charge(messages: Int, bytes: Int, at now: Instant) {
    guard let access, access.hasRateLimit || access.hasWriteLimit else { return }
    for account in access.accounts {
      let limits = account.limits
      account.meter.update { usage in
        if let rate = limits.messages { usage.messages.charge(messages, of: rate, at: now) }
        if let rate = limits.writes { usage.writes.charge(bytes, of: rate, at: now) }
      }
    }
  }

  /// Charges what a request makes a feature write. The feature's command has about the size of the request.
  package func charge(for operation: ShardRequest.Operation, at now: Instant) {
    guard let access, access.hasWriteLimit, let request = operation.featureValue, request.effect != .reads else {
      return
    }
    // A request that cannot be encoded is refused by its shard.
    let bytes = RecordLayout.headerSize + ((try? request.encoded())?.count ?? 0)
    guard request.effect == .releases else { return charge(messages: 0, bytes: bytes, at: now) }
    for account in access.accounts {
      if let rate = account.limits.writes {
        account.meter.update { $0.writes.chargeUpToHalf(bytes, of: rate, at: now) }
      }
    }
  }
}

/// The limits of one account, and the meter that counts for it on this node.
public struct MeteredLimits {
  /// The name that errors, the status and metrics use: `user:ann`, `anonymous` or `org=acme`.
  public let account: String
  /// The claim of a limit with `per CLAIM`.
  private let claim: String?
  public let limits: UserLimits
  package let meter: UserMeter

  init(account: String, claim: String? = nil, _ limits: UserLimits, meter: UserMeter) {
    self.account = String(account, cutAt: Owner.maximumLength)
    self.claim = claim
    self.limits = limits
    self.meter = meter
  }

  fileprivate func takeFromReserve(_ bytes: Int, of rate: Rate, at now: Instant) -> Bool {
    let reserve = Rate(max(1, rate.amount / 8), per: rate.period)
    return meter.update { usage in
      guard usage.reserve.wait(for: reserve, at: now) == nil else { return false }
      usage.reserve.charge(bytes, of: reserve, at: now)
      return true
    }
  }

  /// The error for a limit that is used up. The limit on connections has no `seconds` to wait.
  package func problem(_ limit: UserLimit, wait seconds: Int? = nil) -> Problem {
    let rule = claim.map { Permission.sharedLimit(limit, claim: $0) } ?? .limit(limit)
    let advice = seconds.map { "Try again in \($0) s" } ?? "Close a connection first"
    var problem = Problem(
      .tooManyRequests,
      "The account \(account) has reached its limit '\(rule)' on this node. \(advice), or ask the operator for a higher limit."
    )
    problem.retryAfterSeconds = seconds ?? 1
    problem.account = account
    switch limit {
    case .connections: problem.limit = .connections
    case .messages: problem.limit = .messages
    case .writes: (problem.limit, problem.cause) = (.writes, .writeLimit)
    }
    return problem
  }
}

extension ShardRequest.Operation {
  package var featureValue: (any FeatureValue)? {
    guard case .feature(let request) = self, case .value(let value) = request.message else { return nil }
    return value as? any FeatureValue
  }
}
