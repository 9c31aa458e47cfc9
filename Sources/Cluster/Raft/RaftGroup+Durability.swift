public import Core

/// Changes of the log, and reports from the disk.
extension RaftGroup {
  /// Appends complete entries that follow `last`. If `cut` is set, it first truncates the log there. The caller has
  /// checked the entries.
  ///
  /// If `isWritten` is true, the owner appends them to its log itself.
  mutating func appendToLog(
    _ entries: Bytes, cut: Offset? = nil, isWritten: Bool = false, into output: inout RaftOutput
  ) {
    if let cut {
      counters.truncations += 1
      if log.truncate(from: cut) { membershipChanged(into: &output) }
    }
    let found = log.append(entries, partBytes: settings.maximumAppendBytes)
    if !isWritten {
      output.writes.append(LogWrite(truncateFrom: cut, entries: entries, last: log.last, generation: generation))
    }
    for (offset, membership) in found {
      log.memberships.append(membership, at: offset)
      membershipChanged(into: &output)
    }
  }

  /// Marks everything up to `offset` as committed.
  mutating func commit(upTo offset: Offset, into output: inout RaftOutput) {
    guard offset > committed else { return }
    received = max(received, offset)
    log.commit(upTo: offset, into: &output)
  }

  /// Reports that the log is durable up to `offset`, written by writes of up to `generation`. Reports must be in order.
  public mutating func persisted(
    upTo offset: Offset, generation: UInt64, at now: Instant, into output: inout RaftOutput
  ) {
    clock = now
    guard log.persisted(upTo: offset, generation: generation) else { return }
    if role == .leader {
      commitReplicatedEntries(into: &output)
    } else {
      acknowledge(atOnce: false, into: &output)
    }
  }

  /// Reports that the entries up to `offset` can be read from the disk. A leader without followers then does not keep
  /// them in memory.
  public mutating func readable(upTo offset: Offset) {
    if role == .leader, followers.isEmpty { log.entryCache.evict(durable: offset, downTo: 0) }
  }

  /// Reports that the term and vote are durable.
  public mutating func hardStateSaved(_ state: HardState, at now: Instant, into output: inout RaftOutput) {
    clock = now
    // The replica may have entered another term while the disk saved this one. Its promises then wait for that write.
    guard state == hardState, let since = savingSince.take() else { return }
    // After a slow sync, the deadline may have passed just when the vote can be sent. A new election would waste that
    // vote, so the time of the sync does not count.
    if leader == nil { electionDeadline = electionDeadline + min(now - since, settings.maximumElectionTimeout) }
    voteIsDurable(into: &output)
    acknowledge(atOnce: hasPendingReply, into: &output)
  }

  /// Reports that the log was trimmed up to `offset`. These entries must be applied and in the snapshot.
  public mutating func compacted(upTo offset: Offset) { log.compact(upTo: offset) }

  /// Reports that a snapshot of the state at `offset` is durable and can be read.
  public mutating func snapshotTaken(_ offset: Offset) {
    log.snapshot = max(log.snapshot ?? offset, offset)
  }
}
