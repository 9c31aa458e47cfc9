internal import Core
internal import Placement
internal import Raft

/// Transfers the leadership of a shard to a healthier broker. Raft alone would keep the leader, because heartbeats only
/// prove that it is running.
struct HandOver {
  /// How long a successor may take to catch up. The shard accepts no writes meanwhile. The time doubles with each
  /// failed attempt.
  private static var firstTimeout: TimeSpan { .milliseconds(500) }
  private static var longestTimeout: TimeSpan { .seconds(4) }
  /// The time from one attempt to the next, in multiples of the timeout, so that the shard serves most of the time.
  private static var attemptSpacing: Int64 { 4 }
  /// A leader that has a healthier alternative resigns if it has not committed its first entry within this time. It may
  /// be unable to read the entries that its followers lack.
  private static var longestOpening: TimeSpan { .seconds(5) }

  var healthierBrokers: [[NodeID]] = []
  private var timeout = HandOver.firstTimeout
  private var nextAttemptAt = Instant.zero
  private var openingSince: Instant?

  mutating func tick(
    _ group: inout RaftGroup, excluding unhealthy: [UnhealthyMember], at now: Instant, into output: inout RaftOutput
  ) {
    group.campaignsLast =
      !healthierBrokers.isEmpty && healthierBrokers.joined().contains(where: group.membership.isVoter)
    guard group.campaignsLast, group.role == .leader else {
      openingSince = nil
      // After a failed transfer, this replica campaigns and leads again. If that reset the timeout, a successor with a
      // slow disk would never get enough time.
      if group.role != .candidate { timeout = Self.firstTimeout }
      return
    }
    openingSince = group.isReadyToServe ? nil : openingSince ?? now
    if let openingSince, now - openingSince >= Self.longestOpening { return group.resign(at: now, into: &output) }
    guard now >= nextAttemptAt, let successor = successor(in: group.status, excluding: unhealthy),
      group.transferLeadership(to: successor, within: timeout, evenIfJoint: true, at: now, into: &output) == .started
    else { return }
    nextAttemptAt = now + TimeSpan(nanoseconds: Self.attemptSpacing * timeout.nanoseconds)
    timeout = min(TimeSpan(nanoseconds: 2 * timeout.nanoseconds), Self.longestTimeout)
  }

  /// Returns the healthy voter with the longest log, among the brokers with the smallest impairment.
  private func successor(in status: RaftStatus, excluding unhealthy: [UnhealthyMember]) -> NodeID? {
    let able = status.members.filter { member in member.isVoter && !unhealthy.contains { $0.node == member.node } }
    return healthierBrokers.lazy.compactMap { equals in
      able.filter { equals.contains($0.node) }.max { $0.match < $1.match }
    }.first?.node
  }
}
