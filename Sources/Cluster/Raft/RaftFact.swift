public import Core

/// An event that the owner of a group may have to handle.
public enum RaftFact: Hashable, Sendable {
  /// Another replica leads, or no leader is known.
  case leaderChanged(NodeID?, term: Term)
  /// This replica leads and accepts proposals. Once the entry `opening` is committed, so are all entries of earlier
  /// leaders.
  case becameLeader(term: Term, opening: Offset)
  /// This replica no longer leads. Its proposals that are not committed may or may not be lost.
  case steppedDown(StepDownReason, term: Term)
  /// A membership is in force, but not yet committed. After a truncation, this is the previous one.
  case membershipChanged(Membership, at: Offset)
  /// A membership change is committed, or its joint step is.
  case membershipCommitted(Membership, at: Offset)
  /// A membership change that was `asking` has failed. The members are unchanged.
  case membershipChangeFailed(Membership, MembershipChangeResult)
  /// A leadership transfer has ended: the target has started an election, or the time is up.
  case transferEnded(to: NodeID, isTaken: Bool)
  /// The follower needs a snapshot, but none exists. Create one and call `snapshotTaken`.
  case snapshotNeeded(NodeID)
  /// A snapshot from the leader is installed. The state is that of `state`, and the log begins after `base`.
  case snapshotInstalled(SnapshotMark)
  /// The follower reports that it lacks entries which it has acknowledged. A delayed message can cause this, too.
  case acknowledgementContradicted(NodeID, acknowledged: Offset)
  /// The leader has another entry where this replica has a committed one.
  ///
  /// A majority has lost entries that it had acknowledged. This replica changes nothing and does not follow the leader.
  case disputed(at: Offset, from: NodeID)
  /// A majority follows the disputed leader, so the version of this replica is given up. The replica must stop.
  case diverged(at: Offset, from: NodeID)
  /// The leader contradicts its own messages, or there is a second leader in the same term. The message is rejected.
  case leaderContradictsItself(at: Offset, from: NodeID)
}

/// Why a replica has stopped being the leader.
public enum StepDownReason: Hashable, Sendable {
  /// Another replica has a newer term.
  case newerTerm
  /// No majority has answered for an election timeout.
  case lostQuorum
  /// The replica that was asked to take over has not done so. This replica begins a new term.
  case transferFailed
  /// The committed membership does not include this replica as a voter.
  case removed
  /// The group's owner has found that this replica cannot do the work of a leader.
  case resigned
}

/// Whether proposed entries were appended, and if not, why.
public enum ProposalResult: Hashable, Sendable {
  /// The entries are appended. They are committed when `committed` reaches `last`.
  case accepted(last: Offset)
  case notLeader(NodeID?)
  /// No majority answers, so the entries could not be committed.
  case noQuorum
  /// The leadership is being transferred. The new leader will be known soon.
  case transferring(to: NodeID)
  /// Too many entries are not committed yet.
  case overloaded
}

/// The result of a request to change the members of a group.
public enum MembershipChangeResult: Hashable, Sendable {
  case accepted(Offset)
  case notLeader(NodeID?)
  /// Another change is in progress, or the first entry of this leader is not committed yet.
  case busy
  /// The group already has this membership.
  case unchanged
  /// The membership has no voters or too many members.
  case invalid
  /// These nodes cannot vote yet, because they lack too many entries. Add them as learners first.
  case behind([NodeID])
  /// The future voters are asked whether they can be reached. The change begins when they have answered.
  case asking
  /// These nodes did not answer in time. Without them there would be no majority, or one of them would become a voter.
  case unanswered([NodeID])
}

/// Whether a leadership transfer has started, and if not, why.
public enum TransferResult: Hashable, Sendable {
  case started
  case notLeader(NodeID?)
  /// The target is not another voter, or it does not answer.
  case invalidTarget
  case busy
}
