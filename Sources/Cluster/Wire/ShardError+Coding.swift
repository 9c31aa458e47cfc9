public import Core
public import ShardAPI

extension ShardError: Coded {
  public static let blanks: [Self] = [
    .headMoved(.zero), .topicClosed(.zero), .incomplete, .diskFull, .memoryFull, .journalFailed(""), .damaged(""),
    .invalid(""), .overloaded, .notLeader(nil), .electing, .noQuorum, .unknownOutcome, .feature(.blank, code: 0),
    .quotaExceeded,
    .retryTooLate, .tooManyReads, .split, .userLimitReached(UserLimitRefusal(ownBytes: 0, size: 0, waitSeconds: 0)),
    .notDelivered, .predecessorMissing,
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .headMoved(let offset): c.kind(0, .headMoved(c.value(offset)))
    case .topicClosed(let offset): c.kind(1, .topicClosed(c.value(offset)))
    case .incomplete: c.kind(2, self)
    case .diskFull: c.kind(3, self)
    case .memoryFull: c.kind(4, self)
    case .journalFailed(let text): c.kind(5, .journalFailed(c.reason(text)))
    case .damaged(let text): c.kind(6, .damaged(c.reason(text)))
    case .invalid(let text): c.kind(7, .invalid(c.reason(text)))
    case .overloaded: c.kind(8, self)
    case .notLeader(let leader): c.kind(9, .notLeader(c.optional(leader)))
    case .electing: c.kind(10, self)
    case .noQuorum: c.kind(11, self)
    case .unknownOutcome: c.kind(12, self)
    case .feature(let tag, let code, let number):
      c.kind(13, .feature(c.value(tag), code: c.number(code), number: c.number(number)))
    case .quotaExceeded: c.kind(14, self)
    case .retryTooLate: c.kind(15, self)
    case .tooManyReads: c.kind(16, self)
    case .split: c.kind(17, self)
    case .userLimitReached(let refusal):
      c.kind(
        18,
        .userLimitReached(
          UserLimitRefusal(
            ownBytes: c.number(refusal.ownBytes), size: c.number(refusal.size),
            waitSeconds: c.number(refusal.waitSeconds))))
    case .notDelivered: c.kind(19, self)
    case .predecessorMissing: c.kind(20, self)
    }
  }
}

extension Coder {
  /// An explanation for people. It is truncated if it is too long.
  func reason(_ reason: String) -> String {
    var length = 0
    let scalars = reason.unicodeScalars.prefix { scalar in
      length += UTF8.width(scalar)
      return length <= WireLimits.reason
    }
    return text(String(scalars), atMost: WireLimits.reason)
  }

  func result<T>(_ result: Result<T, ShardError>, blank: T, _ code: (T) -> T) -> Result<T, ShardError> {
    switch result {
    case .success(let success): optional(ShardError?.none).map { .failure($0) } ?? .success(code(success))
    case .failure(let refusal): optional(refusal).map { .failure($0) } ?? .success(code(blank))
    }
  }
}
