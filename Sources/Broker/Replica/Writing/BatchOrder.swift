internal import ShardAPI

/// Keeps the batches of each edge in order when a replica begins to accept them, for example at the end of an election.
///
/// An edge sends a refused batch again. Its later batches, which are already in transit, must not be stored before that
/// one.
struct BatchOrder {
  /// The edges that had a batch refused, and will resend from their oldest batch.
  private var repeating: Set<EdgeLoopID> = []

  /// Returns why a batch is refused, or nil to accept it. `other` is a reason that currently applies to all batches.
  @inline(__always) mutating func refusal(_ other: ShardError?, from edge: EdgeLoopID, followsUnanswered: Bool)
    -> ShardError?
  {
    if let other, other.isRetryable {
      add(edge)
    } else if !repeating.isEmpty {
      if followsUnanswered, repeating.contains(edge) { return other ?? .electing }
      remove(edge)
    }
    return other
  }

  mutating func add(_ edge: EdgeLoopID) { repeating.insert(edge) }
  mutating func remove(_ edge: EdgeLoopID) { repeating.remove(edge) }
}
