public import Core

/// Whether a leader can still act as one: check-quorum (§6.2) and leases (§6.4.1).
extension RaftGroup {
  /// Returns whether enough members have answered recently.
  ///
  /// If not, the leader is cut off: it cannot commit anything, and steps down at the next tick. Reject publishes immediately.
  public func hasQuorum(at now: Instant) -> Bool {
    role == .leader && Instant(nanoseconds: quorum(own: now.nanoseconds) { $0.heardAt.nanoseconds }) + settings.minimumElectionTimeout > now
  }

  /// Returns whether no other leader can exist until `now`, so that this leader has everything that is committed.
  ///
  /// This is the case if a majority has answered a heartbeat that was sent less than an election timeout ago. These members vote
  /// for no one else during this time.
  public func hasLease(at now: Instant) -> Bool {
    guard role == .leader, committed >= leadershipStart, !hasForfeitedLease else { return false }
    let never = Int64.min / 2
    let leasedAt = quorum(own: now.nanoseconds) { $0.leasedAt?.nanoseconds ?? never }
    return Instant(nanoseconds: leasedAt) + settings.minimumElectionTimeout > now + settings.leaseMargin
  }

  /// Returns the largest value that a majority reaches. In a joint membership, both majorities must reach it.
  func quorum<Value: FixedWidthInteger & BitwiseCopyable>(own: Value, _ value: (borrowing FollowerProgress) -> Value) -> Value {
    if followers.isEmpty { return own }
    let incoming = majority(membership.voters, own: own) { $0.isVoter ? value($0) : nil }
    guard membership.isJoint else { return incoming }
    return min(incoming, majority(membership.outgoing, own: own) { $0.isOutgoing ? value($0) : nil })
  }

  private func majority<Value: FixedWidthInteger & BitwiseCopyable>(
    _ voters: [NodeID], own: Value, _ value: (borrowing FollowerProgress) -> Value?
  ) -> Value {
    withUnsafeTemporaryAllocation(of: Value.self, capacity: voters.count) { values in
      var count = 0
      // The values are in descending order, so more than half of the nodes reach the middle one.
      func insert(_ value: Value) {
        var position = count
        while position > 0, values[position - 1] < value {
          values[position] = values[position - 1]
          position -= 1
        }
        values[position] = value
        count += 1
      }
      if voters.contains(node) { insert(own) }
      for index in followers.indices {
        if let value = value(followers[index]) { insert(value) }
      }
      precondition(count == voters.count, "the followers do not match the membership")
      return values[count / 2]
    }
  }
}
