internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// A read of a shard's log that examines every entry after an offset and collects the messages that match the filters.
struct LogScan {
  /// If less than 1/8 of the bytes read match, the matches are copied, so that a few messages do not keep all these
  /// bytes in memory.
  private static let sparseDivisor = 8
  /// A page ends after this much matching, however little it has found. Its reader then asks for the next one, and
  /// others have their turn first.
  private static let stepsPerPage = 1 << 17

  /// Set if the messages are for a feature instead of an edge.
  var completion: ((Result<LogPage, ShardError>) -> Void)?
  let requester: Requester
  var filters: FilterSet
  /// Everything up to this offset was examined.
  var position: Offset
  /// Where the next entry is in the log's files. This is only a hint, which saves a search.
  var readPosition: ReadPosition?
  /// Messages before this time are skipped.
  var notBefore = WallTime(milliseconds: .min)
  let maximumBytes: Int
  /// Whether the scan starts where a full page has ended.
  var followsFullPage = false
  var gap: ReadGap?
  /// The matches, and their size in bytes.
  private(set) var pieces: [Bytes] = []
  private(set) var bytes = 0
  /// The size of all examined entries in bytes.
  private(set) var examined = 0
  /// Whether the next match would exceed `maximumBytes`.
  private(set) var isFull = false
  /// The offset of the previous message in the topic of the first match. It shows whether a gap contained any messages.
  private(set) var previousOfFirst: Offset?

  /// The offset in the reader's cursor. Nil for a new reader, which has lost nothing by earlier deletions.
  private let cursor: Offset?
  /// The deleted topics that ended up to here were considered.
  private var deletionsUpTo: Offset
  private var disguisedFilters: FilterSet?
  private var topicsInGap = 0

  /// Each page prepares the filters again, so a page with very many does at least as much work as that.
  var isExhausted: Bool { filters.steps - filters.setupSteps >= max(LogScan.stepsPerPage, filters.setupSteps) }

  /// Whether so little space is left that another read from the disk would be mostly wasted.
  var isNearlyFull: Bool { isFull || bytes > maximumBytes - maximumBytes / 4 }

  init(_ request: ReadRequest, for requester: Requester, position start: Offset) {
    self.requester = requester
    filters = FilterSet(request.filters)
    maximumBytes = request.maximumBytes
    position = start
    cursor = request.start == .after(start) ? start : nil
    deletionsUpTo = start
  }

  /// Notes a gap if the page passes the last message of a deleted topic that matches. So a reader is told once for each
  /// topic, and only if it has not read everything.
  ///
  /// A page has one gap, at its beginning. Returns false if the page must end before that message.
  @discardableResult mutating func passDeletedTopics(upTo end: Offset, _ visibility: RecordVisibility) -> Bool {
    guard let cursor else { return true }
    let start = max(deletionsUpTo, gap?.to ?? .zero)
    for deleted in visibility.deletedTopics.entries(after: start, upTo: end) {
      if disguisedFilters == nil { disguisedFilters = FilterSet(filters.filters.map(DeletedTopics.disguise)) }
      guard deleted.disguisedName.withUnsafeBytes({ disguisedFilters?.matches($0) }) == true else { continue }
      guard bytes == 0, gap == nil || gap?.reason == .deleted else {
        position = Offset(deleted.last.value - 1)
        isFull = true
        return false
      }
      gap = ReadGap(reason: .deleted, from: cursor, to: deleted.last, filters: filters(hitAlsoBy: deleted))
    }
    deletionsUpTo = max(start, end)
    return true
  }

  /// The filters of the gap, with those that match one more deleted topic. Each topic costs a look at every filter, so
  /// the gap of many topics names none.
  private mutating func filters(hitAlsoBy deleted: DeletedTopics.Entry) -> [Filter] {
    var hit = gap?.filters ?? []
    topicsInGap += 1
    guard topicsInGap <= ReadGap.maximumFilters else { return [] }
    for (filter, disguised) in zip(filters.filters, disguisedFilters?.filters ?? [])
    where deleted.disguisedName.withUnsafeBytes(disguised.matches) && !hit.contains(filter) {
      hit.append(filter)
      guard hit.count > ReadGap.maximumFilters else { continue }
      topicsInGap = ReadGap.maximumFilters
      return []
    }
    return hit
  }

  /// Examines complete entries, up to `committed` or until the scan is full.
  mutating func examine(_ entries: Bytes, upTo committed: Offset, _ visibility: RecordVisibility, wall: WallTime) {
    var runStart = 0
    var runEnd = 0
    let piecesBefore = pieces.count
    let bytesBefore = bytes
    entries.withUnsafeBytes { memory in
      var end = 0
      // Consecutive messages often have the same topic.
      var last = (topic: UnsafeRawBufferPointer(start: nil, count: 0), isWanted: false)
      for entry in RecordSequence(trusting: memory) {
        let start = end
        end += entry.length
        let offset = entry.lastOffset
        if offset <= position { continue }
        if offset > committed { break }
        // A page must not end before the time at which it begins, because the next one would not know of that time.
        let isCandidate = entry.kind == .record && entry.time >= notBefore
        if isCandidate, !entry.topic.isEqual(to: last.topic) {
          if isExhausted { break }
          last = (entry.topic, filters.matches(entry.topic))
        }
        if isCandidate, last.isWanted, isVisible(entry, visibility, wall) {
          guard visibility.deletedTopics.isEmpty || passDeletedTopics(upTo: offset, visibility) else { break }
          if bytes > 0, bytes + entry.length > maximumBytes {
            isFull = true
            break
          }
          bytes += entry.length
          if runEnd != start || runEnd == runStart {
            if runEnd > runStart { pieces.append(entries.slice(runStart..<runEnd)) }
            runStart = start
          }
          runEnd = end
        }
        position = offset
      }
      examined += end
    }
    if runEnd > runStart { pieces.append(entries.slice(runStart..<runEnd)) }
    if bytes > bytesBefore, (bytes - bytesBefore) * LogScan.sparseDivisor < entries.count {
      pieces.replaceSubrange(piecesBefore..., with: [Bytes(joining: pieces[piecesBefore...])])
    }
  }

  @inline(__always) private mutating func isVisible(
    _ entry: RecordView, _ visibility: RecordVisibility, _ wall: WallTime
  ) -> Bool {
    guard !entry.isSilent else { return false }
    if visibility.hasDeletions, entry.offset <= visibility.start(of: entry.topic) { return false }
    if visibility.isIncomplete(entry.offset) || visibility.isOfOtherShard(entry) { return false }
    if previousOfFirst == nil { previousOfFirst = entry.previous }
    return !entry.isExpired(at: wall) && visibility.removal(of: entry.offset) == nil
  }
}
