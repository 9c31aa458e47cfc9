public import Core

/// Builds a new version of one or more consecutive closed segments, without their erased entries. The owner passes in
/// all entries in order.
///
/// Consecutive erased entries of the same term become one small placeholder entry, so all other entries keep their
/// offsets.
public struct SegmentReplacement: ~Copyable {
  private struct ErasedRun {
    var first: Offset
    var last: Offset
    var term: UInt64
    var time: WallTime
  }

  /// The last entry of the segment.
  public let last: Offset
  /// The next entry to pass.
  public private(set) var next: Offset
  /// The size of the current version.
  let replacedBytes: Int
  private let indexSpacing: Int
  private(set) var segment: Segment
  /// The new entries. The buffer has capacity for the whole segment, because growing would copy megabytes in one turn.
  /// Unused capacity takes no memory.
  private(set) var entries: ByteBuffer
  private var run: ErasedRun?

  init(for old: ArraySlice<Segment>, indexSpacing: Int) {
    let oldest = old[old.startIndex]
    last = old[old.endIndex - 1].last
    next = oldest.first
    replacedBytes = old.reduce(0) { $0 + $1.end }
    entries = ByteBuffer(capacity: replacedBytes)
    self.indexSpacing = indexSpacing
    segment = Segment(first: oldest.first)
    segment.version = oldest.version + 1
  }

  public var first: Offset { segment.first }
  public var isComplete: Bool { next > last }

  public mutating func keep(_ entry: RecordView) {
    endRun()
    entries.append(entry.encoded)
    segment.append(entry, spacing: indexSpacing)
    next = entry.lastOffset.next
  }

  public mutating func erase(_ entry: RecordView) {
    if let run, run.term != entry.term { endRun() }
    run = ErasedRun(
      first: run?.first ?? entry.offset, last: entry.lastOffset, term: entry.term,
      time: max(run?.time ?? entry.time, entry.time))
    next = entry.lastOffset.next
    if isComplete { endRun() }
  }

  private mutating func endRun() {
    guard let run = run.take() else { return }
    let start = entries.count
    entries.append(erased: run.first...run.last, time: run.time, term: run.term)
    segment.append(RecordView(trusting: entries.readPointer + start), spacing: indexSpacing)
  }

  /// The size by which the new version is smaller.
  public var savedBytes: Int { replacedBytes - entries.count }

  /// Returns the new version as it will be on the disk.
  consuming func finished() -> (segment: Segment, entries: Bytes) {
    precondition(isComplete && segment.last == last, "the new version of the segment is not complete")
    segment.durableEnd = segment.end
    segment.indexedEnd = segment.end
    segment.reserved = segment.end
    segment.isCreated = true
    // `freeze` would copy a buffer that is mostly empty.
    let count = entries.count
    entries.advance(entries.capacity - count)
    return (segment, entries.freeze().slice(0..<count))
  }
}

/// Erasing entries from closed segments.
///
/// The steps on disk: write a new version of the segment and its index, then delete the old ones. After a crash between
/// these steps, `open` uses the newest version, and ignores the segments that it has absorbed.
extension JournalLog {
  /// Starts a new version of the first closed segment that contains any of these offsets, or with `merging` of all of
  /// them. Returns nil if there is none.
  public func replacement(forEntriesIn range: ClosedRange<Offset>, merging: Bool = false) -> SegmentReplacement? {
    guard failure == nil, damage == nil, replacement == nil else { return nil }
    let numbers = segments.indices.dropLast().filter {
      segments[$0].last >= range.lowerBound && segments[$0].first <= range.upperBound && segments[$0 + 1].isCreated
    }
    guard let first = numbers.first, let last = merging ? numbers.last : first else { return nil }
    return SegmentReplacement(for: segments[first...last], indexSpacing: settings.indexSpacingBytes)
  }

  /// Whether the segments up to the one with `offset` are closed for good. A closed segment with entries after
  /// `committed` can still be truncated, and is then the active one again. So it must not be replaced.
  public func isFinal(upTo offset: Offset, committed: Offset) -> Bool {
    segments.first { $0.first > offset }.map { $0.isCreated && $0.first <= committed.next } ?? false
  }

  public var isReplacingSegment: Bool { replacement != nil }

  /// Replaces a segment by its new version. Only one can be written at a time.
  ///
  /// The current version is used until the new one is durable. Reads of the current version can then fail with
  /// `missing`.
  public mutating func replace(with new: consuming SegmentReplacement, into output: inout JournalOutput) {
    precondition(failure == nil && damage == nil && replacement == nil)
    let (segment, entries) = new.finished()
    guard segments.contains(where: { $0.first == segment.first }) else { return } // Retention has deleted it.
    replacement = segment
    let index = SegmentIndexFile.encode(segment, durable: segment.last)
    emit(
      .replacement,
      [
        .replace(segment.file, header: Bytes(), body: entries),
        .replace(segment.indexFile, header: index, body: Bytes()),
      ], into: &output)
  }

  mutating func finishReplacement(into output: inout JournalOutput) {
    guard let new = replacement.take(), let number = segments.firstIndex(where: { $0.first == new.first }) else {
      preconditionFailure("the segment was removed while it was replaced")
    }
    let old = Array(segments[number...].prefix { $0.first <= new.last })
    segments.replaceSubrange(number..<number + old.count, with: [new])
    // Merging moves the later segments forward in the array. Pending writes refer to them as `removedSegments` plus
    // their index, so that sum must stay the same.
    removedSegments += old.count - 1
    output.facts.append(.erased(bytes: old.reduce(0) { $0 + $1.end } - new.end))
    emit(.cleanup, old.flatMap(\.files).map { .delete($0) }, into: &output)
  }

  /// Handles a full disk. The current version remains.
  mutating func abandonReplacement(into output: inout JournalOutput) {
    guard let new = replacement.take() else { return }
    emit(.cleanup, [.delete(new.file), .delete(new.indexFile)], into: &output)
    output.facts.append(.erasingFailed(from: new.first))
  }
}
