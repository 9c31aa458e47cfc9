internal import Core

/// Sending a snapshot to a follower that needs entries from before the start of the log (§5.3).
extension FollowerSet {
  mutating func beginSnapshot(
    _ index: Int, keepsLog: Bool = false, from log: borrowing RaftLog, at now: Instant, _ counters: inout RaftCounters,
    into output: inout RaftOutput
  ) {
    guard let state = log.snapshot, state >= max(log.base.offset, log.memberships.endOfVote(of: progress[index].node))
    else {
      output.facts.append(.snapshotNeeded(progress[index].node))
      // The reply to a later heartbeat triggers the next attempt.
      progress[index].probedAt = now
      return
    }
    counters.snapshotsBegun += 1
    let mark = SnapshotMark(state: state, base: log.base, membership: log.memberships.base, keepsLog: keepsLog)
    readChunk(index, SnapshotTransfer(mark: mark), into: &output)
  }

  private mutating func readChunk(_ index: Int, _ transfer: SnapshotTransfer, into output: inout RaftOutput) {
    var transfer = transfer
    transfer.isReading = true
    progress[index].mode = .snapshot(transfer)
    output.snapshotReads.append(
      SnapshotRead(
        follower: progress[index].node, state: transfer.mark.state, position: transfer.position,
        maximumBytes: settings.snapshotChunkBytes, term: term))
  }

  /// See `RaftGroup.snapshotRead`.
  mutating func snapshotRead(
    _ read: SnapshotRead, _ bytes: Bytes?, isLast: Bool, from log: inout RaftLog, at now: Instant,
    into output: inout RaftOutput
  ) {
    guard read.term == term, let index = index(of: read.follower),
      case .snapshot(var transfer) = progress[index].mode, transfer.isReading, transfer.mark.state == read.state,
      transfer.position == read.position
    else { return }
    guard let bytes else {
      if log.snapshot == read.state { log.snapshot = nil }
      progress[index].probe(after: progress[index].match, base: log.base.offset)
      progress[index].probedAt = now
      return
    }
    transfer.isReading = false
    transfer.sentAt = now
    transfer.total = isLast ? transfer.position + bytes.count : nil
    progress[index].mode = .snapshot(transfer)
    let chunk = SnapshotChunk(
      term: term, mark: transfer.mark, position: transfer.position, bytes: bytes, isLast: isLast)
    output.send(.snapshotChunk(chunk), to: progress[index].node)
  }

  mutating func handle(_ reply: SnapshotReply, of index: Int, into output: inout RaftOutput) {
    guard case .snapshot(var transfer) = progress[index].mode, transfer.mark.state == reply.state, reply.received >= 0
    else { return }
    if let total = transfer.total, reply.received >= total {
      // The follower has all of it. When it is installed, the reply to an append or a heartbeat shows that.
      transfer.position = total
      progress[index].mode = .snapshot(transfer)
      return
    }
    if transfer.isReading, transfer.position == reply.received { return }
    transfer.position = reply.received
    transfer.total = nil
    readChunk(index, transfer, into: &output)
  }

  /// Sends a chunk again if there was no reply for a long time. If all chunks were sent, it sends an empty one as a
  /// query.
  mutating func retrySnapshot(_ index: Int, at now: Instant, into output: inout RaftOutput) {
    guard case .snapshot(var transfer) = progress[index].mode, !transfer.isReading, let sentAt = transfer.sentAt,
      now - sentAt >= settings.maximumElectionTimeout
    else { return }
    guard let total = transfer.total, transfer.position == total else {
      return readChunk(index, transfer, into: &output)
    }
    transfer.sentAt = now
    progress[index].mode = .snapshot(transfer)
    let probe = SnapshotChunk(term: term, mark: transfer.mark, position: total, bytes: Bytes(), isLast: true)
    output.send(.snapshotChunk(probe), to: progress[index].node)
  }
}
