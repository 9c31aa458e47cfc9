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

  /// The offset in the reader's cursor. Nil for a new reader, which has lost nothing before its first message.
  private let cursor: Offset?
  /// See `ReadRequest.known`.
  let known: Offset
  let due: Offset
  /// The losses up to here were considered.
  private var lossesUpTo: Offset
  private var disguisedFilters: FilterSet?
  private var lossesInGap = 0
  /// Whether messages count whose own time to live has passed.
  var includesExpired = false

  var isOfNewReader: Bool { cursor == nil }

  /// Each page prepares the filters again, so a page with very many does at least as much work as that.
  var isExhausted: Bool { filters.steps - filters.setupSteps >= max(LogScan.stepsPerPage, filters.setupSteps) }

  /// Whether so little space is left that another read from the disk would be mostly wasted.
  var isNearlyFull: Bool { isFull || bytes > maximumBytes - maximumBytes / 4 }

  init(_ request: ReadRequest, for requester: Requester, position start: Offset, committed: Offset) {
    self.requester = requester
    filters = FilterSet(request.filters)
    maximumBytes = request.maximumBytes
    position = start
    cursor = request.start == .after(start) ? start : nil
    known = cursor == nil ? committed : request.known
    due = request.due
    lossesUpTo = start
  }

  /// Moves over offsets that have nothing to read, unless the page must end before.
  mutating func skip(to end: Offset, _ state: ShardState) {
    var expired = expiredMessages(state)
    if passLosses(upTo: end, &expired, state) { position = max(position, end) }
  }

  /// For a replica that has freed a full disk without an entry, so that its state does not know of the loss.
  mutating func skip(trimmed end: Offset) {
    guard bytes == 0, gap?.reason != .deleted else { return isFull = true }
    if let cursor { gap = ReadGap(reason: .expired, from: cursor, to: end) }
    (position, lossesUpTo, lossesInGap) = (end, end, ReadGap.maximumFilters)
  }

  private typealias Expired = ArraySlice<(last: Offset, filter: Filter?)>

  /// While a rule keeps deleting, its last lost message can stay ahead of a slow reader for ever. That reader is told
  /// where it was when the reader first heard of it.
  private func expiredMessages(_ state: ShardState) -> Expired {
    let losses = state.losses(after: lossesUpTo, known: known, for: filters.filters)
    guard due > lossesUpTo, !losses.contains(where: { $0.last == due }) else { return losses[...] }
    let later = losses.filter { $0.last > due }
    return (losses.dropLast(later.count) + later.map { (last: due, filter: $0.filter) } + later)[...]
  }

  func lossAhead(_ state: ShardState) -> Offset {
    state.losses(after: position, known: known, for: filters.filters).first?.last ?? .zero
  }

  /// Notes a gap if the page passes the last message of a deleted topic, or the last expired message of a rule. So a
  /// reader is told once, and only if it has not read everything.
  ///
  /// A page has one gap, at its beginning. Returns false if the page must end before that message.
  private mutating func passLosses(upTo end: Offset, _ expired: inout Expired, _ state: ShardState) -> Bool {
    for deleted in state.visibility.deletedTopics.entries(after: lossesUpTo, upTo: end) where deleted.cause > known {
      if disguisedFilters == nil { disguisedFilters = FilterSet(filters.filters.map(DeletedTopics.disguise)) }
      guard deleted.disguisedName.withUnsafeBytes({ disguisedFilters?.matches($0) }) == true else { continue }
      guard pass(&expired, upTo: deleted.last) else { return false }
      // Each topic costs a look at every filter, so the gap of many topics names none.
      let hit = lossesInGap < ReadGap.maximumFilters ? filters(matching: deleted) : nil
      guard note(.deleted, at: deleted.last, for: hit) else { return false }
    }
    guard pass(&expired, upTo: end) else { return false }
    lossesUpTo = max(lossesUpTo, end)
    return true
  }

  private mutating func pass(_ expired: inout Expired, upTo end: Offset) -> Bool {
    while let loss = expired.first, loss.last <= end {
      guard note(.expired, at: loss.last, for: loss.filter.map { [$0] }) else { return false }
      expired.removeFirst()
    }
    return true
  }

  private func filters(matching deleted: DeletedTopics.Entry) -> [Filter] {
    zip(filters.filters, disguisedFilters?.filters ?? []).filter { deleted.disguisedName.withUnsafeBytes($1.matches) }
      .map(\.0)
  }

  /// `hit` is nil for all filters.
  private mutating func note(_ reason: ReadGap.Reason, at last: Offset, for hit: [Filter]?) -> Bool {
    guard bytes == 0, gap == nil || gap?.reason == reason || gap?.to == last else {
      position = Offset(last.value - 1)
      isFull = true
      return false
    }
    guard let cursor else { return true }
    var named = gap?.filters ?? []
    for filter in hit ?? [] where named.count <= ReadGap.maximumFilters && !named.contains(filter) {
      named.append(filter)
    }
    let isForAll = hit == nil || named.count > ReadGap.maximumFilters || gap?.filters.isEmpty == true
    gap = ReadGap(reason: gap?.reason ?? reason, from: cursor, to: last, filters: isForAll ? [] : named)
    lossesInGap += 1
    return true
  }

  /// Examines complete entries, up to the committed one or until the scan is full.
  mutating func examine(_ entries: Bytes, _ state: ShardState, wall: WallTime) {
    let (committed, hiddenUpTo) = (state.applied, state.hiddenUpTo)
    var expired = expiredMessages(state)
    let hasLosses = !expired.isEmpty || !state.visibility.deletedTopics.isEmpty
    var runStart = 0
    var runEnd = 0
    let piecesBefore = pieces.count
    let bytesBefore = bytes
    entries.withUnsafeBytes { memory in
      var end = 0
      // Consecutive messages often have the same topic.
      var last = (topic: UnsafeRawBufferPointer(start: nil, count: 0), isWanted: false, floor: Offset.zero)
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
          let isWanted = filters.matches(entry.topic)
          last = (entry.topic, isWanted, isWanted && offset <= hiddenUpTo ? state.floor(of: entry.topic) : .zero)
        }
        if isCandidate, last.isWanted, offset > last.floor || offset > hiddenUpTo,
          isVisible(entry, state.visibility, wall)
        {
          guard !hasLosses || passLosses(upTo: offset, &expired, state) else { break }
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
    // Messages can be deleted while the scan waits for the disk. The losses so far are settled now, so that the next
    // part does not report a gap for messages that are already in the page.
    _ = passLosses(upTo: position, &expired, state)
    if bytes > bytesBefore, (bytes - bytesBefore) * LogScan.sparseDivisor < entries.count {
      pieces.replaceSubrange(piecesBefore..., with: [Bytes(joining: pieces[piecesBefore...])])
    }
  }

  @inline(__always) private mutating func isVisible(
    _ entry: RecordView, _ visibility: RecordVisibility, _ wall: WallTime
  ) -> Bool {
    guard !entry.isSilent, !visibility.isIncomplete(entry.offset) else { return false }
    if previousOfFirst == nil { previousOfFirst = entry.previous }
    return (includesExpired || !entry.isExpired(at: wall)) && visibility.removal(of: entry.offset) == nil
  }
}
