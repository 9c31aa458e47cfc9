internal import Core
internal import FeatureKit
internal import ShardAPI

/// The leader's in-memory state for the consumer groups of one shard. It decides which group may read next, within
/// `GroupMemory`.
///
/// Most groups are idle most of the time, and a loop can have thousands of turns in a second. So a turn visits only the
/// groups that are awake. A group is woken by any change of its entry, by a message that matches its filter, and by the
/// end of a job's timer. It rests again after a turn in which it had nothing to do.
struct GroupCoordinator {
  struct Entry {
    let group: GroupName
    /// Tells the entry from an earlier one of the same group, for which a read may still be in progress.
    let number: UInt64
    /// Whose share of the `GroupMemory` it uses.
    fileprivate(set) var owner: Owner
    var scheduler: GroupScheduler
    /// The group exists in the state, and the assignments start at its cursor.
    fileprivate(set) var isStarted = false
    /// No committed message after this offset matches the group's filter.
    fileprivate(set) var end = Offset.zero
    fileprivate(set) var activity = Activity.resting(until: nil)
    /// What `GroupMemory` counts for the group.
    fileprivate(set) var charged = (bytes: 0, jobs: 0)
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

    var waitsForLog: Bool {
      !assignments.acknowledged.isEmpty || assignments.jobs.hasUnstored || !acknowledging.isEmpty || !leaving.isEmpty
    }

    fileprivate func mayHaveWork(_ progress: GroupProgress) -> Bool {
      isStarted && ((gap != nil && assignments.members > 0) || scheduler.mayHaveWork(progress, end: end))
    }

    /// Passes over entries up to this offset without reading them, if the group has found all its messages. None of the
    /// entries after `end` may match the filter.
    mutating func skipOtherTopics(upTo offset: Offset) {
      if isStarted, assignments.scanned >= end { assignments.advance(to: offset) }
    }
  }

  enum Activity: Equatable {
    case awake
    /// `until` is the first end of a job's timer.
    case resting(until: Instant?)
  }

  /// The size of a page that is read for a group.
  static let pageBytes = 64 << 10
  /// After this many entries without matching messages, the progress of a quiet group is written to the log. Also when
  /// retention reaches its cursor.
  static let idleEntries: UInt64 = 1024
  /// The approximate number of ranges and retries in one entry of the log. The rest follows with the next tick.
  static let rangesPerEntry = 16_384

  private(set) var entries: [Entry] = []
  /// The indices of the entries that are awake.
  private(set) var awake: [Int] = []
  /// No resting group has a timer that ends earlier.
  private var firstTimerEnd: Instant?
  /// The indices of the started entries, by their filters.
  private var filters = FilterTrie()
  private var matches: [UInt32] = []
  /// For lookups only.
  private var byName: [GroupName: Int] = [:]
  private var lastEntry: UInt64 = 0
  /// The stored jobs of the groups without an entry, which use their owners' memory too. Nil until this leader has
  /// counted them.
  private var jobsWithoutEntry: [(group: GroupName, owner: Owner, count: Int)]?
  /// Since when the groups without members have been empty. For lookups only.
  private var emptySince: [GroupName: Instant] = [:]
  private(set) var memory = GroupMemory(.largest)
  /// Each turn starts after the group that was served last, so that all groups get a fair part of the memory and links.
  var lastServed = -1

  var members: Int { entries.indices.reduce(0) { $0 + entries[$1].assignments.members } }

  /// Whether no group has anything to read, to assign or to write to the log.
  func isResting(at now: Instant) -> Bool { awake.isEmpty && (firstTimerEnd.map { now < $0 } ?? true) }

  mutating func wake(_ index: Int) {
    guard entries[index].activity != .awake else { return }
    entries[index].activity = .awake
    awake.append(index)
  }

  /// Wakes the groups for which these committed entries have a message or a gap. `last` is the offset of the last entry.
  mutating func wake(for committed: Bytes, upTo last: Offset) {
    guard !entries.isEmpty else { return }
    committed.withUnsafeBytes { bytes in
      // Consecutive messages often have the same topic.
      var topic = UnsafeRawBufferPointer(start: nil, count: 0)
      for record in RecordSequence(trusting: bytes) where record.kind == .record {
        if record.isSilent, let marked = GapMark.filter(in: record) {
          for index in entries.indices where entries[index].group.filter.overlaps(marked) {
            wake(index, forEntriesFrom: record.offset, to: last)
          }
        }
        guard !record.topic.isEqual(to: topic) else { continue }
        topic = record.topic
        matches.clear()
        filters.match(topic, into: &matches)
        for match in matches.indices { wake(Int(matches[match]), forEntriesFrom: record.offset, to: last) }
      }
    }
  }

  private mutating func wake(_ index: Int, forEntriesFrom first: Offset, to last: Offset) {
    guard entries[index].end < last else { return }
    entries[index].skipOtherTopics(upTo: Offset(first.value - 1))
    entries[index].end = last
    wake(index)
  }

  /// Forgets everything, and returns the entries.
  mutating func end() -> [Entry] {
    let (ended, number) = (entries, lastEntry)
    self = GroupCoordinator()
    lastEntry = number
    return ended
  }

  func index(of group: GroupName) -> Int? { byName[group] }

  /// Adds the entry of a group that has none, with the jobs that earlier leaders have stored. `time` is the shard's
  /// clock at `now`.
  mutating func add(_ group: GroupName, _ progress: GroupProgress?, at now: Instant, time: WallTime) -> Int {
    precondition(byName[group] == nil, "the group has an entry")
    lastEntry += 1
    uncountJobsWithoutEntry(of: group)
    let restored = (progress?.retries ?? []).map { GroupJob(restoring: $0, at: now, time: time) }
    let index = entries.count
    entries.append(
      Entry(
        group: group, number: lastEntry, owner: progress?.quotaOwner ?? Owner(of: group.name),
        scheduler: GroupScheduler(restoring: restored)))
    byName[group] = index
    charge(index, jobs: progress?.storedJobs ?? 0)
    wake(index)
    return index
  }

  /// The group exists in the table now, so its scans can begin at its cursor.
  mutating func start(_ index: Int, _ progress: GroupProgress, committed: Offset) {
    guard !entries[index].isStarted else { return }
    let charged = entries[index].charged
    charge(index, bytes: -charged.bytes, jobs: -charged.jobs)
    entries[index].owner = progress.quotaOwner
    charge(index, bytes: charged.bytes, jobs: charged.jobs)
    entries[index].assignments.begin(after: progress.cursor)
    entries[index].end = committed
    entries[index].isStarted = true
    filters.insert(progress.group.filter, UInt32(index))
    wake(index)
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
    uncountJobsWithoutEntry(of: group)
    guard let index = byName.removeValue(forKey: group) else { return }
    let (last, charged) = (entries.count - 1, entries[index].charged)
    charge(index, bytes: -charged.bytes, jobs: -charged.jobs)
    if entries[index].isStarted { filters.remove(group.filter, UInt32(index)) }
    awake = awake.filter { $0 != index }.map { $0 == last ? index : $0 }
    entries.swapAt(index, last)
    entries.removeLast()
    guard index < last else { return }
    let moved = entries[index].group
    byName[moved] = index
    if filters.remove(moved.filter, UInt32(last)) { filters.insert(moved.filter, UInt32(index)) }
  }

  subscript(index: Int) -> Entry {
    _read { yield entries[index] }
    _modify {
      wake(index)
      yield &entries[index]
    }
  }

  mutating func handle(_ event: EdgeEvent, at now: Instant) {
    for index in entries.indices { self[index].assignments.handle(event, at: now) }
  }

  // MARK: Turns

  /// Counts what the groups that are awake hold, and returns the indices of those that may have work, in the order to
  /// serve them.
  mutating func beginTurn(with limit: ShardMemory, _ table: GroupTable, at now: Instant) -> [Int] {
    prepareMemory(limit, table)
    wakeForTimers(at: now)
    if awake.contains(where: { memory.isNearlyFull(for: entries[$0].owner) }) { dropWaitingPages(table) }
    let (first, count) = (lastServed + 1, entries.count)
    let visited = exchange(&awake, with: []).sorted { ($0 < first ? $0 + count : $0) < ($1 < first ? $1 + count : $1) }
    let stored = visited.map { table[entries[$0].group] }
    for (index, progress) in zip(visited, stored) {
      let end = entries[index].end
      if let progress { entries[index].scheduler.beginTurn(at: now, progress, end: end) }
      recount(index, progress)
    }
    var due: [Int] = []
    for (index, progress) in zip(visited, stored) {
      limitJobs(of: index, having: entries[index].charged.jobs)
      let mayHaveWork = progress.map { entries[index].mayHaveWork($0) } ?? false
      if mayHaveWork { due.append(index) }
      if mayHaveWork || entries[index].waitsForLog {
        awake.append(index)
      } else {
        rest(index, until: progress == nil ? nil : entries[index].assignments.jobs.firstTimerEnd)
      }
    }
    return due
  }

  private mutating func rest(_ index: Int, until time: Instant?) {
    entries[index].activity = .resting(until: time)
    if let time { firstTimerEnd = min(time, firstTimerEnd ?? time) }
  }

  private mutating func wakeForTimers(at now: Instant) {
    guard let first = firstTimerEnd, first <= now else { return }
    firstTimerEnd = nil
    for index in entries.indices {
      guard case .resting(let time?) = entries[index].activity else { continue }
      if time <= now { wake(index) } else { rest(index, until: time) }
    }
  }

  /// A resting group can hold a page for which its workers have no place. A group that is awake may need that memory.
  private mutating func dropWaitingPages(_ table: GroupTable) {
    let before = memory
    for index in entries.indices where entries[index].charged.bytes > 0 {
      guard before.isNearlyFull(for: entries[index].owner), let progress = table[entries[index].group] else { continue }
      entries[index].scheduler.dropWaitingPages(progress)
      recount(index, progress)
    }
  }

  // MARK: Memory

  private mutating func charge(_ index: Int, bytes: Int = 0, jobs: Int = 0) {
    entries[index].charged.bytes += bytes
    entries[index].charged.jobs += jobs
    let owner = entries[index].owner
    memory.add(bytes, for: owner)
    memory.add(jobs: jobs, for: owner)
  }

  private mutating func recount(_ index: Int, _ progress: GroupProgress?) {
    let bytes = entries[index].scheduler.heldBytes - entries[index].charged.bytes
    let jobs = entries[index].assignments.jobsInQuota(progress) - entries[index].charged.jobs
    charge(index, bytes: bytes, jobs: jobs)
  }

  private mutating func prepareMemory(_ limit: ShardMemory, _ table: GroupTable) {
    memory.limit(to: limit)
    if jobsWithoutEntry == nil { countJobsWithoutEntry(in: table) }
  }

  /// Call this regularly.
  mutating func countJobsWithoutEntry(in table: GroupTable) {
    for (_, owner, count) in jobsWithoutEntry ?? [] { memory.add(jobs: -count, for: owner) }
    var counted: [(group: GroupName, owner: Owner, count: Int)] = []
    for progress in table.rows.values where progress.storedJobs > 0 && byName[progress.group] == nil {
      counted.append((progress.group, progress.quotaOwner, progress.storedJobs))
      memory.add(jobs: progress.storedJobs, for: progress.quotaOwner)
    }
    jobsWithoutEntry = counted
  }

  private mutating func uncountJobsWithoutEntry(of group: GroupName) {
    guard let index = jobsWithoutEntry?.firstIndex(where: { $0.group == group }),
      let removed = jobsWithoutEntry?.remove(at: index)
    else { return }
    memory.add(jobs: -removed.count, for: removed.owner)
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
    prepareMemory(limit, table)
    let progress = table[entries[index].group]
    let before = entries[index].assignments.jobsInQuota(progress)
    limitJobs(of: index, having: before)
    let value = request(&self[index].assignments)
    // Jobs that have ended count until the next turn, because their done ranges are not stored yet.
    let added = max(0, entries[index].assignments.jobsInQuota(progress) - before)
    charge(index, jobs: added)
    return value
  }

  // MARK: Reads

  /// Begins the read that a scan wants, if there is memory for it. Otherwise, the other scans go on without this one.
  mutating func beginRead(_ kind: GroupScan.Kind, of index: Int, after start: Offset) -> Bool {
    let (owner, bytes) = (entries[index].owner, entries[index].scheduler[kind].pageBytes)
    // The copies that a failing publisher's messages leave at the edges must not keep the others from overtaking.
    let isNeededNow =
      entries[index].assignments.hasCredit && (kind == .ahead || entries[index].assignments.assignedBytes == 0)
    guard isNeededNow || !memory.isNearlyFull(for: owner), memory.hasRoom(for: bytes, of: owner) else {
      self[index].scheduler.postponeRead(kind)
      return false
    }
    charge(index, bytes: bytes)
    self[index].scheduler.beginRead(kind, after: start)
    return true
  }

  /// Ends a read, and returns whether its page was stored. If the pages of other groups were larger than expected, it
  /// is read again later.
  mutating func finishRead(_ kind: GroupScan.Kind, of index: Int, after start: Offset, _ page: LogPage?) -> Bool {
    let (owner, reserved) = (entries[index].owner, entries[index].scheduler[kind].pageBytes)
    charge(index, bytes: -reserved)
    wake(index)
    if let page {
      let bytes = page.pieces.reduce(0) { $0 + $1.count }
      entries[index].scheduler[kind].pageBytes = bytes
      if bytes == 0 || memory.hasRoom(for: bytes, of: owner) {
        charge(index, bytes: bytes)
        entries[index].store(page, of: kind, after: start)
        return true
      }
    }
    entries[index].scheduler.abandonRead(kind)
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
