internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// A read of a shard's log that examines the entries after an offset and collects the messages that match the filters. The
/// index by topic can keep entries of other topics from it.
struct LogScan {
  /// If less than 1/8 of the bytes read match, the matches are copied, so that a few messages do not keep all these
  /// bytes in memory.
  private static let sparseDivisor = 8

  /// Set if the messages are for a feature instead of an edge.
  var completion: ((Result<LogPage, ShardError>) -> Void)?
  let requester: Requester
  var filters: FilterSet
  /// Whether the filters exclude any topics.
  private let isNarrow: Bool
  /// Everything up to this offset was examined.
  var position: Offset
  /// Where the next entry is in the log's files. This is only a hint, which saves a search.
  var readPosition: ReadPosition?
  /// Messages before this time are skipped.
  var notBefore = WallTime(milliseconds: .min)
  let maximumBytes: Int
  /// Whether the scan starts where a full page has ended.
  var followsFullPage = false
  /// The replica has freed a full disk without an entry, so its state does not know that the log lacks this much.
  var trimmedUpTo = Offset.zero
  /// The matches, and their size in bytes.
  private(set) var pieces: [Bytes] = []
  private(set) var bytes = 0
  /// The size of all examined entries in bytes.
  private(set) var examined = 0
  /// The disk work for this page so far.
  var cost = ReadCost()
  /// When the scan first had to wait for the disk, and its position at that time.
  var firstWait: (time: Instant, position: Offset)?
  /// Whether the next match would exceed `maximumBytes`.
  private(set) var isFull = false

  /// The offset in the reader's cursor. Nil for a new reader, which has lost nothing before its first message.
  let cursor: Offset?
  /// See `ReadRequest.known`.
  let known: Offset
  /// See `ReadRequest.wantsDeletions`.
  let wantsDeletions: Bool
  /// Whether messages count whose own time to live has passed.
  var includesExpired = false
  /// Whether it collects all entries as they are, for a continuous backup, instead of the messages that can be read.
  let wantsEntries: Bool

  /// An edge's own reads are for its feeds, on which all its subscribers depend.
  var purpose: DiskReadPriority { requester.account == .node ? .interactive(.node) : .catchingUp(requester.account) }

  /// Whether the scan has advanced since its first wait for the disk, so that returning its page is progress.
  var hasAdvanced: Bool { firstWait.map { position > $0.position } ?? false }

  /// After the index has once found a plain read cheaper, the rest of the page does not pay for asking it again.
  var canUseIndex: Bool { isNarrow && !cost.hasPassedOverIndex }

  /// Each page prepares the filters again, so a page with very many does at least as much work as that.
  func isExhausted(_ limits: ReplicaReadLimits) -> Bool {
    filters.steps - filters.setupSteps >= max(limits.stepsPerPage, filters.setupSteps)
  }

  /// Whether so little space is left that another read from the disk would be mostly wasted.
  var isNearlyFull: Bool { isFull || bytes > maximumBytes - maximumBytes / 4 }

  init(_ request: ReadRequest, for requester: Requester, position start: Offset, committed: Offset) {
    self.requester = requester
    filters = FilterSet(request.filters)
    wantsEntries = if case .entries = request.start { true } else { false }
    isNarrow = !wantsEntries && TopicHasher.canNarrow(request.filters)
    maximumBytes = request.maximumBytes
    position = start
    cursor = if case .after(let offset) = request.start { offset } else { nil }
    known = cursor == nil ? committed : request.known
    wantsDeletions = request.wantsDeletions
  }

  /// Examines complete entries, up to the committed one or until the scan is full.
  mutating func examine(_ entries: Bytes, _ state: ShardState, wall: WallTime, _ limits: ReplicaReadLimits) {
    let (committed, hiddenUpTo) = (state.applied, state.hiddenUpTo)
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
        let isCandidate = !wantsEntries && entry.kind == .record && entry.time >= notBefore
        if isCandidate, !entry.topic.isEqual(to: last.topic) {
          if isExhausted(limits) { break }
          let isWanted = filters.matches(entry.topic)
          last = (entry.topic, isWanted, isWanted && offset <= hiddenUpTo ? state.floor(of: entry.topic) : .zero)
        }
        if wantsEntries
          || (isCandidate && last.isWanted && (offset > last.floor || offset > hiddenUpTo)
            && isVisible(entry, state.visibility, wall))
        {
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

  @inline(__always) private func isVisible(
    _ entry: RecordView, _ visibility: RecordVisibility, _ wall: WallTime
  ) -> Bool {
    guard !entry.isSilent, !visibility.isIncomplete(entry.offset) else { return false }
    return (includesExpired || !entry.isExpired(at: wall)) && visibility.removal(of: entry.offset) == nil
  }
}
