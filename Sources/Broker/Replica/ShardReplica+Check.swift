public import Core
public import Journal
internal import Raft
internal import ShardAPI

/// The results of reads from the disk, the check of the files, and what follows from damage that either finds.
extension ShardReplica {
  /// Whether a read for the check of the files is in progress.
  public var isChecking: Bool { check.isReading }

  /// Requests the next read for the check of the files, if one is due. Returns its size. The owner sets the pace, for
  /// all its shards together.
  public func continueCheck(at now: Instant, into output: inout ReplicaOutput) -> Int? {
    mayCheck ? check.readNext(at: now, into: &output) : nil
  }

  var mayCheck: Bool { isParticipating && !transfers.isInstalling && !maintenance.isClosing }

  /// Handles the result of a read from the disk.
  public func readCompleted(
    _ ticket: ReadTicket, _ result: Result<CheckedRead, DiskError>, at now: Instant, wall: WallTime,
    into output: inout ReplicaOutput
  ) {
    clock = now
    _ = shardTime(of: wall)
    guard var read = store.finishRead(ticket, result) else { return }
    let wasForCheck = check.note(&read, at: now, into: &output)
    if case .damaged(let reason, let offset) = read.outcome, case .segment = read.plan.file {
      if !wasForCheck { damagedMembers.isDataNeeded = true }
      // The shard may depend on this replica's promise for an entry that is not committed yet.
      if offset > committed, !isOnlyReplica { beginRepair(.damaged(reason), isStored: true, into: &output) }
    }
    if !wasForCheck, !read.hasFailed || !failedReads.hold(read, at: now) { deliver(read, into: &output) }
    processEvents(into: &output)
  }

  private func deliver(_ read: FinishedRead, into output: inout ReplicaOutput) {
    guard let transfer = transfers.complete(read.ticket) else {
      return reader.resume(after: read, readContext, into: &output)
    }
    if isParticipating { finish(transfer, with: read, into: &output) }
  }

  func tickCheck(into output: inout ReplicaOutput) {
    for read in failedReads.removeDue(at: clock) { deliver(read, into: &output) }
    damagedMembers.expire(at: clock)
    guard mayCheck else { return }
    check.tick(at: clock, into: &output)
    guard let damage = check.segmentDamage else {
      guard isServing, !damagedMembers.isEmpty else { return }
      let unfit = unfitMembers
      guard damagedMembers.removeVote(in: &group, avoiding: unfit, at: clock, &consensus) else { return }
      if appendRefusal == nil { appendNonMessage(.noOp, body: ByteBuffer(), [], wall: features.time, into: &output) }
      return
    }
    let membership = group.membership
    if membership.learners.contains(settings.node), !membership.isJoint, group.isMembershipCommitted {
      return beginRepair(.damaged(damage), isStored: true, into: &output)
    }
    damagedMembers.report(to: group, at: clock, into: &output)
    if group.role == .leader {
      let unfit = unfitMembers
      damagedMembers.handOverLeadership(of: &group, avoiding: unfit, at: clock, &consensus)
    } else {
      damagedMembers.isDataNeeded = false
    }
  }
}
