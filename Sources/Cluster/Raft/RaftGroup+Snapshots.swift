public import Core

/// A snapshot that is being received.
struct IncomingSnapshot {
  let mark: SnapshotMark
  var received = 0
  /// Whether all of it was received and the disk is installing it.
  var isInstalling = false
}

/// Snapshots for a follower that needs entries from before the start of the log (§5.3).
extension RaftGroup {
  /// Whether a follower that responds still lacks chunks of a snapshot.
  public var isSendingSnapshot: Bool {
    followers.progress.contains { follower in
      guard case .snapshot(let transfer) = follower.mode else { return false }
      return transfer.total == nil && clock - follower.heardAt < settings.maximumElectionTimeout
    }
  }

  /// Handles the result of a read: the bytes from `read.position` on, and whether they are the last ones.
  ///
  /// `bytes` is nil if the snapshot no longer exists. `snapshotTaken` must have reported a newer one.
  public mutating func snapshotRead(
    _ read: SnapshotRead, _ bytes: Bytes?, isLast: Bool, at now: Instant, into output: inout RaftOutput
  ) {
    clock = now
    followers.snapshotRead(read, bytes, isLast: isLast, from: &log, at: now, into: &output)
  }

  mutating func handle(_ chunk: SnapshotChunk, from node: NodeID, into output: inout RaftOutput) {
    let base = chunk.mark.base
    let isNew = log.last == .zero && log.snapshot == nil
    if incomingSnapshot?.isInstalling != true, chunk.mark.keepsLog {
      // `requestState` has asked for this snapshot, and has left the whole log committed. But chunks can be late. If
      // the replica has reached that state since, it needs none. If it has uncommitted entries, they may differ from
      // the leader's, and must not stay below the new state.
      guard committed == log.last, max(log.last, log.snapshot ?? .zero) < chunk.mark.state else {
        incomingSnapshot = nil
        return acknowledge(atOnce: true, into: &output)
      }
      if incomingSnapshot?.mark != chunk.mark { incomingSnapshot = IncomingSnapshot(mark: chunk.mark) }
    } else if incomingSnapshot?.isInstalling != true {
      if base.offset <= log.provenCommitted, let own = log.term(at: base.offset), own != base.term {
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
    output.send(.snapshotReply(reply), to: node)
  }

  /// Reports that the snapshot is durable and has replaced the log. `time` is the time of the newest entry in its
  /// state.
  public mutating func snapshotInstalled(
    _ mark: SnapshotMark, time: WallTime, at now: Instant, into output: inout RaftOutput
  ) {
    clock = now
    guard let incoming = incomingSnapshot, incoming.isInstalling, incoming.mark == mark else { return }
    counters.snapshotsInstalled += 1
    incomingSnapshot = nil
    output.facts.append(.snapshotInstalled(mark))
    if mark.keepsLog {
      log.adopt(mark, time: time)
    } else {
      log.install(mark, time: time)
      membershipChanged(into: &output)
      commit(upTo: mark.base.offset, into: &output)
    }
    resetElectionTimer()
    acknowledge(atOnce: true, into: &output)
  }

  /// Reports that the disk could not store the snapshot. The old log is still there.
  public mutating func snapshotInstallFailed(_ mark: SnapshotMark) {
    if incomingSnapshot?.mark == mark { incomingSnapshot = nil }
  }
}
