public import Core
internal import FeatureKit
public import Journal
internal import Raft
internal import Shard

/// Why a node must not start with this shard. Other problems stop only the shard itself.
public enum ReplicaOpenError: Error, Sendable, CustomStringConvertible {
  case disk(DiskError)
  /// A newer release has written the log or the snapshot. The text gives details.
  case newerRelease(String)

  public var description: String {
    switch self {
    case .disk(let error): "\(error)"
    case .newerRelease(let text): text
    }
  }
}

/// Makes a replica from its files.
public enum ReplicaOpener {
  /// Opens the journal, reads the newest snapshot, and applies the log after it as far as it is known to be committed.
  /// Consensus starts with the ticks.
  ///
  /// The damaged log of a single replica is opened up to the damage. It can be read and not written. If there are other
  /// replicas, the log is copied from them. If the files of an existing log cannot be read at all, the replica refuses
  /// every request.
  ///
  /// `newborn` is the content of the only snapshot, if a birth has just written that.
  public static func open(
    _ settings: ReplicaSettings, journal: JournalSettings, disk: inout some Disk & ~Copyable, seed: UInt64,
    newborn: NewbornState? = nil, at now: Instant, into output: inout ReplicaOutput
  ) throws(ReplicaOpenError) -> ShardReplica {
    do throws(ReplicaOpenError) {
      return try recover(settings, journal: journal, disk: &disk, seed: seed, newborn, at: now, into: &output)
    } catch {
      guard case .disk(let cause) = error, cause.kind == .failed || cause.kind == .missing else { throw error }
      // If the log is just being created, the node must not start. It would go on as if the log and its first members
      // were stored, and each later start would find them lost.
      guard !journal.allowsNewLog, !settings.isClustered || settings.members.voters != [settings.node] else {
        throw error
      }
      let group = RaftGroup(
        settings.raft, hardState: HardState(), log: LogSummary(membership: Membership(voters: [])), seed: seed, at: now)
      let log = JournalLog.unavailable(cause, settings: journal)
      let store = ReplicaStore(
        settings, log: log, state: ShardState(tables: settings.emptyTables), tail: RecentTail(limit: 0), at: now)
      let replica = ShardReplica(settings, store, group: group, seed: seed, at: now)
      replica.role.failure = "\(cause)"
      output.facts.append(.unreadable("\(cause)"))
      return replica
    }
  }

  private static func recover(
    _ settings: ReplicaSettings, journal: JournalSettings, disk: inout some Disk & ~Copyable, seed: UInt64,
    _ newborn: NewbornState?, at now: Instant, into output: inout ReplicaOutput
  ) throws(ReplicaOpenError) -> ShardReplica {
    var opening: OpenedJournal
    do throws(DiskError) {
      opening = try JournalLog.open(disk: &disk, settings: journal)
    } catch { throw .disk(error) }
    let verdict = opening.verdict
    var history = try LogReplay(settings, opening, newborn)
    do {
      while let entries = try opening.replay.next(disk: &disk) {
        try entries.forEachPart { try history.replay($0, isSplit: $1) }
      }
    } catch let error as ReplicaOpenError {
      throw error
    } catch ReplayError.disk(let error) {
      throw .disk(error)
    } catch ReplayError.damage(let damage) {
      history.damage = history.damage ?? "\(damage)"
    } catch {
      history.damage = history.damage ?? "\(error)"
    }
    if settings.isClustered, opening.snapshot == nil {
      if history.damage != nil, settings.members.voters != [settings.node] {
        history.summary.clearMembership()
      } else if !settings.members.voters.isEmpty {
        do throws(DiskError) {
          try opening.log.writeFirstSnapshot(ReplicaSnapshot.first(of: settings.members), to: &disk)
        } catch { throw .disk(error) }
        history.summary.snapshot = .zero
      }
    }
    if history.damage == nil {
      // The log has made up for these, and the next snapshot replaces them. But the disk may be failing.
      for file in opening.replacedFiles {
        if case .snapshot = file { output.facts.append(.snapshotDamaged("the checksum of \(file) is wrong")) }
      }
    }
    return start(settings, verdict, opening.hardState, opening.log, history, seed: seed, at: now, into: &output)
  }

  private static func start(
    _ settings: ReplicaSettings, _ verdict: JournalVerdict, _ finding: RecoveredHardState, _ log: consuming JournalLog,
    _ history: LogReplay, seed: UInt64, at now: Instant, into output: inout ReplicaOutput
  ) -> ShardReplica {
    var random = SeededGenerator(seed: seed)
    let hardState = if case .found(let state) = finding { state } else { HardState() }
    let group = RaftGroup(settings.raft, hardState: hardState, log: history.summary, seed: random.next(), at: now)
    let store = ReplicaStore(settings, log: log, state: history.state, tail: history.tail, at: now)
    for index in 0..<history.queue.count { store.enqueue(history.queue[index]) }
    store.births.children = history.children
    // The previous run may have copied entries from a leader that had already erased a child shard's messages. No file
    // records whether it did, so assume the worst.
    store.births.mapWhileCopying = store.map
    // The last run can have ended before it created the next segment.
    if history.endsWithSplit, history.damage == nil { store.log.endSegment(forInheritance: true, into: &output.disk) }
    let replica = ShardReplica(settings, store, group: group, seed: random.next(), at: now)
    output.commits += history.commits
    output.facts.append(.opened(verdict, first: store.log.first, committed: store.committed))

    replica.splits.learnMapOfLog(into: &output)
    let isAlone = replica.role.isOnlyReplica || (!settings.isClustered && replica.role.group.membership.voters.isEmpty)
    if let divergence = store.log.divergence {
      replica.service.beginRepair(.diverged(divergence), isStored: true, into: &output)
    } else if let damage = history.damage, isAlone {
      // A single replica can lose its vote without consequences, but not its data.
      replica.role.failure = damage
      output.facts.append(.damaged(damage))
    } else if let damage = history.damage {
      replica.service.beginRepair(.damaged(damage), into: &output)
    } else if finding == .lost, verdict != .fresh, !isAlone {
      replica.service.beginRepair(.damaged("the record of term and vote is missing or damaged"), into: &output)
    } else {
      // A single replica need not wait for messages from others.
      if replica.role.isOnlyReplica { replica.role.group.tick(at: now, into: &replica.role.consensus) }
      replica.replicator.processEvents(into: &output)
    }
    return replica
  }
}

/// Replays the log when a shard is opened.
private struct LogReplay {
  var state: ShardState
  var summary: LogSummary
  var tail: RecentTail
  /// Entries that are not known to be committed.
  var queue = Queue<PendingAppend>()
  var damage: String?
  /// The children of the splits that were replayed. The broker knows which of them already have files.
  private(set) var children: [UnbornChild] = []
  private(set) var endsWithSplit = false
  /// The applied entries, if `reportsCommits` is set.
  private(set) var commits: [Bytes] = []
  private let reportsCommits: Bool
  private let marker: EntryMarker
  private let node: NodeID
  private let committed: Offset
  private let inherited: Offset
  private var outcomes: [CommandOutcome] = []

  init(_ settings: ReplicaSettings, _ opening: borrowing OpenedJournal, _ newborn: NewbornState?)
    throws(ReplicaOpenError)
  {
    state = ShardState(tables: settings.emptyTables)
    node = settings.node
    reportsCommits = settings.reportsCommits
    marker = EntryMarker(settings)
    committed = opening.committed
    inherited = settings.inherited
    tail = RecentTail(limit: settings.recentTailBytes)
    summary = LogSummary(membership: settings.members, time: WallTime(milliseconds: 0))
    defer { summary.provenCommitted = opening.log.provenCommitted }
    guard let snapshot = opening.snapshot else { return }
    switch newborn.map({ .success($0.snapshot) }) ?? ReplicaSnapshot.decode(snapshot.body, tables: settings.emptyTables)
    {
    case .success(let known):
      state = known.state
      summary = LogSummary(
        known.outline, of: snapshot.offset, first: opening.log.first, last: Offset(opening.log.next.value - 1),
        time: state.time)
    case .failure(let problem):
      summary.clearMembership()
      try stop(at: problem)
    }
  }

  /// Data of a newer release is not damaged, and must not be replaced.
  private mutating func stop(at problem: ShardStateError) throws(ReplicaOpenError) {
    guard !problem.isFromNewerRelease else { throw .newerRelease("\(problem)") }
    damage = "\(problem)"
  }

  mutating func replay(_ entries: Bytes, isSplit: Bool) throws(ReplicaOpenError) {
    guard damage == nil else { return }
    let begins = entries.withUnsafeBytes { RecordView(trusting: $0.baseAddress!).offset }
    guard begins == summary.last.next else {
      damage = "the log starts at offset \(begins), and no snapshot contains what was before"
      return
    }
    guard state.applied >= inherited else {
      damage = "no intact snapshot contains the state after the split at offset \(inherited)"
      return
    }
    if let erased = entries.firstErasedOffset {
      damage = "the entry at offset \(erased) was erased, and no intact snapshot contains its result"
      return
    }
    let first = summary.last.next
    summary.add(entries)
    endsWithSplit = isSplit
    // Everything in the log of a single replica is committed.
    let limit = summary.decidesAlone(node) ? summary.last : committed
    let appended = PendingAppend(
      first: first, last: summary.last, bytes: entries, cost: entries.count, pendingReplies: .noReply, isSplit: isSplit)
    if first <= limit, limit < summary.last {
      // Only the first part of these entries is known to be committed.
      let end = appended.byteIndex(of: limit.next)
      queue.append(
        PendingAppend(first: first, last: limit, bytes: entries.slice(0..<end), cost: end, pendingReplies: .noReply))
      let rest = entries.slice(end..<entries.count)
      queue.append(
        PendingAppend(first: limit.next, last: summary.last, bytes: rest, cost: rest.count, pendingReplies: .noReply))
    } else {
      queue.append(appended)
    }
    while damage == nil, let oldest = queue.first, oldest.last <= limit {
      try apply(oldest)
      _ = queue.removeFirst()
    }
    summary.committed = max(summary.committed, state.applied)
  }

  private mutating func apply(_ appended: PendingAppend) throws(ReplicaOpenError) {
    let child = appended.isSplit ? UnbornChild(of: state, at: appended, marker: marker) : nil
    let problem: ShardStateError? = appended.bytes.withUnsafeBytes { memory in
      defer { marker.clear() }
      for entry in RecordSequence(trusting: memory) where entry.offset > state.applied {
        marker.mark(entry)
        do throws(ShardStateError) {
          try state.apply(entry, outcomes: &outcomes)
        } catch { return error }
      }
      return nil
    }
    if let problem { return try stop(at: problem) }
    if let child { children.append(child) }
    outcomes.removeAll(keepingCapacity: true)
    // Perhaps no replica has applied these entries before: a leader applies a batch only when all of it is committed,
    // and may stop before that.
    if reportsCommits { commits.append(appended.bytes) }
    tail.append(appended.bytes, first: appended.first, last: appended.last, cost: appended.cost, durable: appended.last)
  }
}

extension ShardStateError {
  var isFromNewerRelease: Bool {
    switch self {
    case .unknownCommandVersion, .unknownCommand, .unknownFeature, .unknownSnapshotVersion: true
    default: false
    }
  }
}

extension Bytes {
  fileprivate var firstErasedOffset: Offset? {
    withUnsafeBytes { memory in RecordSequence(trusting: memory).first { $0.kind == .erased }?.offset }
  }
}
