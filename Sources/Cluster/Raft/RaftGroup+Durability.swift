public import Core

/// Reports from the disk.
extension RaftGroup {
  /// Reports that the log is durable up to `offset`, written by writes of up to `generation`. Reports must be in order.
  public mutating func persisted(upTo offset: Offset, generation: UInt64, at now: Instant, into output: inout RaftOutput) {
    clock = now
    precondition(generation <= self.generation, "the write was never requested")
    var limit = min(offset, log.last)
    if !truncations.isEmpty { truncations.removeAll { $0.generation <= generation } }
    for cut in truncations { limit = min(limit, Offset(cut.from.value - 1)) }
    guard limit > durable else { return }
    durable = limit
    entryCache.evict(durable: durable)
    if role == .leader {
      commitReplicatedEntries(into: &output)
    } else {
      acknowledge(atOnce: false, into: &output)
    }
  }

  /// Reports that the entries up to `offset` can be read from the disk. A leader without followers then does not keep them in memory.
  public mutating func readable(upTo offset: Offset) {
    if role == .leader, followers.isEmpty { entryCache.evict(durable: offset, downTo: 0) }
  }

  /// Reports that the term and vote are durable.
  public mutating func hardStateSaved(_ state: HardState, at now: Instant, into output: inout RaftOutput) {
    clock = now
    // If a newer term or vote is being saved, pending promises depend on that one.
    guard state == hardState, !isHardStateDurable else { return }
    isHardStateDurable = true
    voteIsDurable(into: &output)
    acknowledge(atOnce: hasPendingReply, into: &output)
  }

  /// As a leader: the offset up to which all members have the log on their disks.
  public var offsetOnAllMembers: Offset { followers.reduce(durable) { min($0, $1.match) } }

  /// Reports that the log was trimmed up to `offset`. These entries must be applied and in the snapshot.
  public mutating func compacted(upTo offset: Offset) {
    precondition(offset <= committed, "an entry that is not committed was trimmed")
    log.compact(upTo: offset)
    memberships.compact(upTo: offset)
  }

  /// Reports that a snapshot of the state at `offset` is durable and can be read.
  public mutating func snapshotTaken(_ offset: Offset) {
    snapshot = max(snapshot ?? offset, offset)
  }
}
