package import Core
package import FeatureKit
package import Journal
internal import Raft
package import Shard

/// Reads what can be recovered from the files of a stopped replica: the state after its whole log, and the location of
/// each entry. It changes no file.
///
/// A replica learns of a commit with some delay, and saves that knowledge later still. So entries beyond its committed
/// offset may have been acknowledged to publishers, and are recovered like all others.
package struct SalvagedReplica {
  package enum Piece {
    /// Complete, checked, consecutive entries.
    case entries(JournalFileName, Range<Int>)
    case lost(ClosedRange<Offset>)
  }

  package private(set) var state: ShardState
  /// The log begins after this offset.
  package private(set) var start = Offset.zero
  /// All offsets after `start`, in order.
  package private(set) var pieces: [Piece] = []
  /// The term of the newest entry.
  package private(set) var term: UInt64 = 0
  /// The offset up to which the entries are known to be committed.
  package private(set) var committed = Offset.zero
  package private(set) var hasDiverged = false
  /// Descriptions of the known losses, for the operator.
  package private(set) var losses: [String] = []
  /// The entries that cannot be read.
  package private(set) var lostEntries: UInt64 = 0
  private var membership = Membership(voters: [])
  /// Some entries have not reached the state.
  private var hasIncompleteState = false
  private let shard: ShardID
  private let ancestry: [ShardID]
  /// The state has become that of a child, to which the rest of the log does not belong.
  private var hasLeftLog = false

  /// Reads the files of `shard` for the first shard of `ancestry`, which is the same one or a descendant.
  ///
  /// Throws a `DiskError` if files cannot be read, and a `ReplicaOpenError` if they are from a newer release.
  package init(disk: some Disk, of shard: ShardID, for ancestry: [ShardID], tables: FeatureTables) throws {
    self.shard = shard
    self.ancestry = ancestry
    state = ShardState(tables: tables)
    var disk = UnchangedDisk(files: disk)
    let intact = try examine(&disk)
    var salvage = try LogSalvage(disk: &disk)
    if let snapshot = salvage.snapshot { try load(snapshot, tables: tables) }
    // Segments before the first one of an intact log are left from a removal.
    if let intact { salvage.skip(to: intact.first) }
    start = (intact?.first ?? salvage.first).map { Offset($0.value - 1) } ?? .zero
    skipState(to: start)

    var last = start
    // What follows an intact log is a write that a crash has cut off. It was never acknowledged, so it is no loss.
    while !hasLeftLog, last.next != intact?.next, let finding = try salvage.next(disk: &disk) {
      switch finding {
      case .entries(let entries):
        pieces.append(.entries(salvage.place.file, salvage.place.end - entries.count..<salvage.place.end))
        last = try apply(entries)
      case .lost(let first, let through):
        lose(first...through)
        last = through
      }
    }
    // A replica that is being copied gets the snapshot first, and then the log up to it.
    if last < state.applied { lose(last.next...state.applied) }
    if lostEntries > 0 {
      losses.append("\(lostEntries) of the entries \(start.next) to \(state.applied) cannot be read")
    }
    if hasIncompleteState {
      losses.append("changes of current values, consumers, sessions, deletions and other state may be missing")
    }
  }

  /// False if the snapshot is from after a split that has given the wanted topics to the other half.
  package var hasWantedTopics: Bool {
    guard let half = state.half else { return true }
    return ancestry.first { $0.index < half.map.count } == half.shard
  }

  package func isVoter(_ node: NodeID) -> Bool { membership.isVoter(node) }

  /// Checks the files as a start of the broker would. Returns the bounds of the log, unless it is damaged.
  private mutating func examine(_ disk: inout some Disk) throws(ReplicaOpenError) -> (first: Offset, next: Offset)? {
    var settings = JournalSettings()
    settings.allowsNewLog = false
    do throws(DiskError) {
      let opening = try JournalLog.open(disk: &disk, settings: settings)
      committed = opening.log.provenCommitted
      hasDiverged = opening.log.divergence != nil
      guard case .corrupt(let damage) = opening.verdict else { return (opening.log.first, opening.log.next) }
      losses.append("\(damage)")
    } catch {
      guard error.kind != .newerRelease else { throw .newerRelease("\(error)") }
      losses.append("\(error)")
    }
    return nil
  }

  private mutating func load(_ snapshot: Snapshot, tables: FeatureTables) throws(ReplicaOpenError) {
    switch ReplicaSnapshot.decode(snapshot.body, tables: tables) {
    case .success(let known):
      state = known.state
      membership = known.outline.membership
      term = known.outline.runs.last?.term ?? known.outline.base.term
    case .failure(let problem):
      // The log takes the place of the snapshot, as far as it reaches.
      guard !problem.isFromNewerRelease else { throw .newerRelease("\(problem)") }
    }
  }

  /// Returns the offset of the last entry.
  private mutating func apply(_ entries: Bytes) throws -> Offset {
    try entries.withUnsafeBytes { memory in
      var last = Offset.zero
      for entry in RecordSequence(trusting: memory) where !hasLeftLog {
        last = entry.lastOffset
        if last > state.applied { try apply(entry) }
      }
      return last
    }
  }

  private mutating func apply(_ entry: RecordView) throws(ReplicaOpenError) {
    term = max(term, entry.term)
    if entry.kind == .membership, let changed = Membership(decoding: entry.body.bytes) { membership = changed }
    var outcomes: [CommandOutcome] = []
    do throws(ShardStateError) {
      guard let split = ShardSplit(in: entry), ancestry.contains(split.child) else {
        return try state.apply(entry, outcomes: &outcomes)
      }
      state = try state.child(applying: entry)
      hasLeftLog = split.child > shard
    } catch {
      guard !error.isFromNewerRelease else { throw .newerRelease("\(error)") }
      skipState(to: entry.lastOffset)
    }
  }

  private mutating func lose(_ offsets: ClosedRange<Offset>) {
    pieces.append(.lost(offsets))
    lostEntries += offsets.upperBound.value - offsets.lowerBound.value + 1
    skipState(to: offsets.upperBound)
  }

  private mutating func skipState(to offset: Offset) {
    guard offset > state.applied else { return }
    state.skip(to: offset)
    hasIncompleteState = true
  }
}

/// A disk that ignores all changes. Opening a journal normally prepares its files for writing, which salvaging must not
/// do.
private struct UnchangedDisk<Files: Disk>: Disk {
  var files: Files

  mutating func list() throws(DiskError) -> [DiskFile] { try files.list() }

  mutating func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer)
    throws(DiskError)
  {
    try files.read(name, at: position, count: count, into: &buffer)
  }

  func perform(_ operation: DiskOperation) {}
}
