public import Core
internal import FeatureKit

/// What a reader gets. `ShardState+Gaps` decides what it is told is gone.
///
/// A record can be read if its topic has a head, and the record is after the head's floor and after the start of its
/// rule. So a topic that was deleted, was forgotten or belongs to the other half of a split needs no further memory,
/// although its records can stay on some disk for long.
extension ShardState {
  /// Comparing more filters than this with each rule would make the turn long. Such a reader is treated as if it read
  /// all topics.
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

  /// Whether a topic that is unknown here may have had messages after `offset`, because topics were removed.
  public func mayHaveForgotten(after offset: Offset) -> Bool { forgottenUpTo > offset }
}
