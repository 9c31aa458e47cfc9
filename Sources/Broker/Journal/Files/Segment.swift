internal import Core

/// The total size of entries, divided into messages and bookkeeping. Membership entries and the placeholders of erased
/// entries count as neither.
struct EntrySizes: Equatable, Sendable {
  /// What was published, including the renewals of leases.
  var messages = 0
  /// Entries that nobody needs once a snapshot contains their result, such as the changes of sessions, and the renewals
  /// of streams by their readers.
  var bookkeeping = 0

  /// Whether the record has no message, and a `TopicChange` without an effect.
  @inline(__always) private static func isNote(_ record: RecordView) -> Bool {
    record.isSilent && record.properties.starts(with: [2, 0])
  }

  @inline(__always) mutating func add(_ entry: RecordView) {
    switch entry.kind {
    case .record where !Self.isNote(entry): messages += entry.length
    case .record, .command, .noOp: bookkeeping += entry.length
    case .membership, .erased, nil: break
    }
  }
}

/// The position of an entry. About one entry in every 64 KiB has an index point.
struct IndexPoint: Equatable, Sendable {
  var offset: Offset
  /// The latest time of all entries before it in the segment.
  var latestBefore: WallTime
  var position: Int
  var sizesBefore: EntrySizes
}

/// The known state of a segment file.
struct Segment: Sendable {
  let first: Offset
  /// How often entries of the segment were erased. Each time, a new file replaced the old one.
  var version: UInt32 = 0
  /// The last entry, or `first - 1` while the segment is empty.
  var last: Offset
  /// The size of all entries, whether they were appended or found on disk.
  var end = 0
  var sizes = EntrySizes()
  /// The size of the durable entries. Only these can be read.
  var durableEnd = 0
  /// The length of the file, including the zeroes that are reserved for later entries.
  var reserved = 0
  /// Whether the file exists.
  var isCreated = false
  /// Whether another journal will share the files up to this one; see `InheritedLog`.
  var endsInheritance = false
  var firstTime = WallTime.distantPast
  /// The latest time of all entries. The clocks of leaders can differ, so it need not be the time of the last entry.
  var latestTime = WallTime.distantPast
  var points: [IndexPoint] = []
  /// The value of `end` when the index was last saved.
  var indexedEnd = 0
  /// A footer that must be written before the next entries.
  ///
  /// Without it, a torn first sector after `position` would be mistaken for damage.
  var missingFooter: AppendFooter?
  var topics = SegmentTopics()

  init(first: Offset) {
    self.first = first
    last = Offset(first.value - 1)
  }

  var isEmpty: Bool { end == 0 }
  var file: JournalFileName { .segment(first, version: version) }
  var indexFile: JournalFileName { .index(first, version: version) }

  /// Adds the entry that follows the last one.
  @inline(__always) mutating func append(_ entry: RecordView, spacing: Int) {
    if points.isEmpty || end - points[points.count - 1].position >= spacing {
      points.append(IndexPoint(offset: last.next, latestBefore: latestTime, position: end, sizesBefore: sizes))
    }
    let time = entry.time
    if end == 0 { firstTime = time }
    if latestTime < time { latestTime = time }
    last = entry.lastOffset
    end += entry.length
    sizes.add(entry)
  }

  /// Removes the entries from `cut` on, which begin at `position`. `latestTime` can then be the time of a removed
  /// entry, and `sizes` lacks the entries after the last index point.
  mutating func dropEntries(from cut: Offset, at position: Int) {
    // The value before the first removed index point is more accurate than the one for the whole segment.
    if let point = points.first(where: { $0.offset >= cut }) { latestTime = point.latestBefore }
    sizes = points.last { $0.offset <= cut }?.sizesBefore ?? EntrySizes()
    points.removeAll { $0.offset >= cut }
    last = Offset(cut.value - 1)
    end = position
    durableEnd = min(durableEnd, position)
    indexedEnd = min(indexedEnd, position)
  }

  /// Returns whether the entry `offset` can begin at `position`, according to the index points.
  func mayHold(_ offset: Offset, at position: Int) -> Bool {
    guard position >= 0, position < end, let number = lastPoint(where: { $0.offset <= offset }) else { return false }
    let point = points[number]
    guard point.offset == offset ? position == point.position : position > point.position else { return false }
    return number + 1 == points.count || position < points[number + 1].position
  }

  /// Returns the index of the last point for which `isBefore` is true. Those points must come first. O(log points).
  func lastPoint(where isBefore: (IndexPoint) -> Bool) -> Int? {
    let count = points.lowerBound(isBefore)
    return count == 0 ? nil : count - 1
  }

  /// Returns the position of the next indexed entry after point `number`, but not more than the durable end.
  func end(ofPoint number: Int) -> Int {
    number + 1 < points.count ? min(points[number + 1].position, durableEnd) : durableEnd
  }
}

extension WallTime {
  static let distantPast = WallTime(milliseconds: .min)
}
