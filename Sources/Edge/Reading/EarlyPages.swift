public import Core
public import ShardAPI

/// The first pages of one client's new subscriptions, which are read together, before the subscriptions have their turn.
///
/// A reader has one read at a time: subscriptions at twenty offsets join it one after the other, and each step would
/// take a round trip. It still takes those steps, but these pages answer its reads. So they change no answer and no order.
public struct EarlyPages {
  /// Messages can expire while a page waits.
  static let lifetime = TimeSpan.seconds(2)

  private struct Entry {
    let read: LogReader.Read
    let number: UInt32
    let since: Instant
    var page: ReadReply.Page?
  }

  private var entries: [Entry] = []

  public init() {}

  public var isEmpty: Bool { entries.isEmpty }
  public var byteCount: Int { entries.reduce(0) { $0 + ($1.page?.byteCount ?? 0) } }

  /// Whether the read is new, and its page would fit beside the others.
  public func wants(_ read: LogReader.Read, _ limits: ReadingLimits) -> Bool {
    let reserved = entries.reduce(read.maximumBytes) { $0 + $1.read.maximumBytes }
    return reserved <= limits.startsAtOnce * limits.pageBytes && !entries.contains { $0.read.asksTheSame(as: read) }
  }

  public mutating func expect(_ read: LogReader.Read, number: UInt32, at now: Instant) {
    entries.append(Entry(read: read, number: number, since: now))
  }

  /// Returns false if the reply is for another read. If the page is not kept, the reader asks the shard in its turn.
  public mutating func receive(_ page: ReadReply.Page?, forRead number: UInt32) -> Bool {
    guard let index = entries.firstIndex(where: { $0.number == number }) else { return false }
    if let page, !page.isBehind { entries[index].page = page } else { entries.remove(at: index) }
    return true
  }

  public mutating func removeExpired(at now: Instant) { entries.removeAll { now - $0.since >= Self.lifetime } }

  /// Returns a page that the shard could have sent for this read, or nil if the shard must be asked.
  public mutating func answer(_ read: LogReader.Read, at now: Instant) -> ReadReply.Page? {
    removeExpired(at: now)
    guard !read.isProbe else { return nil }
    if case .after(let offset) = read.start, let page = merge(for: read, after: offset) { return page }
    guard let index = entries.firstIndex(where: { $0.read.asksTheSame(as: read) }) else { return nil }
    // The reader asks again for the messages of a page that has told it a start.
    if read.start.isRange, !read.start.isAfter { return entries[index].page }
    // All others serve once. A later subscription must get the newest messages and values, and a reader must advance.
    return entries[index].page == nil && read.start.isRange ? nil : entries.remove(at: index).page
  }

  /// Joins the pages that were read for parts of the filters, if together they have all messages after the offset.
  private func merge(for read: LogReader.Read, after offset: Offset) -> ReadReply.Page? {
    let wanted = Set(read.filters)
    let usable = entries.filter { entry in
      entry.read.shard == read.shard && Self.covers(entry, after: offset, known: read.known)
        && entry.read.filters.allSatisfy(wanted.contains)
    }
    let pages = usable.compactMap(\.page)
    guard wanted.isSubset(of: usable.flatMap(\.read.filters)), var upTo = pages.map(\.upTo).min() else { return nil }
    var records: [(offset: Offset, bytes: Bytes)] = []
    for page in pages {
      var room = max(1, read.maximumBytes / pages.count)
      for piece in page.pieces {
        piece.withUnsafeBytes { bytes in
          var end = 0
          for record in RecordSequence(trusting: bytes) {
            end += record.length
            guard record.offset > offset, record.offset <= upTo else { continue }
            records.append((record.offset, piece.slice(end - record.length..<end)))
            room -= record.length
            if room <= 0 { upTo = record.offset }
          }
        }
      }
    }
    var merged = ByteBuffer()
    var last = offset
    for record in records.sorted(by: { $0.offset < $1.offset }) where record.offset > last && record.offset <= upTo {
      merged.append(record.bytes)
      last = record.offset
    }
    let pieces: [Bytes] = merged.isEmpty ? [] : [merged.freeze()]
    return ReadReply.Page(pieces: pieces, upTo: upTo, committed: pages.reduce(upTo) { max($0, $1.committed) })
  }

  /// Whether the page has the next messages of a reader at this offset, and hides no loss that would be news to it.
  private static func covers(_ entry: Entry, after offset: Offset, known: Offset) -> Bool {
    guard let page = entry.page, page.gap == nil, let hidden = page.known, offset < page.upTo else { return false }
    guard case .after(let start) = entry.read.start else {
      return entry.read.start.isRange && page.startOffset <= offset && hidden <= max(known, offset)
    }
    return start <= offset && min(hidden, entry.read.known) <= max(known, offset)
  }
}

extension LogReader.Read {
  /// A range of the log can end anywhere, so many small pages share the memory of a few large ones.
  private static var earlyPagesPerPage: Int { 8 }

  /// The first read of a cursor. Nil if it waits for its feed, or finds its messages there.
  public init?(startOf part: LogReader.ShardCursor, _ feeds: FeedClients, _ limits: ReadingLimits) {
    switch part.phase {
    case .awaitsLive, .awaitsSplit: return nil
    case .start: break
    case .ready: if let from = feeds[part.shard].coverage(of: part.filters), from <= part.offset { return nil }
    }
    // The size of a page of last messages decides how many the client gets.
    let size = if case .last = part.firstRead { limits.pageBytes } else { limits.pageBytes / Self.earlyPagesPerPage }
    self.init(
      shard: part.shard, start: part.firstRead, filters: part.filters,
      maximumBytes: max(size, limits.smallestPageBytes), isProbe: false,
      known: part.phase == .ready && part.known > part.offset ? part.known : .zero)
  }

  fileprivate func asksTheSame(as other: Self) -> Bool {
    shard == other.shard && start == other.start && known == other.known && filters == other.filters
  }
}

extension ReadStart {
  fileprivate var isAfter: Bool { if case .after = self { true } else { false } }

  /// Whether its page has all matching messages between two offsets.
  fileprivate var isRange: Bool {
    switch self {
    case .after, .earliest, .time: true
    case .latest, .last, .current, .values, .topics, .state, .expiry: false
    }
  }
}

extension LogReader {
  /// The reads that new subscriptions would send one after the other: in several shards, or from several offsets.
  public final func earlyReads(_ client: any ReaderClient) -> [Read] {
    let isAnyNew = cursors.contains { !$0.isAnnounced && $0.shardCursors.contains { $0.phase != .awaitsLive } }
    guard hasSubscriptions, isAnyNew else { return [] }
    var starts: [Read] = []
    var ranges: [Read] = []
    var rangeAt: [Position: Int] = [:]
    for part in cursors.lazy.filter({ $0.index == nil }).flatMap(\.shardCursors) {
      // `requestMoreStarts` asks for current values.
      guard let read = Read(startOf: part, client.feeds, client.readingLimits), read.start != .current else { continue }
      if part.phase != .ready {
        starts.append(read)
      } else if let index = rangeAt[Position(part.shard, part.offset)] {
        ranges[index].filters += read.filters
        ranges[index].known = min(ranges[index].known, read.known)
      } else {
        rangeAt[Position(part.shard, part.offset)] = ranges.count
        ranges.append(read)
      }
    }
    guard starts.count + ranges.count > 1 else { return [] }
    for index in ranges.indices { ranges[index].filters = ranges[index].filters.distinct }
    // The reader asks for the first start at once.
    return Array(starts.dropFirst()) + ranges
  }
}
