public import Core

/// The facts about a segment from which the journal's owner decides when to close or rewrite it.
public struct SegmentSummary: Sendable {
  public let first: Offset
  public let last: Offset
  public let bytes: Int
  public let firstTime: WallTime
  public let latestTime: WallTime
  /// The size of the entries that nobody needs once a snapshot contains their result.
  public let bookkeepingBytes: Int
}

extension JournalLog {
  /// Removes the whole segments before `keepFrom`. Entries after the older of the two snapshots stay: if the newer one
  /// is damaged, the state is built again from the older one and these entries.
  public mutating func trim(before keepFrom: Offset, into output: inout JournalOutput) {
    // Trimming writes the mark and deletes files, so it must not overlap with another mark or a new version of a
    // segment. The owner calls it regularly.
    guard failure == nil, damage == nil, marksInFlight == 0, replacement == nil else { return }
    let count = segmentCount(before: min(keepFrom, (snapshots.first?.offset ?? .zero).next))
    guard count > 0 else { return }
    let removed = segments.prefix(count)
    segments.removeFirst(count)
    removedSegments += count
    counters.segmentsRemoved += UInt64(count)
    // Save the new start of the log before deleting files, so that a removed file is not mistaken for a lost one.
    var operations = nextMark()
    for segment in removed { operations += segment.files.map { .delete($0) } }
    emit(.trim(first: first), operations, into: &output)
  }

  /// The closed segments that end before this offset, oldest first.
  public func closedSegments(before limit: Offset) -> [SegmentSummary] {
    segments.prefix(segmentCount(before: limit)).map(\.summary)
  }

  /// The segment to which entries are appended.
  public var activeSegment: SegmentSummary { segments[segments.count - 1].summary }

  /// The size of the entries, without the small ones that stand for erased entries.
  public var erasableBytes: Int { segments.reduce(0) { $0 + $1.sizes.messages + $1.sizes.bookkeeping } }

  /// Closes the active segment if it starts at or before `offset`, so that entries can be erased from it. Call this
  /// again until it is done.
  public mutating func closeActiveSegment(ifStartsBy offset: Offset, into output: inout JournalOutput) {
    if activeSegment.first <= offset, canCloseActiveSegment { endSegment(into: &output) }
  }

  private var canCloseActiveSegment: Bool {
    heldWrites.isEmpty && spaceRequest == nil && deniedSpace == nil && durable.next == next
  }

  /// The number of closed segments before `limit`. One whose successor has no file yet does not count: after its
  /// removal, the mark would name a missing file as the start of the log, and a crash would look like damage.
  private func segmentCount(before limit: Offset) -> Int {
    segments.indices.dropLast().prefix { segments[$0].last < limit && segments[$0 + 1].isCreated }.count
  }
}

extension Segment {
  fileprivate var summary: SegmentSummary {
    SegmentSummary(
      first: first, last: last, bytes: end, firstTime: firstTime, latestTime: latestTime,
      bookkeepingBytes: sizes.bookkeeping)
  }
}
