internal import Core
internal import FeatureKit
internal import ShardAPI

/// The leader's in-memory state for the consumer groups of one shard. It decides which group may read next, within
/// `GroupMemory`.
struct GroupCoordinator {
  struct Entry {
    let group: GroupName
    /// Tells the entry from an earlier one of the same group, for which a read may still be in progress.
    let number: UInt64
    /// Whose share of the `GroupMemory` it uses.
    var owner: Owner
    var scheduler = GroupScheduler()
    /// The group exists in the state, and the assignments start at its cursor.
    var isStarted = false
    /// This leader has created the group, so no earlier leader has assigned its messages.
    var isNew = false
    /// Sent with the next push.
    var gap: ReadGap?
    /// See `Cursor.known`. It is for the scan for new jobs. A new leader lacks it, and may repeat a gap.
    fileprivate(set) var known = Offset.zero
    /// Whether a worker waits for one of the acknowledgements that are not in the log yet.
    var isAcknowledgementAwaited = false
    /// The number of commands with acknowledgements that are proposed and not applied.
    var acknowledgementsInFlight = 0
    /// Requests whose acknowledgements are not in the log yet.
    var acknowledging: [Requester] = []
    /// Requests that end the group, each with its answer if the group turns out to have members.
    var leaving: [(requester: Requester, refusal: ShardError?, isPermanent: Bool)] = []

    var assignments: GroupAssignments {
      _read { yield scheduler.assignments }
      _modify { yield &scheduler.assignments }
    }

    var isEmpty: Bool {
      !isStarted && assignments.edges.isEmpty && assignments.jobs.count == 0 && assignments.acknowledged.isEmpty
        && acknowledging.isEmpty && leaving.isEmpty
    }

    var waitsForLog: Bool { !assignments.acknowledged.isEmpty || !acknowledging.isEmpty || !leaving.isEmpty }

    fileprivate func mayHaveWork(_ progress: GroupProgress, committed: Offset) -> Bool {
      isStarted && ((gap != nil && assignments.members > 0) || scheduler.mayHaveWork(progress, committed: committed))
    }
  }

  /// Most groups are idle most of the time, and a loop can have thousands of turns in a second. So a turn that finds
  /// no work is not repeated until something has changed.
  private enum Activity {
    case awake
    /// `until` is the first end of a job's timer.
    case resting(committed: Offset, until: Instant?)
  }

  /// The size of a page that is read for a group.
  static let pageBytes = 64 << 10
  /// After this many entries without matching messages, the progress of a quiet group is written to the log. Also when
  /// retention reaches its cursor.
  static let idleEntries: UInt64 = 1024
  /// The approximate number of ranges in one entry of the log. The rest follows with the next tick.
  static let rangesPerEntry = 16_384

  private(set) var entries: [Entry] = [] { didSet { wake() } }
  private var activity = Activity.awake
  /// For lookups only.
  private var byName: [GroupName: Int] = [:]
  private var lastEntry: UInt64 = 0
  /// The done ranges of the groups without an entry, which use their owners' memory too.
  private var rangesWithoutEntry: [(group: GroupName, owner: Owner, count: Int)] = []
  /// Since when the groups without members have been empty. For lookups only.
  private var emptySince: [GroupName: Instant] = [:]
  private var memory = GroupMemory(.largest)
  /// Whether this leader has counted `memory`. Its first turn begins only when it is settled.
  private var hasCountedMemory = false
  /// Each turn starts after the group that was served last, so that all groups get a fair part of the memory and links.
  var lastServed = -1

  var members: Int { entries.reduce(0) { $0 + $1.assignments.members } }

  /// Whether no group has anything to read, to assign or to write to the log.
  func isResting(at now: Instant, committed: Offset) -> Bool {
    guard case .resting(committed, let until) = activity else { return false }
    return until.map { now < $0 } ?? true
  }

  /// Call this when the stored groups may have changed. A change of an entry wakes the coordinator by itself.
  mutating func wake() { activity = .awake }

  mutating func end() -> [Entry] {
    byName.removeAll()
    emptySince.removeAll()
    hasCountedMemory = false
    return exchange(&entries, with: [])
  }

  func index(of group: GroupName) -> Int? { byName[group] }

  mutating func entry(_ group: GroupName) -> Int {
    if let index = byName[group] { return index }
    lastEntry += 1
    rangesWithoutEntry.removeAll { $0.group == group }
    entries.append(Entry(group: group, number: lastEntry, owner: Owner(of: group.name)))
    byName[group] = entries.count - 1
    return entries.count - 1
  }

  /// Whether all sessions of the group have ended. Call this regularly for every group in the state.
  mutating func hasEnded(_ progress: GroupProgress, members: Int, at now: Instant) -> Bool {
    guard members == 0 else {
      emptySince[progress.group] = nil
      return false
    }
    guard let began = emptySince[progress.group] else {
      emptySince[progress.group] = now
      return false
    }
    return now - began >= max(GroupLimits.emptyTimeout, .seconds(Int(progress.expiry)))
  }

  mutating func remove(_ group: GroupName) {
    emptySince[group] = nil
    guard let index = byName.removeValue(forKey: group) else { return }
    entries.swapAt(index, entries.count - 1)
    entries.removeLast()
    if index < entries.count { byName[entries[index].group] = index }
  }

  subscript(index: Int) -> Entry {
    _read { yield entries[index] }
    _modify { yield &entries[index] }
  }

  mutating func handle(_ event: EdgeEvent, at now: Instant) {
    for index in entries.indices { entries[index].assignments.handle(event, at: now) }
  }

  /// Call this regularly with all groups in the state.
  mutating func countRangesWithoutEntry(of groups: [GroupProgress]) {
    rangesWithoutEntry = groups.filter { !$0.doneRanges.isEmpty && byName[$0.group] == nil }.map {
      ($0.group, $0.quotaOwner, $0.doneRanges.count)
    }
    wake()
  }

  /// Counts what the groups hold, and returns the indices of those that may have work, in the order to serve them.
  mutating func beginTurn(with limit: ShardMemory, _ table: GroupTable, at now: Instant, committed: Offset) -> [Int] {
    let stored = entries.indices.map { table[entries[$0].group] }
    let before = exchange(&memory, with: GroupMemory(limit))
    hasCountedMemory = true
    for (_, owner, count) in rangesWithoutEntry { memory.add(jobs: count, for: owner) }
    var jobCounts = [Int](repeating: 0, count: entries.count)
    for index in entries.indices {
      let owner = entries[index].owner
      if let progress = stored[index] {
        entries[index].scheduler.beginTurn(at: now, progress, committed: committed)
        if before.isNearlyFull(for: owner) { entries[index].scheduler.dropWaitingPages(progress) }
        jobCounts[index] = entries[index].assignments.jobsInQuota(progress)
      }
      memory.add(entries[index].scheduler.heldBytes, for: owner)
      memory.add(jobs: jobCounts[index], for: owner)
    }
    for (index, count) in jobCounts.enumerated() { limitJobs(of: index, having: count) }
    var due: [Int] = []
    for step in entries.indices {
      let index = (lastServed + 1 + step) % entries.count
      if let progress = stored[index], entries[index].mayHaveWork(progress, committed: committed) { due.append(index) }
    }
    if due.isEmpty, !entries.contains(where: \.waitsForLog) {
      activity = .resting(committed: committed, until: entries.lazy.compactMap(\.assignments.jobs.firstTimerEnd).min())
    }
    return due
  }

  private mutating func limitJobs(of index: Int, having count: Int) {
    let limits = memory.jobLimits(ofGroupWith: count, of: entries[index].owner)
    entries[index].assignments.jobLimit = limits.inOrder
    entries[index].assignments.outOfOrderLimit = limits.outOfOrder
  }

  /// Applies a request that can name jobs which this leader does not know. They count at once, because all groups of
  /// an owner can get such requests before the next turn.
  mutating func admitJobs<Value>(
    to index: Int, within limit: ShardMemory, _ table: GroupTable, _ request: (inout GroupAssignments) -> Value
  ) -> Value {
    if !exchange(&hasCountedMemory, with: true) {
      let stored = table.all
      memory = GroupMemory(limit)
      for progress in stored { memory.add(jobs: progress.doneRanges.count, for: progress.quotaOwner) }
      countRangesWithoutEntry(of: stored)
    }
    let progress = table[entries[index].group]
    let before = entries[index].assignments.jobsInQuota(progress)
    limitJobs(of: index, having: before)
    let value = request(&entries[index].assignments)
    // Jobs that have ended count until the next turn, because their done ranges are not stored yet.
    memory.add(jobs: max(0, entries[index].assignments.jobsInQuota(progress) - before), for: entries[index].owner)
    return value
  }

  /// Begins the read that a scan wants, if there is memory for it. Otherwise, the other scans go on without this one.
  mutating func beginRead(_ kind: GroupScan.Kind, of index: Int, after start: Offset) -> Bool {
    let (owner, bytes) = (entries[index].owner, entries[index].scheduler[kind].pageBytes)
    // The copies that a failing publisher's messages leave at the edges must not keep the others from overtaking.
    let isNeededNow =
      entries[index].assignments.hasCredit && (kind == .ahead || entries[index].assignments.assignedBytes == 0)
    guard isNeededNow || !memory.isNearlyFull(for: owner), memory.hasRoom(for: bytes, of: owner) else {
      entries[index].scheduler[kind].passesTurn = true
      return false
    }
    memory.add(bytes, for: owner)
    entries[index].scheduler.beginRead(kind, after: start)
    return true
  }

  /// Ends a read, and returns whether its page was stored. If the pages of other groups were larger than expected, it
  /// is read again later.
  mutating func finishRead(_ kind: GroupScan.Kind, of index: Int, after start: Offset, _ page: LogPage?) -> Bool {
    let owner = entries[index].owner
    memory.add(-entries[index].scheduler[kind].pageBytes, for: owner)
    if let page {
      let bytes = page.pieces.reduce(0) { $0 + $1.count }
      entries[index].scheduler[kind].pageBytes = bytes
      if bytes == 0 || memory.hasRoom(for: bytes, of: owner) {
        memory.add(bytes, for: owner)
        entries[index].store(page, of: kind, after: start)
        return true
      }
    }
    entries[index].scheduler[kind].finishRead(nil)
    return false
  }
}

extension GroupCoordinator.Entry {
  /// Stores a page, and records its gap if the group has really lost messages. In a range that is read again, messages
  /// that are assigned or done are no loss.
  fileprivate mutating func store(_ page: LogPage, of kind: GroupScan.Kind, after start: Offset) {
    var messages: [GroupScan.Message] = []
    for piece in page.pieces {
      var end = 0
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          end += record.length
          messages.append(
            GroupScan.Message(
              offset: record.offset, publisher: Overtaking.publisher(of: record),
              record: piece.slice(end - record.length..<end)))
        }
      }
    }
    let lacksJobs = scheduler.store(
      GroupScan.Page(messages: messages, end: page.upTo), of: kind, after: start, hasGap: page.gap != nil)
    let isLoss = lacksJobs || (kind == .new && min(page.upTo, page.newestLoss) > start)
    if kind == .new, page.gap == nil || isLoss { known = page.known }
    guard let gap = page.gap else { return }
    if kind == .new { assignments.advance(to: gap.to) }
    if isLoss { addGap(gap) }
  }

  private mutating func addGap(_ gap: ReadGap) {
    guard let earlier = self.gap else {
      self.gap = gap
      return
    }
    let skipped = earlier.skipped.flatMap { before in gap.skipped.map { before + $0 } }
    self.gap = ReadGap(
      reason: earlier.reason, from: min(earlier.from, gap.from), to: max(earlier.to, gap.to), skipped: skipped)
  }
}
