public import Core
internal import FeatureKit

/// What a reader gets, and what it is told is gone.
///
/// A record can be read if its topic has a head, and the record is after the head's floor and after the start of its
/// rule. So a topic that was deleted, was forgotten or belongs to the other half of a split needs no further memory,
/// although its records can stay on some disk for long.
extension ShardState {
  /// Comparing more filters than this with each rule would make the turn long. Such a reader is treated as if it read
  /// all topics, so it can get a gap for messages that it did not want.
  private static var mostComparedFilters: Int { 1000 }

  /// The records of the topic up to this offset cannot be read.
  public func floor(of topic: UnsafeRawBufferPointer) -> Offset {
    topics.head(topic).map { max($0.floor, visibility.goneUpTo, expiry.start(of: topic)) } ?? applied
  }

  /// No `floor` hides a record after this offset.
  public var hiddenUpTo: Offset { max(visibility.hiddenUpTo, expiry.expiredUpTo, forgottenUpTo) }

  @inline(__always) public func isHidden(_ record: RecordView) -> Bool {
    record.offset <= hiddenUpTo && record.offset <= floor(of: record.topic)
  }

  /// Whether the record was removed, or deleted with its topic.
  public func isDeleted(_ record: RecordView) -> Bool {
    visibility.removal(of: record.offset) != nil || (isHidden(record) && record.offset > expiry.start(of: record.topic))
  }

  public func isCurrentValue(_ record: RecordView) -> Bool {
    guard record.flags.contains(.retain), let value = topics.retainedValue(record.topic) else { return false }
    return withExtendedLifetime(value) { value.recordView.offset == record.offset }
  }

  /// Whether the disk must keep an entry of which a snapshot contains the result.
  public func needsOnDisk(_ entry: RecordView) -> Bool {
    guard entry.kind == .record else { return entry.kind == .membership || entry.kind == nil }
    if entry.isSilent || visibility.requests.isAbandoned(entry.offset) { return false }
    if visibility.isIncomplete(entry.offset) || (keepsOtherHalf && visibility.isOfOtherShard(entry)) { return true }
    return !isHidden(entry) && visibility.removal(of: entry.offset) == nil
  }

  /// No older entry is needed.
  public var oldestNeeded: Offset {
    min(expiry.oldest ?? applied.next, visibility.requests.current?.offsets.lowerBound ?? applied.next)
  }

  /// Nothing after `offset` and up to the result can be read with these filters.
  public func endOfNothing(after offset: Offset, for filters: FilterSet) -> Offset {
    let isFew = !filters.isEverything && filters.filters.count <= Self.mostComparedFilters
    let oldest = isFew ? expiry.oldest(matching: filters.filters) : expiry.oldest
    let offset = max(offset, oldest.map { Offset($0.value - 1) } ?? applied)
    guard filters.isExact else { return offset }
    var end = applied
    for filter in filters.filters where end > offset {
      end = min(end, filter.bytes.withUnsafeBytes { topics.newest($0) > offset ? floor(of: $0) : applied })
    }
    return max(offset, end)
  }

  /// Whether a reader with these filters can find expired messages between kept ones.
  public func spansSeveralRules(_ filters: [Filter]) -> Bool {
    guard filters.count <= Self.mostComparedFilters else { return expiry.rules.areSpecific }
    return expiry.rules.all.count { filters.contains(where: $0.topics.overlaps) } > 1
  }

  /// The losses that a reader at `cursor` has ahead of it, oldest first: for each rule and filter, the offset of the
  /// newest expired message. A nil filter means all filters. Losses from before the reader began (`known`) are left
  /// out.
  ///
  /// Expired messages lie between others that are kept for longer, so one loss can span many pages. To report it only
  /// once, the reader gets its gap when it passes that offset. Its cursor then shows that it was told, and no later
  /// message of these topics has been delivered yet.
  public func losses(after cursor: Offset, known: Offset, for filters: [Filter]) -> [(last: Offset, filter: Filter?)] {
    guard cursor < max(expiry.expiredUpTo, forgottenUpTo) else { return [] }
    var found: [(last: Offset, filter: Filter?)] = []
    for loss in expiry.losses where loss.last > cursor && loss.cause > known {
      guard filters.count <= Self.mostComparedFilters else {
        found.append((loss.last, nil))
        continue
      }
      for filter in filters where loss.topics.overlaps(filter) {
        let last = filter.hasWildcard ? loss.last : filter.bytes.withUnsafeBytes { lastLost(of: $0, upTo: loss.last) }
        if last > cursor { found.append((last, filter)) }
      }
    }
    return found.sorted { $0.last < $1.last }
  }

  private func lastLost(of topic: UnsafeRawBufferPointer, upTo last: Offset) -> Offset {
    if let head = topics.head(topic), head.floor < last { return min(head.newest, last) }
    // The topic began later, so it can only have lost what it had before it was forgotten.
    return min(forgottenUpTo, last)
  }

  /// Whether a topic that is unknown here may have had messages after `offset`, because topics were removed.
  public func mayHaveForgotten(after offset: Offset) -> Bool { forgottenUpTo > offset }
}
