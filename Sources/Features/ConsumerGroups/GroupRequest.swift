public import Core

/// A request of an edge to the leader of a shard, about the members of one group. Each request gets one reply.
///
/// ```
///  edge ── join(members) ───────────▶ leader     ◀── push: messages that are now assigned to this edge
///       ── acknowledge(offsets) ────▶ log        the messages are permanently done
///       ── release(offsets) ────────▶            the messages are assigned to other members
///       ── countFailure(jobs) ──────▶            these deliveries to workers have failed; the next push says how often
///       ── delivered(offsets) ──────▶            workers have these messages, and the edge keeps no copy
///       ── fetch(offset) ───────────▶            the answer has the message, for the dead-letter queue
///       ── claim(session, offsets) ─▶            a session will deliver these messages, unless another member has received them
///       ── extendExpiry(seconds) ───▶ log        a session in the group outlives its connections
///       ── leave ───────────────────▶            the group keeps its progress, but ends if the last member left permanently
///   any edge ── finish(offsets) ────▶ log        a worker acknowledges; the edge that has the messages gets a push
///            ── reject(offset) ─────▶            a worker is about to move this job to the dead-letter queue
///            ── delete ─────────────▶ log        the group ends, unless it has members
///            ── reset(offset) ──────▶ log        the group continues after the offset, unless it has members
///            ── reopen(offset) ─────▶ log        a message that was done is assigned again
///            ── create(offset) ─────▶ log        the group begins after the offset, unless it exists
///            ── changeLeases ───────▶            a worker extends or gives back; the edge that has the message gets a push
///            ── dismiss(worker) ────▶            all edges get a push, and the one that has this worker ends its stream
/// ```
public enum GroupOperation: Sendable {
  case join(GroupMembership)
  /// The edge has no members left. It can still acknowledge or release the messages that it has. The leave is permanent
  /// if the last member will not return. A group that all members have left permanently is removed.
  case leave(isPermanent: Bool)
  case acknowledge([Offset])
  /// It can arrive twice. So the edge accepts none of these messages until it has the answer.
  case release([Offset])
  /// A stored session has these QoS 2 messages in flight and is about to send them to its client. Fails with
  /// `claimedByOther` if another member has received one of them since.
  case claim(session: UInt64, [Offset])
  /// A session in the group outlives its connections by this many seconds. The group remains at least as long without
  /// members.
  case extendExpiry(seconds: UInt32)
  /// Like `acknowledge`, but a client has chosen the offsets, and another edge may have the messages.
  case finish([Offset])
  case delete
  case reset(Offset)
  /// Counts a failed delivery. The edge sends it before releasing the messages.
  case countFailure([JobAttempt])
  case reopen(Offset)
  case create(after: Offset)
  /// The answer names the jobs whose attempts are over. The other leases change.
  case changeLeases([JobAttempt], LeaseChange)
  case dismiss(worker: String)
  case delivered([Offset])
  case fetch(Offset)
  /// Fails with `notInProgress` unless the message was delivered and is not done.
  case reject(Offset)
}

/// One delivery of a message. A request about an earlier delivery must not affect a later one.
public struct JobAttempt: Sendable, Hashable {
  public let offset: Offset
  public let attempt: Int

  public init(_ offset: Offset, _ attempt: Int) {
    self.offset = offset
    self.attempt = attempt
  }
}

/// A job that a worker has named, and that is not the worker's.
public struct LostJob: Sendable, Hashable {
  /// The raw values are the API's.
  public enum Reason: String, Sendable, CaseIterable {
    /// The group has finished the job, or has never delivered it.
    case notInProgress = "not-in-progress"
    /// The job was given back, or was delivered again.
    case attemptOver = "attempt-over"
  }

  public let job: JobAttempt
  public let reason: Reason

  public init(_ job: JobAttempt, _ reason: Reason) {
    self.job = job
    self.reason = reason
  }
}

/// A job that a worker at an edge has.
public struct LeaseReport: Sendable, Equatable {
  public let job: JobAttempt
  /// The rest of the worker's extension, if there is one.
  public let keptFor: TimeSpan?
  /// The worker has named the job when it joined, and no leader has confirmed that yet.
  public let isClaim: Bool

  public init(_ job: JobAttempt, keptFor: TimeSpan? = nil, isClaim: Bool = false) {
    self.job = job
    self.keptFor = keptFor
    self.isClaim = isClaim
  }
}

/// What a worker does with a message that it has not finished.
public enum LeaseChange: Sendable, Equatable {
  /// The worker keeps the message for this time from now, also if its connection or its edge ends.
  case extend(TimeSpan)
  /// The attempt has failed. `reason` is stored if it was the last one.
  case retry(after: TimeSpan, reason: String)
  /// The worker has not tried the message, so the next delivery has the same attempt. `earlier` is the
  /// `GroupJob.releases` of the worker's delivery.
  case release(earlier: Int)
}

/// The members of a group at one edge.
public struct GroupMembership: Sendable, Equatable {
  public var members: Int
  /// How many messages may be assigned to this edge at the same time.
  public var credit: Int
  /// Messages that clients still have from an earlier attachment. The leader must not assign them to others.
  public var holding: [Offset]
  /// The same for workers, whose attempts count. The answer names those that are over.
  public var leases: [LeaseReport]

  public init(members: Int, credit: Int, holding: [Offset] = [], leases: [LeaseReport] = []) {
    self.leases = leases
    self.members = members
    self.credit = credit
    self.holding = holding
  }
}
