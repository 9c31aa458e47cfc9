internal import Core
internal import Journal
internal import Raft
internal import Shard

/// The data of one replica: its log on the disk and in memory, the state after the committed entries, and the snapshots
/// of that state.
///
/// The parts of a replica share it. It knows nothing about roles, requests or other replicas.
final class ReplicaStore {
  /// The journal appends a footer to the entries. With this much room, it need not copy them.
  static var footerRoom: Int { 64 }

  var log: JournalLog
  var state: ShardState
  var snapshots: SnapshotScheduler
  var tail: RecentTail
  /// When a continuous backup last read the log; nil if none has lately. The tail then keeps commands too. Otherwise the
  /// `Eraser` could remove a command within the second before the backup asks for it.
  var backupReadAt: Instant?
  /// The newest settings that this replica knows, from its node or from its log.
  var cluster: ClusterSettings { didSet { wantedRules = nil } }
  /// The newest shard map that this replica knows.
  var map: ShardMap { didSet { wantedRules = nil } }
  private var wantedRules: RetentionRules?
  var births = PendingBirths()
  let shard: ShardID
  /// Uncommitted appends, oldest first.
  private(set) var queue = Queue<PendingAppend>()
  private(set) var pendingBytes = 0
  private var pendingSplits = 0
  /// Without limit, until the owner of the replica shares one among its shards.
  var commitSlice = TimeSlice.unlimited
  /// Whether committed entries wait for the next turn. Until then, the replica behaves as if they were not committed
  /// yet.
  var hasCommitBacklog = false
  /// The leader's committed offset when this replica copied its log. The leader may have erased messages that are gone
  /// only in the state at that offset, so an older state would let readers pass them without a gap.
  var copiedAt = Offset.zero
  /// The orderly shutdown has begun.
  var isClosing = false
  var counters = ReplicaCounters()
  /// The work for other threads that the owner of the replica has not collected yet.
  var backgroundWork: [any BackgroundWork] = []
  let largestStateInTurn: Int
  private var lastTicket: UInt64 = 0
  private var reads: [(ticket: ReadTicket, plan: ReadPlan, cuts: UInt64)] = []

  init(_ settings: ReplicaSettings, log: consuming JournalLog, state: ShardState, tail: RecentTail, at now: Instant) {
    snapshots = SnapshotScheduler(settings, lastOffset: log.snapshotOffset ?? .zero, applied: state.applied, at: now)
    self.log = log
    self.state = state
    self.tail = tail
    cluster = settings.cluster
    map = settings.shardMap
    shard = settings.shard
    largestStateInTurn = settings.largestStateInTurn
  }

  /// The retention rules that the settings demand of this shard. The rules in force are in `state`.
  var rules: RetentionRules {
    // A shard without events keeps a single rule, which is cheaper to apply.
    let separatesEvents = state.expiry.rules.separatesEvents || state.expiry.eventBytes > 0
    if let wantedRules, wantedRules.separatesEvents == separatesEvents { return wantedRules }
    let rules = RetentionRules(cluster, for: shard, in: map, separatesEvents: separatesEvents)
    wantedRules = rules
    return rules
  }

  var committed: Offset { state.applied }
  /// Some tables do not count their memory, so the last snapshot can be larger.
  var stateBytes: Int { max(state.estimatedBytes, log.snapshotBytes) }
  var beforeFirst: Offset { Offset(log.first.value - 1) }
  var lastAppended: Offset { Offset(log.next.value - 1) }
  /// The state is newer than the log: the replica has received a snapshot, and the entries before it are in transit.
  var isBackfilling: Bool { lastAppended < state.applied }
  /// Whether a split is in the queue. The leader appends nothing behind it, because it would store the child's topics.
  var hasUnappliedSplit: Bool { pendingSplits > 0 }
  /// Whether the state lacks committed entries, because it is being divided.
  var isDividing: Bool { births.division != nil }

  /// Whether there are no other replicas. The memberships in a log that is being copied are history, and do not count.
  func isOnlyReplica(of group: borrowing RaftGroup) -> Bool { group.isOnlyVoter && !log.isBeingFilled }

  func enqueue(_ appended: consuming PendingAppend) {
    pendingBytes += appended.cost
    if appended.isSplit { pendingSplits += 1 }
    queue.append(appended)
  }

  func dequeue() -> PendingAppend {
    let oldest = queue.removeFirst()
    pendingBytes -= oldest.cost
    if oldest.isSplit { pendingSplits -= 1 }
    assert(!queue.isEmpty || pendingBytes == 0, "bytes that stay counted would block publishes for good")
    assert(!queue.isEmpty || pendingSplits == 0, "a split that stays counted would block all appends for good")
    return oldest
  }

  /// Returns the end of the append that was dequeued last to the queue.
  func putBack(_ rest: PendingAppend) {
    var later = exchange(&queue, with: Queue())
    enqueue(rest)
    while !later.isEmpty { queue.append(later.removeFirst()) }
  }

  /// Keeps an append that was just applied in memory for subscribers, and counts its new entries.
  func keep(_ appended: PendingAppend, newEntries: UInt64, hasCommands: Bool) {
    counters.committed += newEntries
    snapshots.note(bytes: appended.bytes.count, entries: Int(newEntries))
    if hasCommands, appended.first == appended.last, appended.last <= log.durable, backupReadAt == nil {
      tail.skip(appended.last, durable: log.durable)
    } else {
      tail.append(appended.bytes, first: appended.first, last: appended.last, cost: appended.cost, durable: log.durable)
    }
  }

  /// Appends entries from the leader, or from consensus itself.
  func append(_ write: LogWrite, into output: inout JournalOutput) {
    write.entries.forEachPart { part, isSplit in
      var entries = ByteBuffer(capacity: part.count + ReplicaStore.footerRoom)
      entries.append(part)
      append(entries, isSplit: isSplit, replies: .noReply, into: &output)
    }
    precondition(lastAppended == write.last, "the entries do not continue the log")
  }

  /// A split ends its segment, so that the child can share whole files.
  @discardableResult func append(
    _ entries: consuming ByteBuffer, isSplit: Bool, replies: PendingAppend.PendingReplies,
    into output: inout JournalOutput
  ) -> Bytes {
    let first = log.next
    let cost = entries.capacity
    let bytes = log.append(entries, into: &output)
    if isSplit { log.endSegment(forInheritance: true, into: &output) }
    enqueue(
      PendingAppend(
        first: first, last: lastAppended, bytes: bytes, cost: cost, pendingReplies: replies, isSplit: isSplit))
    return bytes
  }

  /// Removes entries that the new leader does not have. Returns the replies that have waited for them, newest first.
  func truncate(from cut: Offset, into output: inout JournalOutput) -> [PendingAppend.PendingReplies] {
    precondition(cut > committed, "the state contains an entry that would be truncated")
    let droppedBytes = queuedBytes(from: cut, through: log.extent(holding: cut).offsets.upperBound)
    log.truncate(from: cut, droppedBytes: droppedBytes, into: &output)
    var waiting: [PendingAppend.PendingReplies] = []
    while let newest = queue.last, newest.last >= cut {
      let item = queue.removeLast()
      waiting.append(item.pendingReplies)
      pendingBytes -= item.cost
      if item.isSplit { pendingSplits -= 1 }
      guard !item.bytes.isEmpty, item.first < cut else { continue }
      let kept = item.bytes.slice(0..<item.byteIndex(of: cut))
      enqueue(
        PendingAppend(
          first: item.first, last: Offset(cut.value - 1), bytes: kept, cost: item.cost, pendingReplies: .noReply))
      break
    }
    assert((queue.last?.last ?? .zero) < cut, "a truncated entry would be applied")
    return waiting
  }

  private func queuedBytes(from cut: Offset, through last: Offset) -> Int {
    var bytes = 0
    for index in (0..<queue.count).reversed() {
      let item = queue[index]
      if item.last < cut { break }
      if item.bytes.isEmpty || item.first > last { continue }
      let start = item.first < cut ? item.byteIndex(of: cut) : 0
      let end = item.last > last ? item.byteIndex(of: last.next) : item.bytes.count
      bytes += end - start
    }
    return bytes
  }

  /// The append that contains an entry, if it is in memory.
  func batch(holding offset: Offset) -> Bytes? {
    if let batch = tail.batch(holding: offset) { return batch }
    for index in 0..<queue.count
    where !queue[index].bytes.isEmpty && queue[index].first <= offset && offset <= queue[index].last {
      return queue[index].bytes
    }
    return nil
  }

  /// Whether there is a message or a command at or after `offset`, as far as memory reaches. The log of an idle shard
  /// contains only entries of consensus itself, which can be lost.
  func hasUniqueData(from offset: Offset) -> Bool {
    var next = offset
    while next <= lastAppended {
      guard let batch = batch(holding: next) else { return true }
      let isOwn = batch.withUnsafeBytes { memory in
        for entry in RecordSequence(trusting: memory) where entry.offset >= next {
          guard entry.kind == .noOp || entry.kind == .membership else { return false }
          next = entry.offset.next
        }
        return true
      }
      guard isOwn else { return true }
    }
    return false
  }

  /// Requests a read from the disk.
  func read(_ plan: ReadPlan, for purpose: DiskReadPriority = .replica, into output: inout ReplicaOutput) -> ReadTicket
  {
    lastTicket += 1
    output.reads.append(ReplicaRead(ticket: ReadTicket(lastTicket), plan: plan, purpose: purpose))
    reads.append((ReadTicket(lastTicket), plan, log.counters.cuts))
    return ReadTicket(lastTicket)
  }

  func forgetRead(_ ticket: ReadTicket) { reads.removeAll { $0.ticket == ticket } }

  /// Classifies the result of a read. Returns nil if this replica has not requested it.
  func finishRead(_ ticket: ReadTicket, _ result: Result<CheckedRead, DiskError>) -> FinishedRead? {
    guard let index = reads.firstIndex(where: { $0.ticket == ticket }) else { return nil }
    let read = reads.remove(at: index)
    if case .success(let checked) = result, checked.isIndexUnusable, read.cuts == log.counters.cuts {
      log.discardIndex(of: read.plan.file)
    }
    return FinishedRead(ticket, read.plan.plain, cuts: read.cuts, result, in: log)
  }

  /// Removes the older snapshot, which is only needed if the newest one is damaged.
  func removeFallbackSnapshot(into output: inout JournalOutput) {
    log.removeOlderSnapshots(into: &output)
    snapshots.olderRemoved()
  }

  /// Continues with this state which comes from the leader or is empty.
  func restart(with state: ShardState, _ settings: ReplicaSettings, at now: Instant) {
    let isSnapshotWanted = snapshots.isWanted
    discard(self.state)
    if let prepare = settings.prepareSnapshot { backgroundWork.append(Computation { prepare(nil) }) }
    self.state = state
    copiedAt = .zero
    births = PendingBirths(mapWhileCopying: map)
    tail = RecentTail(limit: settings.recentTailBytes)
    snapshots = SnapshotScheduler(settings, lastOffset: state.applied, applied: state.applied, at: now)
    snapshots.isWanted = isSnapshotWanted
  }
}
