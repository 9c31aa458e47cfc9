public import Core

/// Handling the messages of a leader: log replication (§3.5).
extension RaftGroup {
  mutating func handle(_ append: AppendEntries, from node: NodeID, into output: inout RaftOutput) {
    // A snapshot is replacing the log, so there is no log to append to. The leader sends the entries again.
    guard incomingSnapshot?.isInstalling != true else { return }
    let previous = append.previous
    if previous.offset >= log.base.offset, log.term(at: previous.offset) != previous.term {
      guard previous.offset > log.base.offset else { return dispute(at: previous.offset, node, into: &output) }
      guard previous.offset > received else { return reportContradiction(at: previous.offset, node, into: &output) }
      // The logs differ here. Even if this entry is committed, it is too early for a dispute, which must name the first
      // difference. After the rejection, the leader goes back to where the logs agree, and its next entry shows that.
      let hint = log.terms.newest(upTo: previous.offset, termAtMost: previous.term) ?? log.base.offset
      let position = LogPosition(offset: hint, term: log.term(at: hint) ?? log.base.term)
      let rejection = AppendRejection(term: term, rejected: previous.offset, hint: position)
      return output.send(.appendRejection(rejection), to: node)
    }
    guard let (known, last, erased) = log.knownPrefix(of: append) else {
      return reportContradiction(at: previous.offset, node, into: &output)
    }
    let isNew = known < last
    if isNew {
      // The entries may share a network buffer with much larger ones of other shards. Without a copy, the cache would
      // keep that whole buffer alive.
      let entries = append.entries.entries(from: known.next).compacted
      let (first, firstTerm) = entries.withUnsafeBytes { memory in
        let entry = RecordView(trusting: memory.baseAddress!)
        return (entry.offset, entry.term)
      }
      guard first > log.last || first > log.provenCommitted else { return dispute(at: first, node, into: &output) }
      // A leader never changes its own log. If it replaces an entry that it has sent before, it is faulty.
      guard first > received, first <= log.last || firstTerm >= log.terms.lastTerm else {
        return reportContradiction(at: first, node, into: &output)
      }
      let cut = first <= log.last ? first : nil
      guard erased <= max(known, log.snapshot ?? .zero) else {
        return requestState(cutting: cut, from: node, into: &output)
      }
      appendToLog(entries, cut: cut, into: &output)
    }
    received = max(received, min(last, log.last))
    commit(upTo: min(append.committed, received), into: &output)
    acknowledge(atOnce: append.isProbe || !isNew, into: &output)
  }

  /// Asks the leader for its state, because the leader has erased entries that this replica has not applied, for
  /// example during a downtime. Starting over could copy a year of messages after a minute of absence, and would forget
  /// acknowledged entries. So the replica keeps the entries that it shares with the leader, installs the newer state,
  /// and then continues its log.
  private mutating func requestState(cutting cut: Offset?, from node: NodeID, into output: inout RaftOutput) {
    if cut != nil { appendToLog(Bytes(), cut: cut, into: &output) }
    received = log.last
    // The leader erases only committed entries, and the rest of this log comes before one of them.
    commit(upTo: log.last, into: &output)
    let rejection = AppendRejection(term: term, rejected: log.last, hint: log.end, needsState: true)
    output.send(.appendRejection(rejection), to: node)
  }

  /// Returns the newest entry of the message that this replica also has, with the same offset and term, unless the
  /// entry was already compared in this term.
  ///
  /// Raft guarantees that both entries are equal (§3.5). They can differ only if a majority forgot its votes and
  /// elected two leaders in one term. `RaftGroup` cannot see that, so the owner compares the bytes before it passes the
  /// message on.
  public func sharedEntry(in append: AppendEntries) -> LogPosition? {
    guard append.term >= term, !append.entries.isEmpty else { return nil }
    let compared = append.term > term ? Offset.zero : received
    return log.newestShared(of: append.entries, after: compared)
  }

  /// Returns the first entry with the same term as the entry at `offset`, or `offset` if the entry is not in the log.
  public func startOfTerm(at offset: Offset) -> Offset { log.terms.startOfTerm(at: offset) ?? offset }

  mutating func reportContradiction(at offset: Offset, _ node: NodeID, into output: inout RaftOutput) {
    counters.refused += 1
    output.facts.append(.leaderContradictsItself(at: offset, from: node))
  }

  mutating func handle(_ heartbeat: Heartbeat, from node: NodeID, into output: inout RaftOutput) {
    // A snapshot is replacing the log, so there are no entries to apply.
    if incomingSnapshot?.isInstalling != true { commit(upTo: min(heartbeat.committed, received), into: &output) }
    let kept = isHardStateDurable ? acknowledgeableOffset : .zero
    let reply = HeartbeatReply(term: term, sentAt: heartbeat.sentAt, received: received, durable: kept)
    output.heartbeatReplies.append(AddressedHeartbeatReply(to: node, reply: reply))
  }

  /// The offset up to which the log matches that of the leader and is durable.
  ///
  /// A replica that may have forgotten a term acknowledges nothing. Otherwise a leader that this replica has helped to
  /// replace could still commit with its acknowledgement.
  private var acknowledgeableOffset: Offset {
    if abstains { return .zero }
    return min(durable, received)
  }

  /// Sends the durable offset to the leader, if it has changed or was requested.
  ///
  /// It waits until the term is durable. If the replica forgot the term, an older leader could truncate acknowledged
  /// entries.
  mutating func acknowledge(atOnce: Bool, into output: inout RaftOutput) {
    guard role == .follower, let leader else { return }
    guard isHardStateDurable else {
      hasPendingReply = hasPendingReply || atOnce
      return
    }
    let kept = acknowledgeableOffset
    guard atOnce || kept > acknowledged else { return }
    acknowledged = max(acknowledged, kept)
    hasPendingReply = false
    output.send(.appendReply(AppendReply(term: term, received: received, durable: kept)), to: leader)
  }
}
