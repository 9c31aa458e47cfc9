internal import Core
internal import ShardAPI

/// An edge's membership in one group at one shard: what the leader knows, and what it must still be told.
///
/// ```
///              join              answer
///   outside ─────────▶ joining ──────────▶ joined         Each state but `outside` sends `leave` when the last
///      │                ▲ │ ▲    detach      │            member has gone, and then becomes `outside`.
///      │ `leave`   join │ │ └────────────────┤
///      ▼ failed         │ ▼ refusal          │ refusal
///   unknown ────────────┘ refused ◀──────────┘
///      ▲    a second later   │
///      └─────────────────────┘
/// ```
struct ShardMembership {
  /// The numbers of a request to join.
  struct Offer: Equatable {
    var members: Int
    var credit: Int
  }

  enum State: Equatable {
    /// The leader counts no members at this edge.
    case outside
    /// The offer was sent, and the current leader has not accepted this edge yet.
    case joining(Offer)
    /// The leader assigns messages to this edge. The offer is the last one that was sent.
    case joined(Offer)
    /// The request has failed. It is repeated after the next round of maintenance.
    case refused(Offer)
    /// Nobody knows whether the leader counts members at this edge, so the next request says whether there are any.
    case unknown
  }

  /// What the leader must be told, even if the offer has not grown.
  enum Report: Comparable {
    case nothing
    /// A job from one shard takes a place that the other shards could fill too. Telling them would cost a request to
    /// each shard for each job, so they hear of a lower credit only when jobs have had to wait.
    case lowerCredit
    /// What is held or leased, also if no member is left.
    case jobs
  }

  /// What has happened to messages, and is not confirmed by the leader yet.
  struct Outbox {
    var acknowledged: [Offset] = []
    var delivered: [Offset] = []
    var released: [Offset] = []
    /// Those of the released messages that a worker had.
    var failed: [JobAttempt] = []
    /// The releases that were sent and have no answer yet.
    var releasing: [[Offset]] = []
    /// The extensions for jobs that workers keep although this edge stops.
    var handedOver: [GroupOperation] = []

    var hasUnsent: Bool { !acknowledged.isEmpty || !released.isEmpty || !delivered.isEmpty }

    /// The operations that must precede a request to join. That request no longer lists the failed jobs, so after it
    /// the leader would take them for untried.
    mutating func removeEndedAttempts() -> [GroupOperation] {
      let done = Self.parts(of: exchange(&acknowledged, with: [])).map { GroupOperation.acknowledge($0) }
      return done + Self.parts(of: exchange(&failed, with: [])).map { GroupOperation.countFailure($0) }
    }

    mutating func removeRest() -> [GroupOperation] {
      var operations = exchange(&handedOver, with: [])
      operations += Self.parts(of: exchange(&delivered, with: [])).map { GroupOperation.delivered($0) }
      let releases = Self.parts(of: exchange(&released, with: []))
      releasing += releases
      return operations + releases.map { GroupOperation.release($0) }
    }

    /// What a leader has not received is sent again, however long there is no leader.
    mutating func handleReply(_ operation: GroupOperation, _ refusal: ShardError?) {
      if case .release(let offsets) = operation, let index = releasing.firstIndex(of: offsets) {
        releasing.remove(at: index)
      }
      guard let refusal else { return }
      switch operation {
      case .acknowledge(let offsets): acknowledged += offsets
      case .countFailure(let jobs): failed += jobs
      // After a split, the next request to join replaces these two.
      case .release(let offsets) where refusal != .split: released += offsets
      case .delivered(let offsets) where refusal != .split: delivered += offsets
      default: break
      }
    }

    private static func parts<Item>(of items: [Item]) -> [[Item]] {
      stride(from: 0, to: items.count, by: GroupLimits.offsets).map {
        Array(items[$0..<min(items.count, $0 + GroupLimits.offsets)])
      }
    }
  }

  var shard: ShardID
  private(set) var state = State.outside
  private(set) var dueReport = Report.nothing
  /// The group's expiry as the leader has received it last, and as the leader has confirmed it.
  private var expiry: (sent: UInt32, confirmed: UInt32) = (0, 0)
  var outbox = Outbox()
  /// Messages that MQTT clients have received and not acknowledged.
  var held: [Offset: SharedGroup.Message] = [:]
  /// The held messages from before the last attachment. Another edge may have had them too.
  var doubtful: Set<Offset> = []
  /// The number of leases whose attempt is not over, and the sum of `WorkerLease.countedBytes`.
  var runningJobs = 0
  var countedBytes = 0
  /// The number of unanswered requests.
  var pendingRequests = 0
  /// The group has a place in `GroupService`'s queue for requests to join.
  var isWaitingToJoin = false

  init(shard: ShardID) { self.shard = shard }

  var isJoined: Bool { if case .joined = state { true } else { false } }
  var hasUnsent: Bool { outbox.hasUnsent || state == .unknown }
  var isIdle: Bool { state == .outside && held.isEmpty && !hasUnsent && pendingRequests == 0 && !isWaitingToJoin }

  func isLive(withExpiry seconds: UInt32) -> Bool { isJoined && expiry.confirmed >= seconds }

  // MARK: What happens at the edge

  mutating func require(_ report: Report) { dueReport = max(dueReport, report) }

  /// The leader may not know this edge any more.
  mutating func detach() {
    if case .joined(let offer) = state { state = .joining(offer) }
    doubtful = Set(held.keys)
  }

  /// There is a new attachment, or the group was removed.
  mutating func reportAgain() {
    if case .refused(let offer) = state { state = .joining(offer) }
    dueReport = .jobs
    // An administrator may have removed the group, and its expiry with it.
    expiry.sent = 0
  }

  mutating func endRefusal() { if case .refused = state { state = .unknown } }

  // MARK: Requests

  /// Whether a request to join is due. Workers get their credit lowered only on demand, see `Report.lowerCredit`.
  func mustJoin(with offer: Offer, hasWorkers: Bool) -> Bool {
    guard dueReport != .jobs else { return true }
    guard offer.members > 0 else { return false }
    switch state {
    case .outside, .unknown: return true
    case .refused: return false
    case .joining(let sent), .joined(let sent):
      let lowersCredit = !hasWorkers || dueReport == .lowerCredit
      return offer.members != sent.members || offer.credit > sent.credit || (offer.credit < sent.credit && lowersCredit)
    }
  }

  /// The leader has nothing more to learn about the members and their jobs.
  mutating func finishReport() { dueReport = .nothing }

  mutating func didSend(_ offer: Offer) {
    // Without members, the request only reports jobs.
    if offer.members > 0 { state = isJoined ? .joined(offer) : .joining(offer) }
  }

  /// The request that makes the group last this long without members, if one is due.
  mutating func extendExpiry(to seconds: UInt32) -> GroupOperation? {
    if case .refused = state { return nil }
    guard seconds > expiry.sent else { return nil }
    expiry.sent = seconds
    return .extendExpiry(seconds: seconds)
  }

  /// The last member has gone. Returns the request that says so, if one is due.
  mutating func leave(isPermanent: Bool) -> GroupOperation? {
    guard state != .outside else { return nil }
    state = .outside
    // Without members, the group can end. The next member would then create one without an expiry.
    expiry = (0, 0)
    return .leave(isPermanent: isPermanent)
  }

  // MARK: Replies

  mutating func handleReply(_ operation: GroupOperation, _ refusal: ShardError?) {
    switch operation {
    // After a split, the next request to join replaces this one.
    case .join(let membership) where membership.members > 0 && refusal != .split:
      switch state {
      case .joining(let offer), .joined(let offer), .refused(let offer):
        state = refusal == nil ? .joined(offer) : .refused(offer)
      // A later request decides.
      case .outside, .unknown: break
      }
    case .extendExpiry(let seconds):
      if refusal == nil { expiry.confirmed = max(expiry.confirmed, seconds) } else { expiry.sent = 0 }
    case .leave: if refusal != nil, state == .outside { state = .unknown }
    default: outbox.handleReply(operation, refusal)
    }
  }
}
