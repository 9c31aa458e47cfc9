public import Core

/// A snapshot that is being received.
struct IncomingSnapshot {
  let mark: SnapshotMark
  var received = 0
  /// Whether all of it was received and the disk is installing it.
  var isInstalling = false
}

/// Sending a snapshot to a follower that needs entries from before the start of the log (§5.3).
extension RaftGroup {
  mutating func beginSnapshot(_ index: Int, into output: inout RaftOutput) {
    guard let state = snapshot, state >= max(log.base.offset, memberships.endOfVote(of: followers[index].node)) else {
      output.facts.append(.snapshotNeeded(followers[index].node))
      // The reply to a later heartbeat triggers the next attempt.
      followers[index].probedAt = clock
      return
    }
    counters.snapshotsBegun += 1
    let mark = SnapshotMark(state: state, base: log.base, membership: memberships.base)
    readChunk(index, SnapshotTransfer(mark: mark), into: &output)
  }

  private mutating func readChunk(_ index: Int, _ transfer: SnapshotTransfer, into output: inout RaftOutput) {
    var transfer = transfer
    transfer.isReading = true
    followers[index].mode = .snapshot(transfer)
    output.snapshotReads.append(
      SnapshotRead(
        follower: followers[index].node, state: transfer.mark.state, position: transfer.position,
        maximumBytes: settings.snapshotChunkBytes, term: term))
  }

  /// Handles the result of a read: the bytes from `read.position` on, and whether they are the last ones.
  ///
  /// `bytes` is nil if the snapshot no longer exists. `snapshotTaken` must have reported a newer one.
  public mutating func snapshotRead(
    _ read: SnapshotRead, _ bytes: Bytes?, isLast: Bool, at now: Instant, into output: inout RaftOutput
  ) {
    clock = now
    guard role == .leader, read.term == term, let index = index(of: read.follower),
      case .snapshot(var transfer) = followers[index].mode, transfer.isReading, transfer.mark.state == read.state,
      transfer.position == read.position
    else { return }
    guard let bytes else {
      if snapshot == read.state { snapshot = nil }
      followers[index].probe(after: followers[index].match, base: log.base.offset)
      followers[index].probedAt = clock
      return
    }
    transfer.isReading = false
    transfer.sentAt = clock
    transfer.total = isLast ? transfer.position + bytes.count : nil
    followers[index].mode = .snapshot(transfer)
    let chunk = SnapshotChunk(term: term, mark: transfer.mark, position: transfer.position, bytes: bytes, isLast: isLast)
    send(.snapshotChunk(chunk), to: followers[index].node, into: &output)
  }

  mutating func handle(_ reply: SnapshotReply, fromFollower index: Int, into output: inout RaftOutput) {
    guard case .snapshot(var transfer) = followers[index].mode, transfer.mark.state == reply.state, reply.received >= 0 else { return }
    if let total = transfer.total, reply.received >= total {
      // The follower has all of it. When it is installed, the reply to an append or a heartbeat shows that.
      transfer.position = total
      followers[index].mode = .snapshot(transfer)
      return
    }
    if transfer.isReading, transfer.position == reply.received { return }
    transfer.position = reply.received
    transfer.total = nil
    readChunk(index, transfer, into: &output)
  }

  /// Sends a chunk again if there was no reply for a long time. If all chunks were sent, it sends an empty one as a query.
  mutating func retrySnapshot(_ index: Int, into output: inout RaftOutput) {
    guard case .snapshot(var transfer) = followers[index].mode, !transfer.isReading, let sentAt = transfer.sentAt,
      clock - sentAt >= settings.maximumElectionTimeout
    else { return }
    guard let total = transfer.total, transfer.position == total else { return readChunk(index, transfer, into: &output) }
    transfer.sentAt = clock
    followers[index].mode = .snapshot(transfer)
    let probe = SnapshotChunk(term: term, mark: transfer.mark, position: total, bytes: Bytes(), isLast: true)
    send(.snapshotChunk(probe), to: followers[index].node, into: &output)
  }

  mutating func handle(_ chunk: SnapshotChunk, from node: NodeID, into output: inout RaftOutput) {
    let base = chunk.mark.base
    let isNew = log.last == .zero && snapshot == nil
    if incomingSnapshot?.isInstalling != true {
      if base.offset <= provenCommitted, let own = log.term(at: base.offset), own != base.term {
        return dispute(at: log.base.offset, node, into: &output)
      }
      if !isNew, base.offset <= committed || log.term(at: base.offset) == base.term {
        // The log already contains this part. Everything before it is committed.
        incomingSnapshot = nil
        received = max(received, base.offset)
        commit(upTo: base.offset, into: &output)
        return acknowledge(atOnce: true, into: &output)
      }
      // The same leader has sent entries beyond the snapshot before, so this contradicts them.
      guard isNew || base.offset > received else { return reportContradiction(at: base.offset, node, into: &output) }
      if incomingSnapshot?.mark != chunk.mark { incomingSnapshot = IncomingSnapshot(mark: chunk.mark) }
    }
    guard var incoming = incomingSnapshot, incoming.mark == chunk.mark else { return }
    if !incoming.isInstalling, chunk.position == incoming.received, !chunk.bytes.isEmpty || chunk.isLast {
      output.snapshotWrites.append(
        SnapshotWrite(mark: chunk.mark, position: chunk.position, bytes: chunk.bytes, isLast: chunk.isLast))
      incoming.received += chunk.bytes.count
      incoming.isInstalling = chunk.isLast
      incomingSnapshot = incoming
    }
    let reply = SnapshotReply(term: term, state: chunk.mark.state, received: incoming.received)
    send(.snapshotReply(reply), to: node, into: &output)
  }

  /// Reports that the snapshot is durable and has replaced the log. `time` is the time of the newest entry in its state.
  public mutating func snapshotInstalled(_ mark: SnapshotMark, time: WallTime, at now: Instant, into output: inout RaftOutput) {
    clock = now
    guard let incoming = incomingSnapshot, incoming.isInstalling, incoming.mark == mark else { return }
    precondition(mark.base.offset >= committed, "the log already contains what is in the snapshot")
    counters.snapshotsInstalled += 1
    incomingSnapshot = nil
    log.reset(to: mark.base)
    entryCache.removeAll()
    noteTruncation(from: mark.base.offset.next)
    durable = mark.base.offset
    snapshot = mark.state
    provenCommitted = max(provenCommitted, mark.state)
    self.newestTime = max(self.newestTime, time)
    memberships = MembershipHistory(base: mark.membership, at: mark.base.offset)
    output.facts.append(.snapshotInstalled(mark))
    membershipChanged(into: &output)
    commit(upTo: mark.base.offset, into: &output)
    resetElectionTimer()
    acknowledge(atOnce: true, into: &output)
  }

  /// Reports that the disk could not store the snapshot. The old log is still there.
  public mutating func snapshotInstallFailed(_ mark: SnapshotMark) {
    if incomingSnapshot?.mark == mark { incomingSnapshot = nil }
  }
}
