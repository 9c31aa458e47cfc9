internal import Core
internal import FeatureKit
internal import ShardAPI

/// The leader's in-memory state for sessions: connecting clients that wait for the previous owner (an edge) to release
/// a session, or for the previous connection's will to be published.
struct SessionOwnership {
  /// The time after which a due will is sent again, until it is known to be published.
  static let willRetryInterval = TimeSpan.seconds(5)
  /// How many sessions each tick examines for expiry. Ticks pace the search because some session is always due in a
  /// large table, so a background job would run continuously.
  static let sessionsPerTick = 4096
  /// How many expiries are proposed together. Every replica must apply them, and publishes wait behind them in the log.
  static let changesPerTick = 256
  /// How many wills are sent at once.
  static let maximumWills = 64

  /// How long the current owner has to return a session before another one takes it over.
  static let takeoverTimeout = TimeSpan.milliseconds(500)
  /// The takeover timeout if the session has a will and its owner is attached. It is longer, because only the owner
  /// knows whether the client has disconnected cleanly.
  static let takeoverTimeoutWithWill = TimeSpan.seconds(4)
  /// The takeover timeout if the session has a will and its owner has not reached a new leader yet. The owner may have
  /// failed together with the old leader.
  static let takeoverTimeoutAtNewLeader = TimeSpan.seconds(2)
  /// How many clients can wait for a takeover. Beyond that, sessions are taken over immediately.
  static let maximumTakeovers = 10_000

  /// How long a connecting client waits until the will of its earlier connection is published. The shard of the will's
  /// topic may have no leader.
  static let willTimeout = TimeSpan.seconds(1)

  /// A client whose session is open, and whose reply is delayed.
  struct DelayedReply {
    var client: Bytes
    var opened: SessionOpened
    var requester: Requester
    var until: Instant
  }

  /// A client that connects while another edge owns its session.
  struct Takeover {
    var opening: SessionOpening
    var requester: Requester
    /// By `ShardContext.listeningTime`.
    var since: RunningInstant
  }

  private(set) var takeovers: [Takeover] = []
  private(set) var delayedReplies: [DelayedReply] = []

  private var sentWills: [UInt64: Instant] = [:]
  /// Nothing is proposed again until the changes of the last search are applied.
  var isProposing = false

  mutating func addTakeover(_ opening: SessionOpening, _ requester: Requester, at now: RunningInstant) {
    // The request is repeated in each new attachment. A second copy could open the session again after its end.
    if let index = takeovers.firstIndex(where: { $0.opening.nonce == opening.nonce }) {
      takeovers[index].requester = requester
      return
    }
    takeovers.append(Takeover(opening: opening, requester: requester, since: now))
  }

  /// Removes and returns the takeovers that need not wait any longer, in the order of their arrival.
  mutating func removeReadyTakeovers(_ sessions: SessionTable, _ shard: SessionFeature.Shard) -> [Takeover] {
    func isReady(_ one: Takeover) -> Bool {
      guard let session = sessions[one.opening.client], let owner = session.owner
      else { return true }
      let timeout: TimeSpan =
        switch shard.contact(with: owner) {
        case .ready, .busy: session.will == nil ? Self.takeoverTimeout : Self.takeoverTimeoutWithWill
        case .absent: session.will == nil || shard.isSettled ? Self.takeoverTimeout : Self.takeoverTimeoutAtNewLeader
        case .lost: .zero
        }
      return shard.listeningTime - one.since >= timeout
    }
    let ready = takeovers.filter(isReady)
    if !ready.isEmpty { takeovers.removeAll(where: isReady) }
    return ready
  }

  mutating func delayReply(_ opened: SessionOpened, of client: Bytes, _ requester: Requester, at now: Instant) {
    delayedReplies.append(
      DelayedReply(client: client, opened: opened, requester: requester, until: now + SessionOwnership.willTimeout))
  }

  /// Removes and returns the replies that need not wait any longer, in the order of their arrival.
  mutating func removeReadyReplies(_ sessions: SessionTable, at now: Instant) -> [DelayedReply] {
    removeReplies { now >= $0.until || !sessions.hasPendingWill(of: $0.client) }
  }

  mutating func removeReplies(where isDue: (DelayedReply) -> Bool = { _ in true }) -> [DelayedReply] {
    let due = delayedReplies.filter(isDue)
    if !due.isEmpty { delayedReplies.removeAll(where: isDue) }
    return due
  }

  mutating func removeTakeovers() -> [Takeover] {
    defer { takeovers.removeAll() }
    return takeovers
  }

  /// Whether a due will must be sent now.
  mutating func shouldSendWill(_ number: UInt64, at now: Instant) -> Bool {
    if let last = sentWills[number], now - last < SessionOwnership.willRetryInterval { return false }
    sentWills[number] = now
    return true
  }

  mutating func retainWills(_ numbers: some Sequence<UInt64>) {
    guard !sentWills.isEmpty else { return }
    let kept = Set(numbers)
    sentWills = sentWills.filter { kept.contains($0.key) }
  }
}
