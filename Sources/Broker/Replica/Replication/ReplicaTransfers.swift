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
  /// Entries for the `Eraser`.
  case erasure
}

/// Manages the disk reads that do not come from an edge, and receives the leader's snapshot when this replica is far
/// behind.
final class ReplicaTransfers {
  private let store: ReplicaStore
  private var reads: [(ticket: ReadTicket, transfer: Transfer)] = []
  /// The snapshot that is arriving from the leader, and its pieces so far.
  private var incoming: SnapshotMark?
  private var received: (pieces: [Bytes], bytes: Int) = ([], 0)
  /// After the last piece. The result is nil if the snapshot cannot be used.
  private var decoding: (mark: SnapshotMark, result: Computation<(file: Snapshot, state: ShardState)?>)?
  /// The complete snapshot, while the journal replaces the log by it.
  private var installing: (mark: SnapshotMark, state: ShardState)?
  /// True from the last piece on.
  private(set) var isInstalling = false

  init(_ store: ReplicaStore) { self.store = store }

  var isComparing: Bool { reads.contains { if case .comparison = $0.transfer { true } else { false } } }

  /// Begins the transfers that consensus has requested in `step`.
  func begin(
    _ step: borrowing RaftOutput, of group: inout RaftGroup, _ settings: ReplicaSettings, at now: Instant,
    _ consensus: inout RaftOutput, into output: inout ReplicaOutput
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
    for piece in step.snapshotWrites where !receive(piece, settings) { group.snapshotInstallFailed(piece.mark) }
  }

  @discardableResult func read(_ plan: ReadPlan, for transfer: Transfer, into output: inout ReplicaOutput) -> ReadTicket
  {
    let ticket = store.read(plan, into: &output)
    reads.append((ticket, transfer))
    return ticket
  }

  /// Returns nil if the read was not a transfer.
  func complete(_ ticket: ReadTicket) -> Transfer? {
    reads.firstIndex { $0.ticket == ticket }.map { reads.remove(at: $0).transfer }
  }

  func cancelReads() { reads.removeAll() }

  /// Adds a piece of the leader's snapshot. Returns false if it does not continue the earlier ones.
  private func receive(_ piece: SnapshotWrite, _ settings: ReplicaSettings) -> Bool {
    let mark = piece.mark
    if piece.position == 0 {
      incoming = mark
      received = ([], 0)
    }
    guard incoming == mark, received.bytes == piece.position else { return false }
    received.pieces.append(piece.bytes.compacted)
    received.bytes += piece.bytes.count
    guard piece.isLast else { return true }
    incoming = nil
    isInstalling = true
    var pieces = exchange(&received.pieces, with: [])
    let tables = settings.emptyTables
    let result = store.compute(bytes: received.bytes) { () -> (file: Snapshot, state: ShardState)? in
      let body = Bytes(joining: exchange(&pieces, with: []))
      guard case .success(let known) = ReplicaSnapshot.decode(body, tables: tables), known.state.applied == mark.state
      else { return nil }
      return (Snapshot(offset: mark.state, body: body), known.state)
    }
    decoding = (mark, result)
    return true
  }

  /// Replaces the log by the received snapshot, as soon as that is decoded.
  func installIfDecoded(in group: inout RaftGroup, isWanted: Bool, freeBytes: Int, into output: inout JournalOutput) {
    guard let (mark, result) = decoding, let decoded = result.removeResult() else { return }
    decoding = nil
    // The journal can put a snapshot after its log only if no write is in progress. Otherwise the snapshot is dropped,
    // and the leader sends it again.
    let isBusy =
      mark.keepsLog && (store.log.isWritingSnapshot || store.log.durable < store.lastAppended || !store.queue.isEmpty)
    guard isWanted, !isBusy, let (file, state) = decoded else {
      isInstalling = false
      return group.snapshotInstallFailed(mark)
    }
    precondition(state.applied == mark.state, "consensus and the state would continue at different offsets")
    installing = (mark, state)
    guard !mark.keepsLog else { return store.log.adopt(file, into: &output) }
    store.log.reset(
      after: mark.base.offset, snapshot: file, hardState: group.hardState, freeBytes: freeBytes, into: &output)
  }

  func isAdopting(_ snapshot: Offset) -> Bool {
    installing.map { $0.mark.keepsLog && $0.mark.state == snapshot } ?? false
  }

  /// Call this when the journal has emptied the log or adopted a snapshot, or has refused to. Returns the received
  /// snapshot, or nil if the log was emptied for a repair.
  func endInstalling() -> (mark: SnapshotMark, state: ShardState)? {
    isInstalling = false
    return installing.take()
  }
}
