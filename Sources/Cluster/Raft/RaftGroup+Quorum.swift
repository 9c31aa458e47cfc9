public import Core

/// Whether a leader can still act as one: check-quorum (§6.2) and leases (§6.4.1).
extension RaftGroup {
  /// Returns whether enough members have answered recently.
  ///
  /// If not, the leader is cut off: it cannot commit anything, and steps down at the next tick. Reject publishes
  /// immediately.
  public func hasQuorum(at now: Instant) -> Bool {
    role == .leader
      && Instant(nanoseconds: followers.quorum(of: log.memberships, own: now.nanoseconds) { $0.heardAt.nanoseconds })
        + settings.minimumElectionTimeout > now
  }

  /// Returns whether no other leader can exist until `now`, so that this leader has everything that is committed.
  ///
  /// This is the case if a majority has answered a heartbeat that was sent less than an election timeout ago. These
  /// members vote for no one else during this time.
  public func hasLease(at now: Instant) -> Bool {
    guard role == .leader, committed >= leadershipStart, !hasForfeitedLease else { return false }
    let never = Int64.min / 2
    let leasedAt = followers.quorum(of: log.memberships, own: now.nanoseconds) { $0.leasedAt?.nanoseconds ?? never }
    return Instant(nanoseconds: leasedAt) + settings.minimumElectionTimeout > now + settings.leaseMargin
  }
}
