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
    /// Returns a page in the order of the log, for a subscriber that is far behind and has few new messages. If there
    /// are more, the scan is used.
    case since(LogScan, upTo: Offset)
  }

  /// The next offset of one topic, and how many of its messages are still wanted.
  struct Step: Comparable {
    var offset: Offset
    var remaining: Int

    /// The newest comes first.
    static func < (a: Step, b: Step) -> Bool { a.offset > b.offset }
  }

  let requester: Requester
  let purpose: Purpose
  let maximumRecords: Int
  let maximumBytes: Int
  /// Whether the topics were closed when the read began, so that nothing can follow what it finds.
  var isLast = false
  /// Only messages after this offset.
  var after = Offset.zero
  /// Only messages before this offset.
  var before = Offset(.max)
  /// For a history: the record at `before` may belong to the topic, and then leads to the wanted one.
  var probe: (topic: Topic, fallback: Offset)?
  private(set) var steps = PriorityQueue<Step>()
  private(set) var found: [Bytes] = []
  private(set) var bytes = 0
  private(set) var examined = 0
  /// The range that was read last. The next records of a topic are often in it.
  var stretch: ReadEntries?
  /// The range before the wanted record did not contain it, so the record must be read alone.
  var wantsSingle = false

  init(requester: Requester, purpose: Purpose, maximumRecords: Int, maximumBytes: Int) {
    self.requester = requester
    self.purpose = purpose
    self.maximumRecords = maximumRecords
    self.maximumBytes = maximumBytes
  }

  /// The last record of a history may exceed the maximum. That shows the edge that the page is full.
  private var isHistory: Bool { if case .history = purpose { true } else { false } }
  var isDone: Bool { steps.isEmpty || found.count >= maximumRecords || bytes >= maximumBytes }

  mutating func push(_ step: Step) { steps.add(step) }

  /// Processes the record of the newest step, and continues with the topic's previous record.
  mutating func process(_ record: RecordView, in store: ReplicaStore, wall: WallTime) {
    var floor = max(after, store.beforeFirst)
    var step = steps.removeFirst()
    // A search can find a topic twice.
    while steps.first?.offset == step.offset { steps.removeFirst() }
    examined += 1
    wantsSingle = false
    if let (topic, fallback) = probe {
      probe = nil
      let isTopics = record.kind == .record && topic.bytes.withUnsafeBytes { $0.elementsEqual(record.topic) }
      step.offset = isTopics ? record.previous : fallback
    } else {
      // The topic was deleted and erased while the read waited.
      guard record.kind == .record else { return }
      if record.previous <= store.state.hiddenUpTo { floor = max(floor, store.state.floor(of: record.topic)) }
      guard record.offset > floor else { return }
      if step.offset < before, !record.isExpired(at: wall) {
        guard found.isEmpty || isHistory || bytes + record.length <= maximumBytes else {
          bytes = maximumBytes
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
  mutating func skip(_ removal: MessageRemoval) {
    var step = steps.removeFirst()
    step.offset = removal.previous
    if step.offset > after { push(step) }
  }

  /// Removes steps whose records retention has deleted.
  mutating func dropTrimmed(before first: Offset) {
    while let top = steps.first, top.offset < first { steps.removeFirst() }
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
