public import Core
public import ShardAPI

/// Why a request was refused. The detail says what went wrong and what to do.
public struct Problem: Error {
  /// The numbers are those of HTTP. Other protocols choose the nearest code that they have.
  public enum Kind: UInt16, Sendable {
    case badRequest = 400, unauthorized = 401, forbidden = 403, notFound = 404, methodNotAllowed = 405, notAcceptable =
      406, requestTimeout = 408
    case conflict = 409, gone = 410, preconditionFailed = 412, contentTooLarge = 413, unsupportedMediaType = 415,
      failedDependency = 424, tooManyRequests = 429
    case internalError = 500, unavailable = 503, insufficientStorage = 507
  }

  public let kind: Kind
  public let detail: String
  public var retryAfterSeconds: Int?
  /// The error of the shard, if it is one.
  public var cause: ShardError?
  /// The limit that has refused the request, for the status.
  public var limit: LimitKind?
  /// The account of that limit, if the edge has enforced it.
  public var account: String?
  /// Whether the answer comes from a broker that is cut off.
  public var isBehind = false
  /// Only for publishes.
  public var outcome: PublishOutcome?
  /// Only for subscriptions: the filters of the request that the client may not read.
  public var refusedFilters: [Filter] = []
  /// Only for a client that has asked to skip refused filters, if none is left.
  public var skippedFilters: [SkippedFilter] = []
  /// Only for a body that is too large: the most bytes that it may have.
  public var sizeLimit: UInt32?
  /// Whether it is in the `RefusalLog`.
  public private(set) var isRecorded = false

  public init(_ kind: Kind, _ detail: String, cause: ShardError? = nil) {
    self.kind = kind
    self.detail = detail
    self.cause = cause
    if kind == .unavailable || kind == .tooManyRequests { retryAfterSeconds = 1 }
    if kind == .insufficientStorage { retryAfterSeconds = 10 }
  }

  /// Whether the client lacks a permission, or must sign in.
  public var isAboutAccess: Bool { kind == .unauthorized || (kind == .forbidden && cause == nil) }

  /// For a problem that only repeats what the edge has recorded, such as the result of `signIn`.
  public var asRecorded: Problem {
    var problem = self
    problem.isRecorded = true
    return problem
  }
}

extension Problem {
  public init(_ error: ShardError) {
    switch error {
    case .headMoved(let head):
      self.init(
        .preconditionFailed,
        head == .zero
          ? "If-Match does not match, because the topic has no messages yet. Read the topic again before you retry."
          : "If-Match does not match the topic's newest offset, which is \(head), or the value that you read has expired. Read the topic again before you retry."
      )
    case .predecessorMissing:
      self.init(
        .failedDependency,
        "This topic has no message with the key in 'ifStored', so this message was not stored either. Send that message"
          + " first, or omit 'ifStored'.")
    case .topicClosed:
      self.init(.conflict, "This topic is closed and accepts no more messages. Publish to another topic.")
    case .incomplete:
      self.init(.unavailable, "Only part of the request reached its shard. Nothing was stored. Send it again.")
    case .diskFull:
      self.init(
        .insufficientStorage,
        "The disk is full, or has no free inodes; 'tidings status' says which. Nothing was stored."
          + " Publishing resumes automatically when there is free space.")
    case .memoryFull:
      self.init(
        .insufficientStorage,
        "The quota for topics and current values in this shard is used up. A user can have 10 % of their memory, and 0.1 %"
          + " once 75 % is in use. Nothing was stored. Use existing topics, delete some, or clear current values.")
    case .userLimitReached(let refusal):
      let (own, size) = (Int(clamping: refusal.ownBytes), Int(clamping: refusal.size))
      let advice =
        refusal.waitSeconds > 0
        ? "Try again in \(refusal.waitSeconds) s, when your oldest messages expire"
        : "Delete topics that you no longer need"
      self.init(
        .insufficientStorage,
        "You have reached the limit '\(ByteSize.text(size))/user' of this topic's retention rule, with \(ByteSize.rounded(own))."
          + " Nothing was stored. \(advice), or ask the operator for a higher limit.")
      retryAfterSeconds = refusal.waitSeconds > 0 ? Int(refusal.waitSeconds) : nil
      limit = .user
    case .keysFull:
      self.init(
        .tooManyRequests,
        "This shard's table of idempotency keys is full, and your key would evict that of another account. Nothing was stored."
          + " Keys expire after 10 minutes, oldest first. Try again in 1 s, or publish without a key.")
      limit = .keys
    case .journalFailed:
      self.init(
        .unavailable,
        "This shard cannot write to its disk. It continues by itself when the disk works again. The node's log has the cause."
      )
      retryAfterSeconds = nil
    case .damaged:
      self.init(
        .internalError,
        "The requested messages are in a damaged part of the shard's log. See the node's log for details.")
    case .invalid(let reason):
      self.init(.badRequest, "The request cannot be stored: \(reason). Nothing was changed.")
    case .overloaded, .notDelivered:
      self.init(.unavailable, "Too many requests are waiting for this shard. Slow down and try again.")
    case .tooManyReads:
      self.init(.unavailable, "Too many reads are waiting for this shard. Slow down and try again.")
    case .notLeader, .electing:
      self.init(.unavailable, "The shard is electing a leader. Try again in a moment.")
    case .split: self.init(.unavailable, "The shard was split during the request. Try again.")
    case .noQuorum:
      self.init(
        .unavailable,
        "The shard has no majority of brokers, or has not answered in time. Try again later, and see 'tidings status'.")
    case .unknownOutcome, .retryTooLate:
      self.init(
        .unavailable,
        "A broker or its disk failed or is too slow, so the outcome is unknown. Try again; publish with the same Idempotency-Key."
      )
    case .quotaExceeded:
      self.init(
        .forbidden,
        "Your quota in this shard is used up. A user can have 10 % of a table, and 0.1 % once 75 % is in use. Delete what"
          + " you no longer need.")
    case .writeLimit:
      self.init(
        .tooManyRequests,
        "You have used up your limit 'writes'. Nothing was changed. Try again later, or ask for a higher limit.")
      limit = .writes
    case .positionGone:
      self.init(
        .gone,
        "The message at this position and all older ones have been removed. Omit before to start at the newest message."
      )
    case .feature:
      self.init(.conflict, "The shard has refused the request.")
    }
    cause = error
  }
}

/// A filter or a topic that a subscription leaves out, because its client has asked to continue without refused ones.
public struct SkippedFilter: Sendable {
  /// As the client has sent it. It may not be a valid filter.
  public let text: String
  public let kind: Problem.Kind
  public let detail: String

  public init(_ text: String, _ kind: Problem.Kind, _ detail: String) {
    self.text = text
    self.kind = kind
    self.detail = detail
  }
}

/// Whether a message that was not acknowledged may have been stored. Every failed publish contains it.
public enum PublishOutcome: String, Sendable {
  /// The message was not stored, and will not be.
  case refused
  /// The message may have been stored. Repeating it is safe only with an idempotency key.
  case unknown
}

extension ShardError {
  /// The edge has not sent the request, because its user has used up the limit `writes`. No feature has this tag.
  public static let writeLimit = feature(FeatureTag(0), code: 1)

  /// Whether retrying is pointless.
  public var isPermanent: Bool {
    switch self {
    case .journalFailed, .damaged, .invalid: true
    default: false
    }
  }

  /// `refused` only if the message has certainly not been stored.
  public var outcome: PublishOutcome {
    switch self {
    case .headMoved, .topicClosed, .incomplete, .diskFull, .overloaded, .tooManyReads, .notLeader, .electing, .noQuorum,
      .feature, .quotaExceeded, .notDelivered, .predecessorMissing:
      .refused
    case .invalid, .memoryFull, .userLimitReached: .refused
    // A failed write may have reached the disk.
    case .unknownOutcome, .retryTooLate, .journalFailed, .damaged, .split: .unknown
    }
  }
}

extension Problem {
  /// For the result of a publish, which the edge has recorded.
  public init(ofPublish error: ShardError) {
    self.init(error)
    outcome = error.outcome
    isRecorded = true
  }
}
