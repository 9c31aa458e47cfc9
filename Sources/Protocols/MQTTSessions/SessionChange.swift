public import Core
public import ShardAPI

/// Identifies one opening of a client's session. Each opening raises the epoch, and only the newest one can change the
/// session.
public struct SessionClaim: Hashable, Sendable {
  public var client: Bytes
  public var epoch: UInt64

  public init(client: Bytes, epoch: UInt64) {
    self.client = client
    self.epoch = epoch
  }
}

/// A client's will: a message that is published after the client was lost.
public struct SessionWill: Hashable, Sendable {
  /// The unstamped record. It has its own idempotency key, so that it is stored once even if it is published several
  /// times.
  public var record: Bytes
  /// In seconds.
  public var delay: UInt32
  /// When the client connected. Set only for a will with a `WillIdentity`. It affects the outcome of no command.
  var connectedAt: WallTime?

  public init(record: Bytes, delay: UInt32) {
    self.record = record
    self.delay = delay
  }

  /// Stored after the record in place of its sender, if the sender's permission must not be checked again.
  public static let approval = Bytes([0xff] as [UInt8])

  /// The will as a session stores it.
  func registered(at time: WallTime) -> SessionWill {
    var will = self
    will.connectedAt = WillIdentity(of: record) == nil ? nil : time
    return will
  }

  /// The will as `SessionClosing.WillAction.publishNow` publishes it.
  var approved: SessionWill {
    guard let length = record.withUnsafeBytes({ RecordView.draftLength($0) }), length < SessionChange.maximumWillLength
    else {
      return SessionWill(record: record, delay: 0)
    }
    return SessionWill(record: Bytes(joining: [record.slice(0..<length), Self.approval]), delay: 0)
  }
}

/// A client has connected. Its session now belongs to this owner, and no longer to the previous one.
public struct SessionOpening: Hashable, Sendable {
  public var client: Bytes
  public var owner: EdgeIdentity
  /// A random number for this opening, so that a repeated request has no further effect.
  public var nonce: UInt64
  /// The stored session is discarded first.
  public var isClean: Bool
  /// How many seconds the session remains after the client has disconnected; `.max` for no limit.
  public var expiry: UInt32
  public var will: SessionWill?
  public var terms: SessionTerms

  public init(
    client: Bytes, owner: EdgeIdentity, nonce: UInt64, isClean: Bool, expiry: UInt32, will: SessionWill?,
    terms: SessionTerms = .blank
  ) {
    self.client = client
    self.owner = owner
    self.nonce = nonce
    self.isClean = isClean
    self.expiry = expiry
    self.will = will
    self.terms = terms
  }
}

/// The state of a session that must be stored. Nil leaves a part unchanged.
public struct SessionSave: Hashable, Sendable {
  public var claim: SessionClaim
  /// Increases with each save of an epoch, so that an older save that arrives late has no effect.
  public var number: UInt64
  public var subscriptions: Bytes?
  public var progress: Bytes?

  public init(_ claim: SessionClaim, number: UInt64, subscriptions: Bytes?, progress: Bytes?) {
    self.claim = claim
    self.number = number
    self.subscriptions = subscriptions
    self.progress = progress
  }

  /// Whether the log and the links accept the parts.
  public var isStorable: Bool {
    max(subscriptions?.count ?? 0, progress?.count ?? 0) <= SessionChange.maximumPartLength
  }
}

/// The client has disconnected.
public struct SessionClosing: Hashable, Sendable {
  public enum WillAction: Hashable, Sendable {
    /// The client disconnected normally. The will is not published.
    case discard
    /// The will is published after its delay, or when the session ends.
    case publish
    /// The node is shutting down. The will is published after at least this many seconds, so that the client can
    /// reconnect to another node.
    case delay(seconds: UInt32)
    /// The client has just lost the permission for its retained will. The will is published anyway, without its delay.
    case publishNow
  }

  public var save: SessionSave
  public var expiry: UInt32
  public var will: WillAction

  public init(_ save: SessionSave, expiry: UInt32, will: WillAction) {
    self.save = save
    self.expiry = expiry
    self.will = will
  }
}

/// A change to the MQTT sessions of a shard. The hash of the client identifier selects the shard.
public enum SessionChange: Hashable, Sendable {
  case open(SessionOpening)
  case save(SessionSave)
  case close(SessionClosing)
  /// The owner was lost and has not closed its sessions.
  case ownerLost(EdgeIdentity)
  /// The session has expired, or its will is due.
  case expire(SessionClaim)
  /// A due will was published.
  case removeWill(UInt64)
  /// The same as `save` and `close`, with a `Patch` in place of each part. Only leaders make them.
  case saveByPatch(SessionSave)
  case closeByPatch(SessionClosing)

  /// The maximum size of a client identifier with its `Owner`.
  public static let maximumClientLength = Owner.maximumStoredNameLength
  /// The maximum size of each of the two stored parts of a session.
  public static let maximumPartLength = 256 << 10
  /// The maximum size of a will, including its topic and properties.
  public static let maximumWillLength = RecordView.maximumLength / 2
}

/// The result of an opening.
public struct SessionOpened: Hashable, Sendable {
  public var epoch: UInt64
  /// Remains the same for the whole life of the session, in all its epochs.
  public var identity: UInt64
  /// Nil for a new session.
  public var kept: SavedSession?

  /// The same for all connections of a stored session, so that it identifies the client's own messages.
  public var publisher: UInt32 { UInt32(truncatingIfNeeded: identity) | 1 }

  public init(epoch: UInt64, identity: UInt64, kept: SavedSession?) {
    self.epoch = epoch
    self.identity = identity
    self.kept = kept
  }
}

/// The stored state of a session. The shard does not interpret its parts.
public struct SavedSession: Hashable, Sendable {
  public var subscriptions: Bytes
  public var progress: Bytes
  /// Whether the last owner saved the session when the client disconnected. If not, the client may have received more
  /// than is stored.
  public var isExact: Bool

  public init(subscriptions: Bytes, progress: Bytes, isExact: Bool) {
    self.subscriptions = subscriptions
    self.progress = progress
    self.isExact = isExact
  }
}
