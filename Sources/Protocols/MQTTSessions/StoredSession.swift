public import Core
public import ShardAPI

/// One MQTT session as its shard stores it, whether or not its client is connected.
public struct StoredSession: Hashable, Sendable {
  /// Increases with each opening of the session.
  public var epoch: UInt64
  public var identity: UInt64
  var nonce: UInt64
  /// The number of the last save.
  var lastSave: UInt64 {
    get { saved.number }
    set { saved.number = newValue }
  }
  /// Nil while the client is disconnected.
  public internal(set) var owner: EdgeIdentity?
  /// Whether the last opening resumed an existing session, and whether the stored state of that session was exact.
  var wasPresent = false
  var wasExact = false
  /// Whether the last owner saved the session when the client disconnected.
  var isExact = false
  /// Seconds between the disconnect and the end of the session; `.max` for no end.
  public internal(set) var expiry: UInt32
  /// When the client disconnected. Has no meaning while there is an owner.
  var disconnectedAt: WallTime {
    get { saved.disconnectedAt }
    set { saved.disconnectedAt = newValue }
  }
  private var willState = WillState.none
  @OnDemand private var saved: Saved

  /// A session that ends with its connection saves nothing.
  private struct Saved: UsuallyUnused, Hashable {
    var number: UInt64 = 0
    var subscriptions = Bytes()
    var progress = Bytes()
    var disconnectedAt = WallTime(milliseconds: 0)
    var terms = SessionTerms(version: 0, keepAlive: 0)
    var anonymousAccount: AccountID?

    var isUnused: Bool {
      number == 0 && subscriptions.isEmpty && progress.isEmpty && disconnectedAt.milliseconds == 0 && terms == .blank
        && anonymousAccount == nil
    }
  }

  /// If an anonymous client has created it, the account whose quota it uses.
  var anonymousAccount: AccountID? {
    get { saved.anonymousAccount }
    set { saved.anonymousAccount = newValue }
  }

  var terms: SessionTerms {
    get { saved.terms }
    set { saved.terms = newValue }
  }

  public internal(set) var subscriptions: Bytes {
    get { saved.subscriptions }
    set { saved.subscriptions = newValue }
  }

  public var progress: Bytes {
    get { saved.progress }
    set { saved.progress = newValue }
  }

  /// Stored indirectly: only few sessions have a will, but all would reserve the space.
  private enum WillState: Hashable {
    case none
    indirect case some(SessionWill, due: WallTime?)
  }

  var will: SessionWill? {
    get { if case .some(let will, due: _) = willState { will } else { nil } }
    set { willState = newValue.map { .some($0, due: willDue) } ?? .none }
  }

  /// When the will must be published. Set after the client has disconnected.
  var willDue: WallTime? {
    get { if case .some(_, due: let due) = willState { due } else { nil } }
    set { if let will { willState = .some(will, due: newValue) } }
  }

  init(epoch: UInt64, identity: UInt64, nonce: UInt64, expiry: UInt32) {
    self.epoch = epoch
    self.identity = identity
    self.nonce = nonce
    self.expiry = expiry
  }

  var kept: SavedSession? {
    wasPresent ? SavedSession(subscriptions: subscriptions, progress: progress, isExact: wasExact) : nil
  }

  var opened: SessionOpened { SessionOpened(epoch: epoch, identity: identity, kept: kept) }

  /// The size that counts towards the limit, without the client identifier.
  var size: Int { StoredSession.baseSize + subscriptions.count + progress.count + (will?.record.count ?? 0) }

  func quotaOwner(of client: Bytes) -> Owner { Owner(of: client, chargedTo: anonymousAccount) }

  func amount(of client: Bytes) -> Quota.Amount { Quota.Amount(count: 1, bytes: size + client.count) }

  /// The size of a session without its variable parts.
  static let baseSize = 256

  /// Whether the session has expired.
  func hasExpired(at time: WallTime) -> Bool {
    owner == nil && expiry != .max && time.milliseconds - disconnectedAt.milliseconds >= Int64(expiry) * 1000
  }

  /// Whether the will must be published when the client connects again.
  func isWillDue(onReconnectAt time: WallTime, isResumed: Bool) -> Bool {
    // The new connection replaces the old one, which still existed. Only a delayed will of a session that resumes is
    // cancelled.
    if owner != nil { return !isResumed || will?.delay == 0 }
    if let willDue, time >= willDue { return true }
    // The will is not due yet. If the client now ends a session that could have resumed, its will is published. A
    // session that had already expired was stored only to give its client time to reconnect, so the will is cancelled.
    return !isResumed && !hasExpired(at: time)
  }

  /// When the session must be processed next, or nil if never. The will comes first, because the end of the session
  /// publishes it.
  var dueAt: WallTime? {
    if owner != nil { return nil }
    return willDue ?? (expiry == .max ? nil : disconnectedAt.adding(seconds: expiry))
  }

  func isDue(at time: WallTime) -> Bool { dueAt.map { time >= $0 } ?? false }
}

extension WallTime {
  func adding(seconds: UInt32) -> WallTime { WallTime(milliseconds: milliseconds + Int64(seconds) * 1000) }
}
