internal import ShardAPI

/// Keeps the batches of each edge in order; see `BatchAttempt`.
///
/// A batch that the leader has refused counts as missing. If the refusal is lost on its way, the edge sends that batch
/// again, and it could then be stored after its successor. So the successor is stored only when the edge, which has
/// seen the refusal, sends it with another predecessor.
struct BatchOrder {
  /// For each edge, the last attempt that this leader has appended in its current term.
  private var lastAppended: [EdgeLoopID: UInt64] = [:]

  /// Nil if the batch may be appended now.
  func returned(_ attempt: BatchAttempt, from edge: EdgeLoopID) -> ReturnedBatch? {
    guard attempt.predecessor != 0 else { return nil }
    let last = lastAppended[edge, default: 0]
    return attempt.predecessor == last ? nil : ReturnedBatch(attempt: attempt.number, missingAfter: last)
  }

  mutating func appended(_ attempt: BatchAttempt, from edge: EdgeLoopID) { lastAppended[edge] = attempt.number }

  mutating func remove(_ edge: EdgeLoopID) { lastAppended[edge] = nil }
}
