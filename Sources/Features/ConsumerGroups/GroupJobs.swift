internal import Core
internal import ShardAPI

/// The unfinished jobs of one group in one shard, in the order of the log, with a list for each `GroupJob.Place`.
///
/// Every change goes through `insert`, `update` or `remove`, which keep the lists right. So finding the next due job,
/// or finishing one, does not look at the thousands that wait for a retry.
struct GroupJobs {
  /// What is assigned to one edge.
  struct Load: Equatable {
    var count = 0
    var bytes = 0
  }

  private struct Timer: Equatable {
    let end: Instant
    let offset: Offset
  }

  /// Sorted by offset.
  private(set) var all: [GroupJob] = []
  /// For lookups only.
  private var loads: [EdgeIdentity: Load] = [:]
  /// The timer that ends first is the last one.
  private var timers: [Timer] = []
  /// Both are sorted.
  private(set) var returned: [Offset] = []
  private(set) var retries: [Offset] = []
  /// The jobs that have failed or were released since they were last written to the log. For lookups only.
  private var unstored: Set<Offset> = []

  /// Takes jobs that are sorted by offset. Inserting 25,000 timers one by one would move gigabytes.
  init(restoring jobs: [GroupJob] = []) {
    all = jobs
    for job in jobs {
      if case .timer(let end) = job.place { timers.append(Timer(end: end, offset: job.offset)) } else { list(job) }
    }
    timers.sort { ($0.end, $0.offset) > ($1.end, $1.offset) }
  }

  var hasUnstored: Bool { !unstored.isEmpty }
  var count: Int { all.count }
  var firstTimerEnd: Instant? { timers.last?.end }

  func load(of edge: EdgeIdentity) -> Load { loads[edge] ?? Load() }

  /// The index of the first job at this offset or after it.
  func index(from offset: Offset) -> Int { all.lowerBound { $0.offset < offset } }

  private func index(of offset: Offset) -> Int? {
    let index = index(from: offset)
    return index < all.count && all[index].offset == offset ? index : nil
  }

  subscript(offset: Offset) -> GroupJob? { index(of: offset).map { all[$0] } }

  func offsets(at edge: EdgeIdentity) -> [Offset] {
    loads[edge] == nil ? [] : all.lazy.filter { $0.edge == edge }.map(\.offset)
  }

  mutating func insert(_ job: GroupJob) {
    precondition(index(of: job.offset) == nil, "the job exists")
    all.insert(job, at: index(from: job.offset))
    list(job)
    if job.attempt > 1 { unstored.insert(job.offset) }
  }

  /// The job must exist.
  @discardableResult mutating func update<Value>(_ offset: Offset, _ change: (inout GroupJob) -> Value) -> Value {
    guard let index = index(of: offset) else { preconditionFailure("there is no such job") }
    unlist(all[index])
    let attempt = all[index].attempt
    let value = change(&all[index])
    if attempt != all[index].attempt { unstored.insert(offset) }
    list(all[index])
    return value
  }

  @discardableResult mutating func remove(_ offset: Offset) -> GroupJob? {
    guard let index = index(of: offset) else { return nil }
    unlist(all[index])
    if hasUnstored { unstored.remove(offset) }
    return all.remove(at: index)
  }

  /// Takes the changes that are not in the log yet, in order, as many as fit into one command.
  mutating func removeUnstored(at now: Instant, time: WallTime) -> [StoredRetry] {
    let offsets = unstored.sorted()
    unstored = Set(offsets.dropFirst(GroupLimits.rangesPerCommand))
    return offsets.prefix(GroupLimits.rangesPerCommand).compactMap { self[$0]?.stored(at: now, time: time) }
  }

  mutating func markUnstored(_ offset: Offset) { if index(of: offset) != nil { unstored.insert(offset) } }

  /// Ends the delays of the jobs up to this offset.
  mutating func endDelays(upTo last: Offset) {
    guard all.first.map({ $0.offset <= last }) == true else { return }
    // In the order of the list, each timer is removed near its end.
    for timer in timers.reversed() where timer.offset <= last && self[timer.offset]?.isInAttempt == false {
      update(timer.offset) { $0.endTimer() }
    }
  }

  mutating func endTimers(at now: Instant) {
    while let timer = timers.last, timer.end <= now { update(timer.offset) { $0.endTimer() } }
  }

  /// Frees the memory of a peak, which no longer counts towards the owner's quota.
  mutating func shrink() {
    guard all.capacity > 4 * max(all.count, GroupLimits.memberCredit) else { return }
    (all, timers, returned, retries) = (all.map(\.self), timers.map(\.self), returned.map(\.self), retries.map(\.self))
  }

  private mutating func list(_ job: GroupJob) {
    assert(job.edge != nil || job.bytes == 0, "a job without an edge has no copy")
    switch job.place {
    case .edge(let edge):
      loads[edge, default: Load()].count += 1
      loads[edge, default: Load()].bytes += job.bytes
    case .timer(let end): timers.insert(Timer(end: end, offset: job.offset), at: timerIndex(end, job.offset))
    case .returned: returned.insert(job.offset, at: returned.lowerBound { $0 < job.offset })
    case .retries: retries.insert(job.offset, at: retries.lowerBound { $0 < job.offset })
    }
  }

  private mutating func unlist(_ job: GroupJob) {
    let removed: Offset
    switch job.place {
    case .edge(let edge):
      let load = Load(count: load(of: edge).count - 1, bytes: load(of: edge).bytes - job.bytes)
      precondition(load.count > 0 ? load.bytes >= 0 : load == Load(), "the edge's load does not match its jobs")
      loads[edge] = load.count > 0 ? load : nil
      return
    case .timer(let end): removed = timers.remove(at: timerIndex(end, job.offset)).offset
    case .returned: removed = returned.remove(at: returned.lowerBound { $0 < job.offset })
    case .retries: removed = retries.remove(at: retries.lowerBound { $0 < job.offset })
    }
    precondition(removed == job.offset, "the job is not in the list for its state")
  }

  private func timerIndex(_ end: Instant, _ offset: Offset) -> Int {
    timers.lowerBound { ($0.end, $0.offset) > (end, offset) }
  }
}
