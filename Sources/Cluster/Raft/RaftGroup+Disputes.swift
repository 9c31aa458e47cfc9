public import Core

/// A conflict with a leader whose log has a different entry at an offset that is committed on this replica.
struct Dispute {
  let leader: NodeID
  let term: Term
  /// The first entry that is known to differ.
  let offset: Offset
  let since: Instant
}

/// Decides which of two versions remains after a majority has lost acknowledged entries and elected a leader without
/// them.
///
/// ```
///   a leader contradicts a committed entry ──▶ disputed: this replica does not answer it and does not vote for it
///        a majority does the same          ──▶ the leader steps down, another one leads, and the old one has diverged
///        the leader stays                  ──▶ a majority follows it, so this replica has diverged
/// ```
extension RaftGroup {
  mutating func dispute(at offset: Offset, _ node: NodeID, into output: inout RaftOutput) {
    counters.refused += 1
    dispute = Dispute(leader: node, term: term, offset: offset, since: clock)
    if leader != nil {
      leader = nil
      output.facts.append(.leaderChanged(nil, term: term))
    }
    output.facts.append(.disputed(at: offset, from: node))
  }

  /// Returns whether messages from `node` as the leader of `term` are ignored.
  mutating func isDisputed(_ node: NodeID, _ term: Term, into output: inout RaftOutput) -> Bool {
    guard let dispute, dispute.leader == node, dispute.term == term, term == self.term else { return false }
    counters.refused += 1
    if clock - dispute.since >= settings.disputeTimeout {
      output.facts.append(.diverged(at: dispute.offset, from: node))
    }
    return true
  }

  /// Returns whether `node` is the disputed leader and still campaigns with the disputed log. If its last entry has a
  /// later term, its log has since come from another leader.
  func isDisputed(candidate node: NodeID, _ request: VoteRequest) -> Bool {
    dispute.map { $0.leader == node && request.last.term <= $0.term } ?? false
  }

  /// Reports that an entry in this message differs from the local entry with the same offset and term.
  ///
  /// The owner has compared the entries. The logs differ somewhere from `offset` on.
  public mutating func reject(
    _ append: AppendEntries, from node: NodeID, differingFrom offset: Offset, at now: Instant,
    into output: inout RaftOutput
  ) {
    clock = now
    if acceptLeader(node, term: append.term, into: &output) { dispute(at: offset, node, into: &output) }
  }
}
