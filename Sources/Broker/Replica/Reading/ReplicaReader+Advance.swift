internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// How reads continue through the log: in memory first, then on the disk.
extension ReplicaReader {
  enum ReadStep {
    case done
    case read(ReadPlan)
    case refused(ShardError)
  }

  /// Continues a scan to the end of its page, or to the next read from the disk.
  func advance(_ scan: inout LogScan, _ context: ReadContext) -> ReadStep {
    while scan.position < store.committed {
      if scan.isFull || scan.isExhausted(settings.reading) || hasUsedBudget(scan, at: context.now) { return .done }
      let end = scan.wantsEntries ? .zero : store.state.endOfNothing(after: scan.position, for: scan.filters)
      if end > scan.position {
        scan.position = end
        continue
      }
      // A backup that is a second behind finds in memory what a short retention has taken from the disk.
      if scan.position < store.beforeFirst, !scan.wantsEntries || store.tail.batch(holding: scan.position.next) == nil {
        scan.position = store.beforeFirst
        scan.trimmedUpTo = store.beforeFirst
        continue
      }
      if let batch = store.tail.batch(holding: scan.position.next), !prefersIndex(scan) {
        scan.examine(batch, store.state, wall: context.wall, settings.reading)
        continue
      }
      if !scan.wantsEntries, let last = store.tail.lastSkipped(from: scan.position.next) {
        scan.position = last
        continue
      }
      if scan.isNearlyFull { return .done }
      if let ahead = takeReadAhead(for: scan) {
        guard let entries = ahead.entries else { return .read(ahead.plan) }
        scan.examine(entries.bytes, store.state, wall: context.wall, settings.reading)
        scan.readPosition = entries.next
        continue
      }
      // A small page usually needs only a small part of the log. If it does not, few messages match, and larger parts
      // follow.
      let size = scan.examined == 0 ? min(settings.readChunkBytes, 2 * scan.maximumBytes) : settings.readChunkBytes
      if scan.firstWait == nil { scan.firstWait = (context.now, scan.position) }
      return step(plan(for: scan, scanning: size, finding: scan.maximumBytes - scan.bytes), context)
    }
    return .done
  }

  private func hasUsedBudget(_ scan: LogScan, at now: Instant) -> Bool {
    scan.examined >= settings.examinedBytesPerRead
      || isOverBudget(scan.cost, since: scan.hasAdvanced ? scan.firstWait?.time : nil, at: now)
  }

  /// The budget of a page, forwards and backwards.
  private func isOverBudget(_ cost: ReadCost, since: Instant?, at now: Instant) -> Bool {
    cost.bytes + cost.bytesInMemory >= settings.examinedBytesPerRead || cost.calls >= settings.callsPerRead
      || since.map { now - $0 >= settings.reading.longestPage } == true
  }

  /// Whether the scan has found so little in memory that an index read on another thread is cheaper than scanning on.
  private func prefersIndex(_ scan: LogScan) -> Bool {
    scan.canUseIndex && scan.examined > settings.readChunkBytes / 8 + 32 * scan.bytes
      && store.log.isIndexed(scan.position.next)
  }

  /// Plans to read the next `finding` bytes of the scan's topics. Without an index, it reads `scanning` bytes of the log.
  func plan(for scan: LogScan, scanning: Int, finding: Int) -> ReadPlan? {
    let plan: ReadPlan?
    if let position = scan.readPosition, position.offset == scan.position.next {
      plan = store.log.plan(continuing: position, maximumBytes: scanning)
    } else {
      plan = store.log.plan(from: scan.position.next, maximumBytes: scanning)
    }
    guard let plan else { return nil }
    guard scan.canUseIndex else {
      // A plain read begins at a point of the sparse index, up to 64 KiB before the one message that is wanted.
      let wantsOneMessage = scan.maximumBytes == 1 && scan.examined == 0
      return wantsOneMessage ? store.log.narrow(plan, upTo: scan.position.next, maximumBytes: scanning) : plan
    }
    // The records may turn out to be hidden. A tiny page would then pass them one by one.
    let size = min(settings.readChunkBytes, max(finding, settings.readChunkBytes / 64))
    return store.log.narrow(
      plan, to: scan.filters.filters, committed: store.committed, maximumBytes: size,
      maximumRecords: settings.callsPerRead)
  }

  func advance(_ chain: inout TopicChainRead, _ context: ReadContext) -> ReadStep {
    var search = BackwardSearch()
    expiredRuns.forget(unless: store.log.counters.cuts)
    while true {
      chain.dropTrimmed(before: store.log.first)
      guard !chain.isDone, let offset = chain.steps.first?.offset else { return .done }
      if chain.probe == nil, let removal = store.state.visibility.removal(of: offset) {
        chain.skip(to: removal.previous)
        continue
      }
      if chain.probe == nil, let previous = expiredRuns.previous(ofRunFrom: offset) {
        chain.skipExpired(to: previous, &expiredRuns)
        continue
      }
      func process(in entries: Bytes) -> Bool {
        search.withEntry(offset, in: entries) { chain.process($0, in: store, wall: context.wall, &expiredRuns) }
      }
      if let batch = store.tail.batch(holding: offset) {
        guard process(in: batch) else { preconditionFailure("the batch does not contain the offset") }
        continue
      }
      if let stretch = chain.stretch, offset < stretch.next.offset, process(in: stretch.bytes) { continue }
      if chain.canEndPage, isOverBudget(chain.cost, since: chain.since, at: context.now) { return .done }
      return step(plan(for: offset, &chain), context)
    }
  }

  private func plan(for offset: Offset, _ chain: inout TopicChainRead) -> ReadPlan? {
    guard offset <= store.log.durable else { return nil }
    if let topic = chain.onlyTopic, store.log.isIndexed(offset) {
      let count = min(chain.recordsToRead, settings.callsPerRead)
      let size = min(settings.readChunkBytes, max(chain.maximumBytes, settings.readChunkBytes / 64))
      return store.log.plan(from: offset, maximumBytes: 0).map {
        store.log.narrow($0, backwardsTo: topic, maximumBytes: size, maximumRecords: count)
      }
    }
    let inSegment = offset.value - store.log.extent(holding: offset).offsets.lowerBound.value
    let back = min(chain.entriesToRead(before: offset), inSegment)
    let size = back == 0 ? 0 : settings.readChunkBytes
    return store.log.plan(from: Offset(offset.value - back), maximumBytes: size).map {
      store.log.narrow($0, upTo: offset, maximumBytes: size)
    }
  }

  private func step(_ plan: ReadPlan?, _ context: ReadContext) -> ReadStep {
    if let plan { return .read(plan) }
    // Committed entries within the retention are in memory or on the disk, unless the log is damaged.
    guard let failure = context.failure else {
      preconditionFailure("a committed entry is neither in memory nor on the disk")
    }
    return .refused(.damaged(failure))
  }
}
