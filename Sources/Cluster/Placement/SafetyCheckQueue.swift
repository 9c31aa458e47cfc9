public import Core

/// Requests that wait until a broker can be stopped without endangering a shard.
///
/// What a node knows about others is a few seconds old, so a broker that just lost power still counts as healthy.
/// Therefore the answer is `safe` only if nothing was missing for `confirmationTime` after the request, and if every
/// replica has on disk what was committed at the start of that time.
public struct SafetyCheckQueue<Request> {
  /// Longer than it takes until a leader notices a silent broker (1 s), reports it (1 s), and the report reaches the
  /// edges (1 s).
  public var confirmationTime = TimeSpan.seconds(4)
  /// How old the offsets in a report can be. Only a report that arrives this long after a request covers everything
  /// that was committed at the time of the request.
  private static var reportAge: TimeSpan { .milliseconds(2250) }

  public enum Answer: Sendable, Equatable {
    case safe
    /// The reasons, as sentences without a full stop.
    case unsafe([String])
  }

  private struct Waiting {
    let request: Request
    let deadline: Instant
    /// When the current safe period started, and what each shard had committed then.
    var safe: (since: Instant, committed: [ShardID: Offset])?
  }

  private var waiting: [Waiting] = []

  public init() {}

  public var isEmpty: Bool { waiting.isEmpty }

  /// Adds a request. The queue has no limit of its own, because any client may ask, and could fill it to block an
  /// operator's upgrade. Each request holds a connection, and connections are limited.
  public mutating func add(_ request: Request, until deadline: Instant) {
    waiting.append(Waiting(request: request, deadline: deadline))
  }

  public mutating func removeAll(where isGone: (Request) -> Bool) { waiting.removeAll { isGone($0.request) } }

  /// Checks the requests against the current health, and removes and returns those that have an answer.
  public mutating func evaluate(_ health: ClusterHealth, at now: Instant) -> [(request: Request, answer: Answer)] {
    var answers: [(request: Request, answer: Answer)] = []
    var remaining: [Waiting] = []
    let committed = health.progress.mapValues(\.committed)
    for var entry in waiting {
      if let answer = evaluate(health, committed, for: &entry, at: now) {
        answers.append((entry.request, answer))
      } else {
        remaining.append(entry)
      }
    }
    waiting = remaining
    return answers
  }

  private func evaluate(
    _ health: ClusterHealth, _ committed: [ShardID: Offset], for entry: inout Waiting, at now: Instant
  ) -> Answer? {
    guard health.isSafeToContinue else {
      entry.safe = nil
      let reasons = health.reasons.isEmpty ? ["a shard is moving replicas between brokers"] : health.reasons
      return now >= entry.deadline ? .unsafe(reasons) : nil
    }
    var safe = entry.safe ?? (now, [:])
    if now - safe.since <= Self.reportAge { safe.committed = committed }
    entry.safe = safe
    // A request that arrives in a safe period gets the full confirmation, even past its deadline.
    guard now - safe.since >= confirmationTime else { return nil }
    let behind = safe.committed.filter { shard, offset in health.progress[shard].map { $0.replicated < offset } ?? true
    }.count
    if behind == 0 { return .safe }
    return now >= entry.deadline
      ? .unsafe(["replicas of \(behind) \(behind == 1 ? "shard" : "shards") lack part of the log"]) : nil
  }
}
