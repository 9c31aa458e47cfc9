public import Core

/// A message between the replicas of a group. The transport adds the group and the sender.
public enum RaftMessage: Hashable, Sendable {
  /// Asks whether the receiver would vote for the sender. It changes no terms (§9.6).
  case preVote(VoteRequest)
  case preVoteReply(VoteReply)
  case vote(VoteRequest)
  case voteReply(VoteReply)
  case append(AppendEntries)
  case appendReply(AppendReply)
  case appendRejection(AppendRejection)
  case snapshotChunk(SnapshotChunk)
  case snapshotReply(SnapshotReply)
  case heartbeat(Heartbeat)
  case heartbeatReply(HeartbeatReply)
  /// Asks the receiver to start an election, to transfer the leadership (§3.10). The term is that of the sender.
  case timeoutNow(term: Term)
}

/// Asks for a vote or a pre-vote (RequestVote in the dissertation).
public struct VoteRequest: Hashable, Sendable {
  /// The term in which the sender wants to lead.
  public var term: Term
  /// The last entry in the log of the sender.
  public var last: LogPosition
  /// Whether the old leader requested this election. The receiver then votes although it has heard from that leader.
  public var isTransfer: Bool

  public init(term: Term, last: LogPosition, isTransfer: Bool = false) {
    self.term = term
    self.last = last
    self.isTransfer = isTransfer
  }
}

public struct VoteReply: Hashable, Sendable {
  /// The requested term if the vote is granted, otherwise the term of the replica that replies.
  public var term: Term
  public var isGranted: Bool

  public init(term: Term, isGranted: Bool) {
    self.term = term
    self.isGranted = isGranted
  }
}

/// Replicates entries from the leader to a follower (§3.5).
public struct AppendEntries: Hashable, Sendable {
  public var term: Term
  /// The entry before the first one in `entries`.
  public var previous: LogPosition
  /// Complete, consecutive entries, each accepted by `RecordView.check`. It can be empty.
  public var entries: Bytes
  public var committed: Offset
  /// Whether the leader searches for the last shared entry. The follower then replies immediately, not when it is
  /// durable.
  public var isProbe: Bool

  public init(term: Term, previous: LogPosition, entries: Bytes, committed: Offset, isProbe: Bool = false) {
    self.term = term
    self.previous = previous
    self.entries = entries
    self.committed = committed
    self.isProbe = isProbe
  }
}

/// A follower's report of how far its log matches the leader's.
public struct AppendReply: Hashable, Sendable {
  public var term: Term
  /// The offset up to which the follower's log is known to match the leader's.
  public var received: Offset
  /// The offset up to which the matching log is also durable. Only this counts for commits.
  public var durable: Offset

  public init(term: Term, received: Offset, durable: Offset) {
    self.term = term
    self.received = received
    self.durable = durable
  }
}

/// A follower's refusal of an `AppendEntries` that does not continue its log, with a hint where to resume.
public struct AppendRejection: Hashable, Sendable {
  public var term: Term
  /// The offset of `previous`, which the follower does not have.
  public var rejected: Offset
  /// The newest entry of the follower at or before `rejected` whose term is not later. The logs share nothing above it.
  public var hint: LogPosition
  /// True if the follower does have the log up to `rejected`, but needs a snapshot because the leader has erased later
  /// entries.
  public var needsState: Bool

  public init(term: Term, rejected: Offset, hint: LogPosition, needsState: Bool = false) {
    self.needsState = needsState
    self.term = term
    self.rejected = rejected
    self.hint = hint
  }
}

/// A periodic message of the leader. It has no entries, so that the heartbeats of all groups between two nodes fit into
/// one message.
public struct Heartbeat: Hashable, Sendable {
  public var term: Term
  public var committed: Offset
  /// The monotonic clock of the leader. The reply contains it unchanged.
  public var sentAt: Instant

  public init(term: Term, committed: Offset, sentAt: Instant) {
    self.term = term
    self.committed = committed
    self.sentAt = sentAt
  }
}

public struct HeartbeatReply: Hashable, Sendable {
  public var term: Term
  public var sentAt: Instant
  /// The same as in `AppendReply`. The leader detects lost appends with it.
  public var received: Offset
  /// The same as in `AppendReply`. It also replaces lost acknowledgements.
  public var durable: Offset

  public init(term: Term, sentAt: Instant, received: Offset, durable: Offset) {
    self.term = term
    self.sentAt = sentAt
    self.received = received
    self.durable = durable
  }
}

/// Describes which state a snapshot contains, and where the log after it begins.
///
/// The two can differ, because a log keeps old entries for subscribers. A follower gets the newest state together with
/// the whole log of its leader, from `base` on. Entries up to `state` are in both and are not applied again.
public struct SnapshotMark: Hashable, Sendable {
  /// The newest entry that was applied to the state.
  public var state: Offset
  /// The entry before the first one in the log. It is not after `state`.
  public var base: LogPosition
  /// The membership at `base` or later.
  public var membership: Membership
  /// Whether the follower takes only the state, and continues its own log.
  public var keepsLog: Bool

  public init(state: Offset, base: LogPosition, membership: Membership, keepsLog: Bool = false) {
    self.keepsLog = keepsLog
    self.state = state
    self.base = base
    self.membership = membership
  }
}

/// A part of a snapshot that the leader sends to a follower (§5.3).
public struct SnapshotChunk: Hashable, Sendable {
  public var term: Term
  public var mark: SnapshotMark
  /// The position of these bytes in the snapshot.
  public var position: Int
  public var bytes: Bytes
  public var isLast: Bool

  public init(term: Term, mark: SnapshotMark, position: Int, bytes: Bytes, isLast: Bool) {
    self.term = term
    self.mark = mark
    self.position = position
    self.bytes = bytes
    self.isLast = isLast
  }
}

/// A follower's acknowledgement of the snapshot bytes that it has received.
public struct SnapshotReply: Hashable, Sendable {
  public var term: Term
  public var state: Offset
  /// The number of bytes that the follower has. The next chunk begins there.
  public var received: Int

  public init(term: Term, state: Offset, received: Int) {
    self.term = term
    self.state = state
    self.received = received
  }
}
