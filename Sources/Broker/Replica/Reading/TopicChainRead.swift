internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// A read that follows topics back from record to record. The newest record of all topics comes first.
struct TopicChainRead {
  enum Purpose {
    /// Returns a page in the order of the log.
    case last(upTo: Offset)
    /// Returns single records, newest first.
    case history
  }

  /// The next offset of one topic, and how many of its messages are still wanted.
  struct Step: Comparable {
    var offset: Offset
    var remaining: Int
    /// The expired messages that the step has just passed: the newest one, and their number.
    var expired: (newest: Offset, count: Int)?

    /// The newest comes first.
    static func < (a: Step, b: Step) -> Bool { a.offset > b.offset }
    static func == (a: Step, b: Step) -> Bool { a.offset == b.offset }
  }

  /// Records that are further apart than this number of entries are read one by one.
  private static var largestHop: UInt64 { 16 }

  let requester: Requester
  let purpose: Purpose
  let maximumRecords: Int
  let maximumBytes: Int
  let since: Instant
  private var filters: FilterSet
  /// The progress of the earlier pages.
  private let earlier: BackwardProgress
  /// The disk work for this page so far.
  var cost = ReadCost()
  /// Whether the topics were closed when the read began, so that nothing can follow what it finds.
  var isLast = false
  /// Whether the replica may have lacked the newest messages when the read chose the records to start from.
  var isBehind = false
  /// For `last`: more topics match than the read may follow.
  var omitsTopics = false
  /// For `last`: the read has met a wanted message for which it has no room.
  private(set) var omitsMessages = false
  /// Only messages after this offset.
  var after = Offset.zero
  /// Only messages before this offset.
  var before = Offset(.max)
  /// For a history: the record at `before` may belong to the topic, and then leads to the wanted one.
  var probe: (topic: Topic, fallback: Offset)?
  private(set) var steps = PriorityQueue<Step>()
  private(set) var found: [Bytes] = []
  /// The size of the records found, including those of the earlier pages.
  private(set) var bytes = 0
  private var examined: UInt64 = 0
  private var lastExamined: Offset?
  /// The range that was read last. The next records of a topic are often in it.
  var stretch: ReadEntries?
  /// The record for which the disk was read last, and how many entries before it were asked for.
  private var lastRead: (offset: Offset, entries: UInt64)?
  private var mostEntriesToRead: UInt64 = 1024

  init(
    of filters: [Filter], after earlier: BackwardProgress?, requester: Requester, purpose: Purpose, maximumRecords: Int,
    maximumBytes: Int, since: Instant
  ) {
    self.filters = FilterSet(filters)
    self.earlier = earlier ?? BackwardProgress()
    self.requester = requester
    self.purpose = purpose
    self.maximumRecords = maximumRecords
    self.maximumBytes = maximumBytes
    self.since = since
    guard let earlier, isResumed else { return }
    (before, bytes) = (earlier.before, earlier.bytes)
    for step in earlier.steps { push(Step(offset: step.offset, remaining: step.remaining)) }
  }

  var isResumed: Bool { !earlier.steps.isEmpty }
  /// Whether the next page would begin further back than this one.
  var canEndPage: Bool { examined > 0 }
  var onlyTopic: Filter? { filters.isExact && filters.filters.count == 1 ? filters.filters[0] : nil }
  private var records: Int { earlier.records + found.count }

  /// How many records of the only topic are read together: those that are wanted, and as many as were of no use.
  var recordsToRead: Int { (steps.first?.remaining ?? 0) + (probe == nil ? 0 : 1) + Int(examined) - found.count }

  /// Where the next page begins.
  var progress: BackwardProgress {
    var progress = earlier
    progress.pages &+= 1
    (progress.records, progress.bytes, progress.before, progress.steps) = (records, bytes, before, [])
    var rest = isDone ? PriorityQueue() : steps
    while !rest.isEmpty {
      let step = rest.removeFirst()
      progress.steps.append(BackwardProgress.Step(offset: step.offset, remaining: step.remaining))
    }
    return progress
  }

  /// The last record of a history may exceed the maximum. That shows the edge that the page is full.
  private var isHistory: Bool { if case .history = purpose { true } else { false } }
  private var isFull: Bool { records >= maximumRecords || bytes >= maximumBytes }
  /// A full read of the last messages continues to the next wanted one, to find out whether its answer is complete.
  var isDone: Bool { steps.isEmpty || (isHistory ? isFull : omitsMessages) }

  mutating func push(_ step: Step) { steps.add(step) }

  /// How many entries before this record are read with it. While the records are close together, each read is for as
  /// many of them as all earlier ones, so at most half of it is wasted.
  mutating func entriesToRead(before offset: Offset) -> UInt64 {
    // The entries were so large that the read has ended before the record.
    if let lastRead, lastRead.offset == offset { mostEntriesToRead = lastRead.entries / 2 }
    let hop = lastExamined.map { $0 > offset ? $0.value - offset.value : .max } ?? .max
    let entries = hop <= Self.largestHop ? min(hop * examined, mostEntriesToRead) : 0
    lastRead = (offset, entries)
    return entries
  }

  /// Processes the record of the newest step, and continues with the topic's previous record.
  mutating func process(_ record: RecordView, in store: ReplicaStore, wall: WallTime, _ runs: inout ExpiredRuns) {
    var floor = max(after, store.beforeFirst)
    var step = steps.removeFirst()
    // A search can find a topic twice.
    while steps.first?.offset == step.offset { steps.removeFirst() }
    examined += 1
    lastExamined = step.offset
    if let (topic, fallback) = probe {
      probe = nil
      let isTopics = record.kind == .record && topic.bytes.withUnsafeBytes { $0.elementsEqual(record.topic) }
      step.offset = isTopics ? record.previous : fallback
    } else {
      // The topic was deleted and erased while the read waited.
      guard record.kind == .record else { return }
      // If an operator has forced a recovery between two pages, the offset can name a message of somebody else.
      guard !isResumed || filters.matches(record.topic) else { return }
      if record.previous <= store.state.hiddenUpTo { floor = max(floor, store.state.floor(of: record.topic)) }
      guard record.offset > floor else { return }
      let isExpired = record.isExpired(at: wall)
      if isExpired { step.passExpired(1, to: record.previous, &runs) } else { step.expired = nil }
      if step.offset < before, !isExpired {
        guard records == 0 || isHistory || (!isFull && bytes + record.length <= maximumBytes) else {
          omitsMessages = true
          return
        }
        // Copied, so that a few small records do not keep a large range in memory.
        found.append(Bytes(copying: record.encoded))
        bytes += record.length
        step.remaining -= 1
      }
      step.offset = record.previous
    }
    if step.remaining > 0, step.offset > floor { push(step) }
  }

  /// Continues the newest step before a removed message, whose record may be erased.
  mutating func skip(to previous: Offset) {
    var step = steps.removeFirst()
    step.offset = previous
    if step.offset > after { push(step) }
  }

  /// Continues the newest step before a run of expired messages that an earlier read has passed.
  mutating func skipExpired(to previous: Offset, _ runs: inout ExpiredRuns) {
    var step = steps.removeFirst()
    step.passExpired(runs.shortestRun, to: previous, &runs)
    step.offset = previous
    if step.offset > after { push(step) }
  }

  /// Removes steps whose records retention has deleted.
  mutating func dropTrimmed(before first: Offset) {
    while let top = steps.first, top.offset < first { steps.removeFirst() }
  }
}

extension TopicChainRead.Step {
  fileprivate mutating func passExpired(_ count: Int, to previous: Offset, _ runs: inout ExpiredRuns) {
    let run = (newest: expired?.newest ?? offset, count: (expired?.count ?? 0) + count)
    expired = run
    if run.count >= runs.shortestRun { runs.note(from: run.newest, previous: previous) }
  }
}

extension Bytes {
  /// Calls `body` with the entry at this offset, if these bytes contain it. It can be an `erased` entry that includes
  /// the offset.
  func withEntry<R>(_ offset: Offset, _ body: (RecordView) -> R) -> R? {
    withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where entry.offset <= offset && offset <= entry.lastOffset {
        return body(entry)
      }
      return nil
    }
  }
}
