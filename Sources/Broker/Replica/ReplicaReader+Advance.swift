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
      if scan.isFull || scan.isExhausted || scan.examined >= settings.examinedBytesPerRead { return .done }
      let end = store.state.endOfNothing(after: scan.position, for: scan.filters)
      if end > scan.position {
        scan.position = end
        continue
      }
      if scan.position < store.beforeFirst {
        scan.position = store.beforeFirst
        scan.trimmedUpTo = store.beforeFirst
        continue
      }
      if let batch = store.tail.batch(holding: scan.position.next) {
        scan.examine(batch, store.state, wall: context.wall)
        continue
      }
      if let last = store.tail.lastSkipped(from: scan.position.next) {
        scan.position = last
        continue
      }
      if scan.isNearlyFull { return .done }
      if let ahead = takeReadAhead(from: scan.position.next) {
        guard let entries = ahead.entries else { return .read(ahead.plan) }
        scan.examine(entries.bytes, store.state, wall: context.wall)
        scan.readPosition = entries.next
        continue
      }
      // A small page usually needs only a small part of the log. If it does not, few messages match, and larger parts
      // follow.
      let size = scan.examined == 0 ? min(settings.readChunkBytes, 2 * scan.maximumBytes) : settings.readChunkBytes
      let plan: ReadPlan?
      if let position = scan.readPosition, position.offset == scan.position.next {
        plan = store.log.plan(continuing: position, maximumBytes: size)
      } else {
        plan = store.log.plan(from: scan.position.next, maximumBytes: size)
      }
      return step(plan, context)
    }
    return .done
  }

  /// Reads back along the matching topics, for a subscriber that is far behind, if that costs less than examining
  /// everything since. A client that was away from a busy log for a day then costs only as much as its few messages.
  func sparseRead(_ scan: LogScan, _ request: ReadRequest, for requester: Requester) -> TopicChainRead? {
    guard store.committed > scan.position else { return nil }
    guard !scan.followsFullPage else { return nil }
    let span = store.committed.value - scan.position.value
    let limit = min(Int(clamping: span / settings.scannedEntriesPerRecord), settings.maximumSparseRecords)
    guard limit > 0, scan.filters.isExact || UInt64(store.state.topics.count) * 16 <= span else { return nil }
    guard hasLostNothing(scan) else { return nil }
    guard let heads = store.state.topics.newest(matching: request.filters, after: scan.position, atMost: limit)
    else { return nil }
    var chain = TopicChainRead(
      requester: requester, purpose: .since(scan, upTo: store.committed), maximumRecords: limit + 1,
      maximumBytes: request.maximumBytes)
    chain.isLast = store.state.topics.areClosed(request.filters)
    chain.after = scan.position
    for head in heads { chain.push(TopicChainRead.Step(offset: head, remaining: .max)) }
    return chain
  }

  /// The scan that replaces the read if the chains had more messages than expected, or if retention has deleted some of
  /// them in the meantime.
  func scan(insteadOf chain: TopicChainRead) -> LogScan? {
    guard case .since(let scan, upTo: _) = chain.purpose else { return nil }
    let isWhole = chain.steps.isEmpty && chain.bytes < chain.maximumBytes && chain.examined < chain.maximumRecords
    return isWhole && hasLostNothing(scan) ? nil : scan
  }

  /// A chain cannot report a gap.
  private func hasLostNothing(_ scan: LogScan) -> Bool {
    page(of: scan).gap == nil && store.state.endOfNothing(after: scan.position, for: scan.filters) >= store.beforeFirst
  }

  /// The number of entries that are read before the wanted one. The next record of the chain is often among them.
  private static var lookBack: UInt64 { 255 }

  func advance(_ chain: inout TopicChainRead, _ context: ReadContext) -> ReadStep {
    var search = BackwardSearch()
    while true {
      chain.dropTrimmed(before: store.log.first)
      guard !chain.isDone, let offset = chain.steps.first?.offset else { return .done }
      if case .since = chain.purpose, chain.examined >= chain.maximumRecords { return .done }
      if chain.examined >= settings.maximumChainSteps { return .refused(.overloaded) }
      if chain.probe == nil, let removal = store.state.visibility.removal(of: offset) {
        chain.skip(removal)
        continue
      }
      if let batch = store.tail.batch(holding: offset) {
        guard search.withEntry(offset, in: batch, { chain.process($0, in: store, wall: context.wall) }) else {
          preconditionFailure("the batch does not contain the offset")
        }
        continue
      }
      if let stretch = chain.stretch, stretch.first <= offset, offset < stretch.next.offset,
        search.withEntry(offset, in: stretch.bytes, { chain.process($0, in: store, wall: context.wall) })
      {
        continue
      }
      return step(plan(for: offset, &chain), context)
    }
  }

  private func plan(for offset: Offset, _ chain: inout TopicChainRead) -> ReadPlan? {
    let back = min(ReplicaReader.lookBack, offset.value - store.log.first.value)
    let from = Offset(offset.value - back)
    let tried = chain.stretch.map { $0.first == from && !chain.wantsSingle } ?? false
    chain.wantsSingle = tried
    return tried ? store.log.plan(single: offset) : store.log.plan(from: from, maximumBytes: settings.readChunkBytes)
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
