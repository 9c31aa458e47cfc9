/// Deliberate mistakes for tests, which must detect them. Never set them elsewhere.
package struct RaftFaults: OptionSet, Hashable, Sendable {
  package let rawValue: UInt16
  package init(rawValue: UInt16) { self.rawValue = rawValue }

  /// A replica sends its vote before the vote is durable, and does not save it.
  package static let voteNotSaved = RaftFaults(rawValue: 1 << 0)
  /// A leader commits entries of earlier terms because a majority has them (figure 3.7).
  package static let oldTermCommittedByCounting = RaftFaults(rawValue: 1 << 1)
  /// A follower keeps its conflicting entries instead of removing them.
  package static let conflictNotTruncated = RaftFaults(rawValue: 1 << 2)
  /// Entries that were read when the log was opened count as durable, although they were never synced.
  package static let unsyncedLogVotedWith = RaftFaults(rawValue: 1 << 3)
  /// A follower acknowledges entries when it has received them, before they are durable.
  package static let acknowledgedBeforeDurable = RaftFaults(rawValue: 1 << 4)
  /// A leader counts itself for entries that its own disk has not written yet.
  package static let ownWriteCountedEarly = RaftFaults(rawValue: 1 << 5)
  /// A voter does not compare the log of the candidate with its own.
  package static let staleLogElected = RaftFaults(rawValue: 1 << 6)
  /// In a joint membership, the majority of the new voters decides alone.
  package static let jointMajorityForgotten = RaftFaults(rawValue: 1 << 7)
  /// The members are replaced in one step, without a joint membership.
  package static let membershipNotJoint = RaftFaults(rawValue: 1 << 8)
  /// Learners count for a majority.
  package static let learnersCounted = RaftFaults(rawValue: 1 << 9)
  /// The state of a snapshot is installed without its position. Consensus continues where the old log ended.
  package static let snapshotPositionForgotten = RaftFaults(rawValue: 1 << 10)
  /// A late report of a write counts for entries that were truncated in the meantime.
  package static let lateReportBelieved = RaftFaults(rawValue: 1 << 11)
  /// A replica votes for a candidate although it has just heard from a leader.
  package static let leaderForgotten = RaftFaults(rawValue: 1 << 12)
  /// A leader keeps its lease after it has asked another replica to campaign.
  package static let leaseKeptInTransfer = RaftFaults(rawValue: 1 << 13)

  /// The members are changed without checking that the future voters can be reached.
  package static let membersNotAsked = RaftFaults(rawValue: 1 << 14)

  package static let all = RaftFaults(rawValue: (1 << 15) - 1)
}
