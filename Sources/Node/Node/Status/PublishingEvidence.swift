internal import Core
internal import Replica
internal import ShardAPI

/// Tracks which shards have recently confirmed a commit to this node.
///
/// Node reports cover only the faults that somebody anticipated, so after any other fault the status would still claim
/// that publishing works. The status therefore makes that claim only with end-to-end evidence, which takes the same
/// path as a publish: through a router and a link to the shard's leader. See `CommitProof`.
///
/// Real publishes overrule the requests in both directions. A congested link can let a small request through now and
/// then while publishes time out, so a shard is unproven if a publish has waited for it longer than `timeout`. On a very
/// slow disk, a request can wait longer than the publishes that follow it, so an accepted publish replaces a late answer.
struct PublishingEvidence {
  /// What one event loop knows. Only the first loop sends requests, but every loop publishes.
  struct Report: Sendable {
    /// A publish has waited too long, or the last request was refused and no confirmation is left.
    fileprivate var failing: [ShardID] = []
    /// The confirmation is late.
    fileprivate var overdue: [ShardID] = []
    fileprivate var accepting: [ShardID] = []

    init() {}
  }

  private struct Shard {
    /// When the last confirmation expires, which is `timeout` after the next request is due.
    var provenUntil = Instant.zero
    var askedAt = Instant.zero
    /// When to send the next request. Nil while one is pending: the router answers every request, at the latest when a
    /// publish would time out.
    var askAt: Instant? = .zero
    var hasAnswered = false
    var hasRefused = false
  }

  /// How long an answer may take. An election ends sooner.
  static let timeout = TimeSpan.seconds(5)
  /// For how long after its arrival an accepted publish counts. A publish that took almost `timeout` still covers the
  /// second in which its client may look at the status.
  static let validityOfPublish = TimeSpan(nanoseconds: timeout.nanoseconds + TimeSpan.seconds(1).nanoseconds)
  private static let owner = Ticket.Owner.feature(ProofRequest.feature)

  /// How long a starting node waits for the first answers before it is ready without them.
  private static let timeoutAtStart = TimeSpan.seconds(2)

  private var shards: [Shard] = []
  /// Whether any shard has ever confirmed a commit.
  private(set) var hasConfirmation = false

  private var interval: TimeSpan { TimeSpan(nanoseconds: ProofRequest.validity(shards: shards.count).nanoseconds / 2) }

  /// Returns the requests that are due. `map` has the shards that the router knows.
  mutating func requests(for map: ShardMap, at now: Instant) -> [(shard: ShardID, request: ShardRequest)] {
    while shards.count < map.count {
      // Requests wait during a split, so the evidence of the parent holds for the child.
      let parent = map.origin(of: ShardID(shards.count))?.parent
      shards.append(Shard(provenUntil: parent.map { shards[$0.index].provenUntil } ?? .zero))
    }
    return shards.indices.compactMap { index in
      guard let due = shards[index].askAt, now >= due else { return nil }
      shards[index].askAt = nil
      shards[index].askedAt = now
      let request = ShardRequest(
        edge: EdgeLoopID(0), ticket: Ticket(Self.owner, UInt32(index)),
        .feature(FeatureRequest(ProofRequest(), .repeated)))
      return (ShardID(index), request)
    }
  }

  /// Returns false if the reply is for somebody else.
  mutating func consume(_ reply: ShardReply, at now: Instant) -> Bool {
    guard let answer = FeatureAnswer<ProofRequest>(reply) else { return false }
    let index = Int(answer.ticket.number)
    guard shards.indices.contains(index) else { return true }
    if case .success = answer.result {
      let askedAt = shards[index].askedAt
      // The next request cannot be sent before this answer, and needs its full timeout on a slow disk. But a late
      // answer may have spent that time in a link, so it proves nothing about the present.
      let nextAt = now - askedAt < Self.timeout ? max(now, askedAt + interval) : askedAt + interval
      shards[index] = Shard(provenUntil: nextAt + Self.timeout, askAt: nextAt)
      hasConfirmation = true
    } else {
      shards[index].askAt = now + TimeSpan(nanoseconds: interval.nanoseconds / 10)
      shards[index].hasRefused = true
    }
    shards[index].hasAnswered = true
    return true
  }

  /// Whether a starting node should still wait for its first answers before it reports that it is ready. Otherwise a
  /// script that waits for readiness could get a status that says publishing is stopped.
  func isAwaited(after uptime: TimeSpan) -> Bool {
    uptime < Self.timeoutAtStart && (shards.isEmpty || !shards.allSatisfy(\.hasAnswered))
  }

  func report(at now: Instant, stalled: [ShardID], accepting: [ShardID]) -> Report {
    var report = Report()
    report.failing = stalled
    report.accepting = accepting
    for (index, shard) in shards.enumerated() where now >= shard.provenUntil {
      if shard.hasRefused { report.failing.append(ShardID(index)) } else { report.overdue.append(ShardID(index)) }
    }
    return report
  }

  /// The shards for which the event loops of a node have no evidence.
  static func unproven(in reports: [Report]) -> [ShardID] {
    let late = Set(reports.flatMap(\.overdue)).subtracting(reports.flatMap(\.accepting))
    return late.union(reports.flatMap(\.failing)).sorted()
  }
}
