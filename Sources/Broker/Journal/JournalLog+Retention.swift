public import Core

extension JournalLog {
  /// Removes whole segments that exceed the retention time or size and are no longer needed. Only messages count for
  /// the size.
  ///
  /// It also closes the active segment when that is old or large enough, so that it can be removed later. Needed
  /// entries are those from `keepFrom` on, and those after the older one of the two stored snapshots.
  public mutating func trim(
    at now: WallTime, _ retention: Retention, keepFrom: Offset, into output: inout JournalOutput
  ) {
    guard failure == nil, damage == nil else { return }
    closeActiveSegmentIfDue(at: now, retention, into: &output)
    guard marksInFlight == 0, replacement == nil else { return } // The next call removes them.
    let limit = min(keepFrom, (snapshots.first?.offset ?? .zero).next)
    let count = removableSegmentCount(at: now, retention, limit: limit)
    guard count > 0 else { return }
    let removed = segments.prefix(count)
    assert(count < segments.count && segments[count].isCreated, "the new start of the log must be a file that exists")
    let age = now.milliseconds - segments[count - 1].latestTime.milliseconds
    lastTrimBySize = age < retention.ageMilliseconds ? (age, now) : nil
    segments.removeFirst(count)
    removedSegments += count
    counters.segmentsRemoved += UInt64(count)
    // Save the new start of the log before deleting files, so that a removed file is not mistaken for a lost one.
    var operations = nextMark()
    for segment in removed { operations += [.delete(segment.file), .delete(segment.indexFile)] }
    emit(.trim(first: first), operations, into: &output)
  }

  /// Whether `trim` could remove more segments if there were a newer snapshot.
  public func trimAwaitsSnapshot(at now: WallTime, _ retention: Retention) -> Bool {
    removableSegmentCount(at: now, retention, limit: next)
      > removableSegmentCount(at: now, retention, limit: (snapshotOffset ?? .zero).next)
  }

  /// The offset up to which this retention deletes the entries that the log has now, when snapshots and later messages
  /// no longer hold them. It can be too high by the distance of two index points.
  public func lastOffset(beyond retention: Retention, at now: WallTime) -> Offset {
    func isOld(_ time: WallTime) -> Bool { now.milliseconds - time.milliseconds >= retention.ageMilliseconds }
    var kept = segments.reduce(0) { $0 + $1.sizes.messages }
    for segment in segments where !segment.isEmpty {
      if kept <= retention.bytes, !isOld(segment.latestTime) {
        let young = segment.points.dropFirst().first { !isOld($0.latestBefore) }?.offset ?? segment.last.next
        return Offset((isOld(segment.firstTime) ? young : segment.first).value - 1)
      }
      kept -= segment.sizes.messages
    }
    return Offset(next.value - 1)
  }

  /// Whether `trim` could remove segments if no snapshot needed them.
  public func exceeds(_ retention: Retention, at now: WallTime) -> Bool {
    removableSegmentCount(at: now, retention, limit: next) > 0
  }

  /// The first offset of the segment to which entries are appended.
  public var startOfActiveSegment: Offset { segments[segments.count - 1].first }

  /// Closes the active segment if it starts at or before `offset`, so that entries can be erased from it. Call this
  /// again until it is done.
  public mutating func closeActiveSegment(ifStartsBy offset: Offset, into output: inout JournalOutput) {
    if startOfActiveSegment <= offset, canCloseActiveSegment { endSegment(into: &output) }
  }

  private var canCloseActiveSegment: Bool {
    !segments[segments.count - 1].isEmpty && heldWrites.isEmpty && spaceRequest == nil && deniedSpace == nil
      && durable.next == next
  }

  private mutating func closeActiveSegmentIfDue(
    at now: WallTime, _ retention: Retention, into output: inout JournalOutput
  ) {
    let active = segments[segments.count - 1]
    guard canCloseActiveSegment else { return }
    let isOld =
      now.milliseconds - active.firstTime.milliseconds
      >= max(1, retention.ageMilliseconds / Int64(Retention.segmentsPerLimit))
    let isLarge =
      active.sizes.messages >= max(Retention.smallestSegmentBytes, retention.equalShare / Retention.segmentsPerLimit)
    if isOld || isLarge { closeActiveSegment(ifStartsBy: active.first, into: &output) }
  }

  private func removableSegmentCount(at now: WallTime, _ retention: Retention, limit: Offset) -> Int {
    var count = 0
    var kept = segments.reduce(0) { $0 + $1.messageBytes(except: retention.uncounted) }
    while count + 1 < segments.count, segments[count + 1].isCreated {
      let oldest = segments[count]
      let isOld = now.milliseconds - oldest.latestTime.milliseconds >= retention.ageMilliseconds
      let isDisplaced = kept > retention.bytes || oldest.latestTime < retention.displacedBefore ?? .distantPast
      guard oldest.last < limit, isOld || isDisplaced else { break }
      kept -= oldest.messageBytes(except: retention.uncounted)
      count += 1
    }
    return count
  }

  /// For each segment, the time of its newest entry, and what it counts for the size. See `Retention.uncounted`.
  public func messageSizes(except uncounted: ClosedRange<Offset>?) -> [(time: WallTime, bytes: Int)] {
    segments.map { ($0.latestTime, $0.messageBytes(except: uncounted)) }
  }
}

extension Segment {
  fileprivate func messageBytes(except uncounted: ClosedRange<Offset>?) -> Int {
    if let uncounted, first <= uncounted.upperBound, last >= uncounted.lowerBound { 0 } else { sizes.messages }
  }
}
