internal import Core
internal import FeatureKit
internal import ShardAPI

/// The queries that a leader cannot answer at once. They are served round-robin by account, so an expensive query
/// delays no other user.
struct WaitingQuestions {
  struct Question {
    let subject: TableQuestion
    let requester: Requester
    let answering: HoldingTable.Answering
  }

  /// These wait until the leader has heard from all edges, because a count could be too low.
  private var early: [Question] = []
  private var queue = FairQueue<AccountID, Question>()
  private var totalBytes = 0
  /// For lookups only.
  private var bytes: [AccountID: Int] = [:]

  var isEmpty: Bool { queue.isEmpty }

  /// Returns false if there is no room.
  mutating func reserve(for question: TableQuestion, of account: AccountID) -> Bool {
    let own = bytes[account, default: 0]
    guard AccountID.hasRoom(used: totalBytes, own: own, limit: PresenceLimits.waitingBytes) else { return false }
    bytes[account] = own + question.size
    totalBytes += question.size
    return true
  }

  mutating func release(_ question: TableQuestion, of account: AccountID) {
    let own = bytes[account, default: 0] - question.size
    bytes[account] = own > 0 ? own : nil
    totalBytes -= question.size
  }

  mutating func add(_ question: Question, isEarly: Bool, _ shard: PresenceContext) {
    guard reserve(for: question.subject, of: question.requester.account) else {
      return shard.answer(question.requester, .failure(.overloaded))
    }
    if isEarly { early.append(question) } else { queue.append(question, for: question.requester.account) }
  }

  mutating func settle(after grace: Grace) {
    for question in early where question.subject.grace == grace {
      queue.append(question, for: question.requester.account)
    }
    early.removeAll { $0.subject.grace == grace }
  }

  /// Returns whether more work remains.
  mutating func answer(rows: Int, _ shard: PresenceContext) -> Bool {
    guard !queue.isEmpty, shard.meets(PresenceFeature.requirement) else { return false }
    var steps = min(rows, PresenceLimits.shardRows) * PresenceLimits.stepsPerRow
    while steps > 0, let question = queue.popFirst() {
      if let answer = question.answering(&steps) {
        finish(question, with: .success(answer), shard)
        steps -= PresenceLimits.stepsPerRow
      } else {
        queue.append(question, for: question.requester.account)
      }
    }
    return !queue.isEmpty
  }

  mutating func refuseAll(_ error: ShardError, _ shard: PresenceContext) {
    while let question = queue.popFirst() ?? early.popLast() { finish(question, with: .failure(error), shard) }
  }

  private mutating func finish(
    _ question: Question, with result: Result<PresenceAnswer, ShardError>, _ shard: PresenceContext
  ) {
    release(question.subject, of: question.requester.account)
    shard.answer(question.requester, result)
  }
}

extension TableQuestion {
  /// It waits until the table has settled after this grace. A list of members says instead that it is partial.
  var grace: Grace? {
    switch self {
    case .members: nil
    case .count, .totals: .counts
    case .page(let listing): listing.kind.grace
    case .summarize: .rosters
    }
  }

  /// Whether it looks at all rows of a kind.
  var isSearch: Bool {
    switch self {
    case .members(let request): request.filters.contains(where: \.hasWildcard)
    case .page: true
    case .count, .totals, .summarize: false
    }
  }

  /// About the memory that it needs while it waits.
  fileprivate var size: Int {
    switch self {
    case .members(let request): request.filters.reduce(16 * PresenceLimits.listedTopics) { $0 + 64 + $1.bytes.count }
    case .count(let questions): 256 + 2 * questions.packed.count
    case .totals: 256
    case .page: 16 * Glob.maximumLength
    case .summarize(let topics): topics.reduce(256) { $0 + 64 + $1.bytes.count }
    }
  }
}
