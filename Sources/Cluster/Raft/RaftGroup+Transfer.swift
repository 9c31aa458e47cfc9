public import Core

/// A leadership transfer in progress. No proposals are accepted until the target has all entries and starts its
/// election.
struct LeadershipTransfer {
  let target: NodeID
  /// When the transfer is abandoned. This replica then continues to lead.
  let deadline: Instant
  var hasSentTimeoutNow = false
}

/// Transferring the leadership (§3.10).
extension RaftGroup {
  /// Transfers the leadership to `target`, or to the voter with the longest log. `RaftFact.transferEnded` reports the
  /// end.
  ///
  /// The target must store the rest of the log within `limit`, by default the minimum election timeout. During a joint
  /// membership the result is `busy`, unless `evenIfJoint` is set for a leader that cannot complete the change.
  public mutating func transferLeadership(
    to target: NodeID? = nil, within limit: TimeSpan? = nil, evenIfJoint: Bool = false, at now: Instant,
    into output: inout RaftOutput
  ) -> TransferResult {
    clock = now
    guard role == .leader else { return .notLeader(leader) }
    guard transfer == nil, evenIfJoint || !membership.isJoint else { return .busy }
    var chosen = followers.mostUpToDateVoter
    if let target { chosen = followers.index(of: target) }
    // A target that does not answer would block all proposals until the transfer is abandoned.
    guard let index = chosen, followers.progress[index].isVoter,
      followers.progress[index].heardAt + settings.minimumElectionTimeout > clock
    else {
      return .invalidTarget
    }
    transfer = LeadershipTransfer(
      target: followers.progress[index].node, deadline: clock + (limit ?? settings.minimumElectionTimeout))
    continueTransfer(index, into: &output)
    return .started
  }

  /// Stops leading without a successor. The others elect one when they miss the heartbeats.
  public mutating func resign(at now: Instant, into output: inout RaftOutput) {
    clock = now
    if role == .leader { becomeFollower(in: term, reason: .resigned, into: &output) }
  }

  /// Asks the target to start an election once it has the whole log.
  mutating func continueTransfer(_ index: Int, into output: inout RaftOutput) {
    guard let transfer, !transfer.hasSentTimeoutNow, transfer.target == followers.progress[index].node,
      followers.progress[index].match == log.last
    else { return }
    self.transfer?.hasSentTimeoutNow = true
    // The message can arrive at any time, so from now on another leader can be elected at any time in this term.
    hasForfeitedLease = true
    output.send(.timeoutNow(term: term), to: transfer.target)
  }
}
