internal import Core

/// The state of another member, as its leader tracks it, and the pending messages to it.
///
/// ```
///            ┌──────────── accepted ───────────▶
///          probe (one at a time)          replicate (several appends without waiting for replies)
///            ◀── rejected, or appends lost ────┘
///            │ entry was removed from the log         ▲
///            ▼                                        │ installed
///          snapshot (chunk by chunk) ─────────────────┘
/// ```
struct FollowerProgress {
  enum Mode: Equatable {
    case probe
    case replicate
    case snapshot(SnapshotTransfer)
  }

  let node: NodeID
  /// Whether the member is in `voters` and in `outgoing` of the current membership.
  var isVoter = false
  var isOutgoing = false

  var mode = Mode.probe
  /// The offset up to which the log of the member is durable.
  var match = Offset.zero
  /// The next entry to send.
  var next: Offset
  var window = InFlightWindow()
  /// When the pending probe was sent. The next probe waits for the reply to a later heartbeat.
  var probedAt: Instant?
  /// The first entry that is being read from disk for this member.
  var fetchingFrom: Offset?

  /// Whether the member has received a snapshot from this leader.
  var hasSnapshot = false

  /// When this leader added the member again after removing it. Replies from the member's deleted replica may still be
  /// in flight, with the same term. Replies arrive in order, so they are ignored until the first reply to a later
  /// heartbeat, which resets this to nil.
  var returnedAt: Instant?
  /// When the last message of this term was received from the member.
  var heardAt: Instant
  /// When the newest answered heartbeat was sent. For an election timeout after that, the member votes for no one else.
  var leasedAt: Instant?
  /// Like `leasedAt`, but only for heartbeats that were sent after a membership change was requested.
  var answeredAt: Instant?
  /// Detects lost appends: when a heartbeat was sent, and the last entry that was sent before it.
  ///
  /// If the reply to a later heartbeat does not include this entry, the appends were lost.
  var heartbeatMark: (sentAt: Instant, upTo: Offset)?
  /// Whether the member takes longer to store committed entries than a leadership transfer may take.
  private(set) var isBehind = false
  /// For how long the member has lacked a committed entry, or how long it took to store the last one that was measured.
  private(set) var lag = TimeSpan.zero
  /// Whether the member has stored a `goal` in time, and has not fallen behind since. This differs from `!isBehind` for
  /// a new member, about which nothing is known yet.
  private(set) var keepsUp = false
  /// The committed offset at some heartbeat, used to measure the member's lag. It is replaced when the member has
  /// stored that offset.
  private var goal: (offset: Offset, since: Instant)

  init(node: NodeID, next: Offset, heardAt: Instant) {
    self.node = node
    self.next = next
    self.heardAt = heardAt
    goal = (.zero, heardAt)
  }

  /// Call this at each heartbeat.
  mutating func measureLag(committed: Offset, limit: TimeSpan, at now: Instant) {
    let waited = now - goal.since
    lag = match >= goal.offset ? waited : max(lag, waited)
    isBehind = lag >= limit
    keepsUp = !isBehind && (keepsUp || (goal.offset > .zero && match >= goal.offset))
    if match >= goal.offset { goal = (committed, now) }
  }

  /// Returns to searching for the last entry that both logs share.
  ///
  /// `known` is an entry that both logs have with the same offset and term. It is sent again if the log, which begins
  /// after `base`, still contains it. See `RaftGroup.sharedEntry`.
  mutating func probe(after known: Offset, base: Offset) {
    mode = .probe
    next = known > max(match, base) ? known : max(match, known).next
    window.removeAll()
    probedAt = nil
    heartbeatMark = nil
    fetchingFrom = nil
  }

  mutating func replicate(after known: Offset) {
    mode = .replicate
    next = max(match, known).next
    window.removeAll()
    probedAt = nil
    heartbeatMark = nil
    fetchingFrom = nil
  }

  /// Returns whether another append can be sent now.
  func canSend(_ settings: RaftSettings) -> Bool {
    guard fetchingFrom == nil else { return false }
    switch mode {
    case .probe: return probedAt == nil
    case .replicate:
      return window.count < settings.maximumInFlightMessages && window.bytes < settings.maximumInFlightBytes
    case .snapshot: return false
    }
  }
}

/// The appends that were sent but are not known to be durable on the follower.
struct InFlightWindow {
  private var sent = Queue<(last: Offset, bytes: Int)>()
  private(set) var bytes = 0

  var count: Int { sent.count }

  mutating func append(last: Offset, bytes: Int) {
    sent.append((last, bytes))
    self.bytes += bytes
  }

  mutating func release(upTo offset: Offset) {
    while let oldest = sent.first, oldest.last <= offset {
      sent.removeFirst()
      bytes -= oldest.bytes
    }
  }

  mutating func removeAll() {
    sent.removeAll()
    bytes = 0
  }
}

/// A snapshot that is being sent to a follower, one chunk at a time.
struct SnapshotTransfer: Equatable {
  let mark: SnapshotMark
  /// The number of bytes that the follower has.
  var position = 0
  /// Whether the chunk at `position` is being read. Otherwise it was sent.
  var isReading = false
  var sentAt: Instant?
  /// The size of the snapshot, once the last chunk was sent.
  var total: Int?
}
