internal import Core
internal import FeatureKit
internal import Feeds
internal import Journal
internal import Raft
internal import Shard

/// A read from the disk for consensus, not for an edge.
enum Transfer {
  case entries(EntryFetch, cuts: UInt64)
  case snapshot(SnapshotRead, isLast: Bool)
  /// An entry to compare with the one that another replica has sent.
  case comparison(HeldAppend, cuts: UInt64)
  /// Entries to examine for deleted messages.
  case erasure(cuts: UInt64)
}

/// A snapshot that is arriving from the leader.
struct ReceivedSnapshot: ~Copyable {
  var mark: SnapshotMark
  var bytes = ByteBuffer()
}

/// Reads for followers, and the snapshot that arrives when this replica is far behind.
extension ShardReplica {
  func begin(_ fetch: EntryFetch, into output: inout ReplicaOutput) {
    guard let plan = log.plan(from: fetch.from, maximumBytes: fetch.maximumBytes) else {
      return group.fetched(fetch, nil, at: clock, into: &consensus)
    }
    read(plan, for: .entries(fetch, cuts: log.counters.cuts), into: &output)
  }

  func begin(_ read: SnapshotRead, into output: inout ReplicaOutput) {
    guard let (plan, isLast) = log.snapshotPlan(read.state, at: read.position, maximumBytes: read.maximumBytes) else {
      return group.snapshotRead(read, nil, isLast: false, at: clock, into: &consensus)
    }
    self.read(plan, for: .snapshot(read, isLast: isLast), into: &output)
  }

  func read(_ plan: ReadPlan, for transfer: Transfer, into output: inout ReplicaOutput) {
    let ticket = pendingReads.nextTicket()
    transfers.append((ticket, transfer))
    output.reads.append(ReplicaRead(ticket: ticket, plan: plan))
  }

  /// Returns false if the read was not for consensus.
  func completeConsensusRead(_ ticket: ReadTicket, _ result: Result<CheckedRead, DiskError>, into output: inout ReplicaOutput) -> Bool {
    guard let index = transfers.firstIndex(where: { $0.ticket == ticket }) else { return false }
    let transfer = transfers.remove(at: index).transfer
    guard failure == nil, repair == nil else { return true }
    switch transfer {
    case .entries(let fetch, let cuts):
      let found = cuts == log.counters.cuts ? entries(of: result, into: &output) : nil
      group.fetched(fetch, found?.withEveryOffset(maximumBytes: fetch.maximumBytes), at: clock, into: &consensus)
    case .snapshot(let read, let isLast):
      // If the snapshot was replaced by a newer one or cannot be read, another one is sent.
      let bytes: Bytes? = if case .success(let found) = result { found.bytes } else { nil }
      group.snapshotRead(read, bytes, isLast: isLast, at: clock, into: &consensus)
    case .comparison(let held, let cuts):
      finishComparison(held, cuts == log.counters.cuts ? entries(of: result, into: &output)?.bytes : nil, into: &output)
    case .erasure(let cuts):
      eraseDeletedMessages(of: cuts == log.counters.cuts ? entries(of: result, into: &output) : nil, into: &output)
    }
    return true
  }

  private func entries(of result: Result<CheckedRead, DiskError>, into output: inout ReplicaOutput) -> ReadEntries? {
    guard case .success(let read) = result else { return nil }
    do throws(JournalDamage) {
      return try read.entries()
    } catch {
      handleDamage("\(error)", into: &output)
      return nil
    }
  }

  func handle(_ piece: SnapshotWrite, into output: inout ReplicaOutput) {
    if piece.position == 0 { incoming = ReceivedSnapshot(mark: piece.mark) }
    guard let received = incoming?.bytes.count, incoming!.mark == piece.mark, received == piece.position else {
      return group.snapshotInstallFailed(piece.mark)
    }
    incoming!.bytes.append(piece.bytes)
    guard piece.isLast, let snapshot = incoming.take() else { return }
    install(snapshot, into: &output)
  }

  /// Replaces the log by a complete snapshot.
  private func install(_ snapshot: consuming ReceivedSnapshot, into output: inout ReplicaOutput) {
    let mark = snapshot.mark
    let body = snapshot.bytes.freeze()
    guard case .success(let known) = ReplicaSnapshot.decode(body, tables: settings.emptyTables), known.state.applied == mark.state else {
      return group.snapshotInstallFailed(mark)
    }
    installing = (mark, known.state)
    log.reset(
      after: mark.base.offset, snapshot: Snapshot(offset: mark.state, body: body), hardState: group.hardState, into: &output.disk)
  }

  /// Continues after the log on the disk was emptied. It now starts after `base`.
  func logRestarted(after base: Offset, into output: inout ReplicaOutput) {
    while !queue.isEmpty { refuse(queue.removeFirst().pendingReplies, .unknownOutcome, into: &output) }
    flushAnswers(into: &output)
    pendingBytes = 0
    tail = RecentTail(limit: settings.recentTailBytes)
    comparison = nil
    erasure = Erasure()
    if let (mark, state) = installing {
      installing = nil
      self.state = state
      snapshots = SnapshotScheduler(lastOffset: mark.state, applied: mark.state, at: clock)
      group.snapshotInstalled(mark, time: state.time, at: clock, into: &consensus)
    } else {
      state = ShardState(tables: settings.emptyTables)
      snapshots = SnapshotScheduler(lastOffset: .zero, applied: .zero, at: clock)
      rejoinAfterWipe(into: &output)
    }
  }

  func logRestartRefused(into output: inout ReplicaOutput) {
    if let (mark, _) = installing {
      installing = nil
      group.snapshotInstallFailed(mark)
      beginRepair("the disk has no space for the log from the leader", into: &output)
    } else {
      repair?.isRestarting = false
    }
  }
}
