internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard

/// A read from the disk for the replica itself or for a follower, not for an edge.
enum Transfer {
  case entries(EntryFetch)
  case snapshot(SnapshotRead, isLast: Bool)
  /// An entry to compare with the one that another replica has sent.
  case comparison(HeldAppend)
  /// Entries to examine for deleted messages.
  case erasure
}

/// The reads that do not come from an edge, and the snapshot that arrives when this replica is far behind.
final class ReplicaTransfers {
  private let store: ReplicaStore
  private var reads: [(ticket: ReadTicket, transfer: Transfer)] = []
  /// The snapshot that is arriving from the leader, and its bytes so far.
  private var incoming: SnapshotMark?
  private var received = ByteBuffer()
  /// The complete snapshot, while the journal replaces the log by it.
  private var installing: (mark: SnapshotMark, state: ShardState)?
  /// A comparison of `installing` with nil would copy the state in each tick.
  private(set) var isInstalling = false

  init(_ store: ReplicaStore) { self.store = store }

  var isComparing: Bool { reads.contains { if case .comparison = $0.transfer { true } else { false } } }

  /// Begins the transfers that consensus has requested in `step`.
  func begin(
    _ step: borrowing RaftOutput, of group: inout RaftGroup, _ settings: ReplicaSettings, freeBytes: Int,
    at now: Instant, _ consensus: inout RaftOutput,
    into output: inout ReplicaOutput
  ) {
    for fetch in step.fetches {
      if let plan = store.log.plan(from: fetch.from, maximumBytes: fetch.maximumBytes) {
        read(plan, for: .entries(fetch), into: &output)
      } else {
        group.fetched(fetch, nil, at: now, into: &consensus)
      }
    }
    for part in step.snapshotReads {
      if let (plan, isLast) = store.log.snapshotPlan(part.state, at: part.position, maximumBytes: part.maximumBytes) {
        read(plan, for: .snapshot(part, isLast: isLast), into: &output)
      } else {
        group.snapshotRead(part, nil, isLast: false, at: now, into: &consensus)
      }
    }
    for piece in step.snapshotWrites {
      if !receive(piece, hardState: group.hardState, settings, freeBytes: freeBytes, into: &output.disk) {
        group.snapshotInstallFailed(piece.mark)
      }
    }
  }

  func read(_ plan: ReadPlan, for transfer: Transfer, into output: inout ReplicaOutput) {
    reads.append((store.read(plan, into: &output), transfer))
  }

  /// Returns nil if the read was not a transfer.
  func complete(_ ticket: ReadTicket) -> Transfer? {
    reads.firstIndex { $0.ticket == ticket }.map { reads.remove(at: $0).transfer }
  }

  func cancelReads() { reads.removeAll() }

  /// Adds a piece of the leader's snapshot. The last one replaces the log. Returns false if the snapshot cannot be
  /// used.
  private func receive(
    _ piece: SnapshotWrite, hardState: HardState, _ settings: ReplicaSettings, freeBytes: Int,
    into output: inout JournalOutput
  ) -> Bool {
    let mark = piece.mark
    if piece.position == 0 {
      incoming = mark
      received = ByteBuffer()
    }
    guard incoming == mark, received.count == piece.position else { return false }
    received.append(piece.bytes)
    guard piece.isLast else { return true }
    incoming = nil
    let body = exchange(&received, with: ByteBuffer()).freeze()
    guard case .success(let known) = ReplicaSnapshot.decode(body, tables: settings.emptyTables),
      known.state.applied == mark.state
    else {
      return false
    }
    installing = (mark, known.state)
    isInstalling = true
    store.log.reset(
      after: mark.base.offset, snapshot: Snapshot(offset: mark.state, body: body), hardState: hardState,
      freeBytes: freeBytes, into: &output)
    return true
  }

  /// Call this when the journal has emptied the log, or has refused to. Returns the snapshot for which it was asked to,
  /// if that was the reason.
  func endInstalling() -> (mark: SnapshotMark, state: ShardState)? {
    isInstalling = false
    return installing.take()
  }
}
