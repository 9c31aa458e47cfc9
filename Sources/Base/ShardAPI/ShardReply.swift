public import Core

/// Everything that a shard sends to an edge. The replies and pushes of one shard arrive in the order in which they were
/// sent, so "live from offset N" arrives before the first push after N.
///
/// Only the replies that each publish causes are stored inline, so that a copy is cheap.
public enum ShardReply: Sendable {
  case published(ShardID, [PublishResult])
  indirect case returned(ShardID, ReturnedBatch)
  indirect case read(ReadReply)
  indirect case history(HistoryReply)
  indirect case interest(InterestReply)
  indirect case owned(OwnedReply)
  case push(FeedPush)
  /// Unstored messages. They follow the stored ones up to `upTo`, and move no feed.
  case unstored(FeedPush)
  /// The reason why the broker accepts no unstored messages; nil if it leads the shard and has pushed all earlier ones.
  /// `electing` means that it leads, but edges may still be opening their feeds.
  indirect case unstoredAnswer(ShardID, ShardError?)
  /// The feed and all its filters have ended. The edge must open it again, at the leader that the error names.
  indirect case feedEnded(ShardID, ShardError)
  indirect case feature(FeatureReply)
  /// A new leader tells all edges about itself, so that they do not wait for an old one that hangs.
  indirect case newLeader(NodeID, of: ShardID)
  indirect case epochEnded(ShardID, Epoch.End)

  /// Whether this is the notice that `broker` leads.
  public func isNewLeader(_ broker: NodeID) -> Bool { if case .newLeader(broker, _) = self { true } else { false } }

  /// The shard that sent this.
  public var shard: ShardID {
    switch self {
    case .published(let shard, _), .feedEnded(let shard, _), .newLeader(_, let shard), .unstoredAnswer(let shard, _):
      shard
    case .epochEnded(let shard, _), .returned(let shard, _): shard
    case .read(let reply): reply.shard
    case .history(let reply): reply.shard
    case .interest(let reply): reply.shard
    case .owned(let reply): reply.shard
    case .push(let push), .unstored(let push): push.shard
    case .feature(let reply): reply.shard
    }
  }
}

/// The result of one publish.
public struct PublishResult: Sendable {
  public var ticket: Ticket
  public var outcome: Outcome

  public enum Outcome: Sendable, Equatable {
    /// Committed, at this offset and time. An unstored message has the offset 0, and has only been sent to the leader.
    case accepted(Offset, WallTime)
    /// The key was used before. This is the position of the first message.
    case duplicate(Offset, WallTime)
    indirect case refused(ShardError)
  }

  public init(ticket: Ticket, outcome: Outcome) {
    self.ticket = ticket
    self.outcome = outcome
  }
}

/// Why a shard did not execute a request.
public enum ShardError: Error, Sendable, Equatable {
  /// `If-Match` named another offset than the newest one of the topic, which is given here. 0 means that the topic has
  /// no messages.
  case headMoved(Offset)
  /// The message that `ifStored` names is not stored.
  case predecessorMissing
  /// The topic is closed, and accepts no more messages. Its last record has this offset.
  case topicClosed(Offset)
  /// The records of a request have not arrived together. Nothing was appended.
  case incomplete
  /// The disk is full, and nothing was written. Requests succeed again when there is space.
  case diskFull
  /// The shard has no memory for another topic or a larger current value, or none for the publisher's owner. Nothing
  /// was written.
  case memoryFull
  /// The publisher's owner has as many bytes in the log as its retention rule allows. Nothing was written.
  indirect case userLimitReached(UserLimitRefusal)
  /// The shard can no longer write. The text gives the cause.
  case journalFailed(String)
  /// The requested data is in a damaged part of the log. The text says where.
  case damaged(String)
  /// The request exceeds a limit of what a shard can store. The text says which. Nothing was appended.
  case invalid(String)
  /// Too many requests are waiting.
  case overloaded
  /// This replica does not lead the shard. The given node does, as far as the replica knows. Nothing was appended.
  case notLeader(NodeID?)
  /// A new leader is about to start serving. Retry in a moment. Nothing was appended.
  case electing
  /// The leader cannot reach a majority of the replicas. Nothing was appended.
  case noQuorum
  /// The outcome is unknown here. Repeat the request with the same key.
  case unknownOutcome
  /// A refusal that only this feature knows. Its module gives the code a name, and the number a meaning.
  case feature(FeatureTag, code: UInt8, number: UInt64 = 0)
  /// The owner has used its share of a table, or the table is full. See `Quota`.
  case quotaExceeded
  /// An edge has sent a message again, so late that the shard no longer knows whether it has stored it.
  case retryTooLate
  /// From a broker: the link had no room for the page. From a router: the read has waited too long behind others.
  case tooManyReads
  /// The request has not reached the shard, because a link was full or an event loop was stalled. The router repeats it.
  case notDelivered
  /// The shard was split before it answered. The sender gets this when its edge has the new map, and asks again. An
  /// attempt may have had its effect, as with every request that a router repeats.
  case split
}

/// The details that a publisher gets when it has reached the limit `/user` of a retention rule.
public struct UserLimitRefusal: Sendable, Equatable {
  /// How much the publisher has stored under the rule in this shard, and the limit.
  public let ownBytes: UInt64
  public let size: UInt64
  /// When its oldest messages expire; 0 if the rule has no age.
  public let waitSeconds: UInt32

  public init(ownBytes: UInt64, size: UInt64, waitSeconds: UInt32) {
    self.ownBytes = ownBytes
    self.size = size
    self.waitSeconds = waitSeconds
  }
}

extension ShardError {
  /// The message's idempotency key would evict the key of another account. Nothing was written. No feature has this tag.
  public static let keysFull = feature(FeatureTag(0), code: 9)

  /// Whether the same request may succeed later, or at another broker.
  public var isRetryable: Bool {
    switch self {
    case .notLeader, .electing, .noQuorum, .unknownOutcome, .journalFailed, .notDelivered: true
    case .invalid, .memoryFull, .userLimitReached: false
    case .headMoved, .topicClosed, .incomplete, .diskFull, .damaged, .overloaded, .feature: false
    case .quotaExceeded, .retryTooLate, .tooManyReads, .split, .predecessorMissing: false
    }
  }
}

/// The reply to a read.
public struct ReadReply: Sendable {
  public var shard: ShardID
  public var ticket: Ticket
  public var result: Result<Page, ShardError>
  /// For `last`. Only the router sees it, and joins the pages.
  public var progress: BackwardProgress?

  public struct Page: Sendable {
    /// The matching records in order. Each piece contains complete records.
    public var pieces: [Bytes]
    /// Everything up to this offset was examined. The next read starts here.
    public var upTo: Offset
    /// The newest committed offset at the time of the read. The read is complete when `upTo` has reached it.
    public var committed: Offset
    /// Set if matching messages after the start of the read may be gone. It comes before the messages.
    public var gap: ReadGap?
    /// True if `pieces` contains current values and not a range of the log.
    public var isCurrentValues: Bool
    /// Further current values follow those of this page. `ReadStart.values` reads them.
    public var hasMoreValues = false
    /// For `ReadStart.last`: the page has only the newest of the wanted messages, because they exceed its size or the
    /// shard's limit on their number.
    public var isTruncated = false
    /// Only with `ReadRequest.wantsDeletions`. A matching current value may have changed after the start of the read,
    /// and no record may show that: the shard has forgotten the name of a deletion, or a replacement can expire unread.
    public var hidesChange = false
    /// For the current value of a single topic: the offset of that topic's newest message, as `If-Match` needs it.
    public var head = Offset.zero
    /// What the next read sends as `ReadRequest.known`, once the client has been told of the gap. It is 0 if no loss
    /// lies ahead, and nil if the page is no range of the log.
    public var known: Offset?
    /// Other replicas may have newer messages. The page comes from a leader without a lease, or from another replica
    /// because no leader is known.
    public var isBehind: Bool
    /// Nothing that matches the filters can follow, because they name only topics that are closed.
    public var isLast: Bool

    public var byteCount: Int { pieces.reduce(0) { $0 + $1.count } }

    public init(
      pieces: [Bytes], upTo: Offset, committed: Offset, gap: ReadGap? = nil, isCurrentValues: Bool = false,
      isBehind: Bool = false, isLast: Bool = false
    ) {
      self.isBehind = isBehind
      self.isLast = isLast
      self.pieces = pieces
      self.upTo = upTo
      self.committed = committed
      self.gap = gap
      self.isCurrentValues = isCurrentValues
    }
  }

  public init(shard: ShardID, ticket: Ticket, result: Result<Page, ShardError>) {
    self.shard = shard
    self.ticket = ticket
    self.result = result
  }
}

/// The notice that messages of one shard after a reader's cursor may be gone.
public struct ReadGap: Sendable, Equatable {
  public enum Reason: String, Sendable, CaseIterable {
    /// Retention has deleted the messages.
    case expired
    /// The cursor belongs to another cluster.
    case foreign
    /// The cursor is beyond the newest committed message.
    case future
    /// A client has deleted their topic.
    case deleted
    /// The cluster was restored from a backup, which can lack the newest messages.
    case restored
  }

  public var reason: Reason
  /// The offset in the subscriber's cursor.
  public var from: Offset
  /// Reading continues after this offset. It is before the next kept message, so it can equal `from`, and further lost
  /// messages can follow.
  public var to: Offset
  /// The number of messages in the range that match the filters, or nil if it is unknown.
  public var skipped: UInt64?
  /// Only with `ReadRequest.wantsDeletions`. All lost messages went with their topics, and the reader gets these
  /// deletions as events. So a copy of the topics stays correct without a reload.
  public var isExplained = false
  private var filters: [Filter] = []

  /// With more bytes of filters, the page might not fit into a frame of its link. The gap then applies to all filters.
  private static let mostBytesOfFilters = 512 << 10

  /// Those of the read's filters that may have lost messages; nil if all of them.
  public var lostFilters: [Filter]? { filters.isEmpty ? nil : filters }

  /// Without `filters`, the gap applies to all filters of the read.
  public init(reason: Reason, from: Offset, to: Offset, skipped: UInt64? = nil, filters: [Filter] = []) {
    let bytes = filters.reduce(0) { $0 + MemoryLayout<UInt32>.size + $1.bytes.count }
    if bytes <= Self.mostBytesOfFilters { self.filters = filters }
    self.reason = reason
    self.from = from
    self.to = to
    self.skipped = skipped
  }
}

extension ReadGap: Coded {
  public static let blanks = [ReadGap(reason: .expired, from: .zero, to: .zero)]

  public func coded(by c: Coder) -> ReadGap {
    let reasons = Reason.allCases
    var gap = ReadGap(
      reason: reasons[c.number(reasons.firstIndex(of: reason)!, atMost: reasons.count - 1)],
      from: Offset(c.number(from.value)), to: c.value(to), skipped: c.optional(skipped, blank: 0, c.number),
      filters: c.list(filters, atMost: Self.mostBytesOfFilters))
    gap.isExplained = c.flag(isExplained)
    return gap
  }
}

public struct HistoryReply: Sendable {
  public var shard: ShardID
  public var ticket: Ticket
  /// Single records, newest first.
  public var result: Result<[Bytes], ShardError>
  /// See `ReadReply.Page.isBehind`.
  public var isBehind: Bool
  /// Only the router sees it, and joins the pages.
  public var progress: BackwardProgress?

  public init(shard: ShardID, ticket: Ticket, result: Result<[Bytes], ShardError>, isBehind: Bool = false) {
    self.isBehind = isBehind
    self.shard = shard
    self.ticket = ticket
    self.result = result
  }
}

/// From now on, all messages after `liveFrom` that match the added filters are pushed.
public struct InterestReply: Sendable {
  public var shard: ShardID
  public var ticket: Ticket
  public var liveFrom: Offset
  /// Those of the added filters that name a single topic which is closed.
  public var closed: [Filter]

  public init(shard: ShardID, ticket: Ticket, liveFrom: Offset, closed: [Filter] = []) {
    self.shard = shard
    self.ticket = ticket
    self.liveFrom = liveFrom
    self.closed = closed
  }
}

/// Committed records that match a feed's filters, and the offset that the shard has reached.
public struct FeedPush: Sendable {
  public var shard: ShardID
  /// The matching records in order. Each piece contains complete records.
  public var pieces: [Bytes]
  /// All matching records up to this offset have been pushed.
  public var upTo: Offset
  /// Some messages up to this offset have expired. Only the shard can tell a reader which.
  public var expiredUpTo: Offset

  public var recordCount: Int { pieces.reduce(0) { $0 + $1.recordCount } }

  public init(shard: ShardID, pieces: [Bytes], upTo: Offset, expiredUpTo: Offset = .zero) {
    self.expiredUpTo = expiredUpTo
    self.shard = shard
    self.pieces = pieces
    self.upTo = upTo
  }
}
