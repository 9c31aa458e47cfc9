internal import Core
internal import Reading
internal import ShardAPI

/// Combines identical reads of several subscribers into one request to the shard.
///
/// When an edge starts with an empty cache, thousands of clients can reconnect at the same time with nearly the same
/// cursor. A read that is already pending is shared, and its page is cached briefly for later readers.
///
/// A cached page stays correct until one of its messages is removed or expires. The event loop learns of that only from
/// a push, and then drops all pages. So a page is served only if the feed has pushed all its filters ever since the page
/// was read. No push reports the end of a message's own time to live, so a page with such a message is not cached.
struct SharedReads {
  struct Key: Hashable {
    var shard: ShardID
    var after: Offset
    var filters: [Filter]
    var known = Offset.zero
    var wantsDeletions = false
  }

  private struct CachedPage {
    var page: ReadReply.Page
    var since: Instant
  }

  private let limits: ReadingLimits
  /// The pending reads, and the readers that have joined each.
  private var reads: [Ticket: (key: Key, joined: [Ticket])] = [:]
  /// Those of them that further readers may join, and whose pages may be cached.
  private var shared: [Key: Ticket] = [:]
  private var pages: [Key: CachedPage] = [:]
  private(set) var byteCount = 0

  init(_ limits: ReadingLimits) { self.limits = limits }

  enum Lookup {
    case page(ReadReply.Page)
    /// An identical read is pending. Its reply is used.
    case pending
    case mustRead
  }

  /// Looks up a read. If it is not cached or pending, the caller must send it, and it counts as pending from then on.
  mutating func lookUp(to key: Key, _ ticket: Ticket, in feeds: FeedClients, at now: Instant) -> Lookup {
    if let kept = pages[key], now - kept.since < limits.sharedPageLifetime,
      feeds[key.shard].hasPushedAll(matching: key.filters, after: kept.page.committed)
    {
      return .page(kept.page)
    }
    // An outdated page would keep its successor out of the cache.
    if let outdated = pages.removeValue(forKey: key) { byteCount -= outdated.page.byteCount }
    if let first = shared[key] {
      reads[first]?.joined.append(ticket)
      return .pending
    }
    shared[key] = ticket
    reads[ticket] = (key, [])
    return .mustRead
  }

  func tickets(waitingFor ticket: Ticket) -> [Ticket] { reads[ticket]?.joined ?? [] }

  /// The read gets no reply, so the next reader must send its own.
  mutating func forget(_ ticket: Ticket) {
    if let key = reads.removeValue(forKey: ticket)?.key, shared[key] == ticket { shared[key] = nil }
  }

  /// Caches the page of a reply, and returns the tickets that waited for the same reply.
  mutating func handleReply(_ reply: ReadReply, at now: Instant) -> [Ticket] {
    guard let (key, joined) = reads[reply.ticket] else { return [] }
    if shared[key] == reply.ticket, case .success(let page) = reply.result { cache(page, key, now) }
    forget(reply.ticket)
    return joined
  }

  private mutating func cache(_ page: ReadReply.Page, _ key: Key, _ now: Instant) {
    // A page that does not advance would be returned to the same reader again and again.
    guard page.upTo > key.after, page.gap == nil, !page.isBehind, !page.isCurrentValues, pages[key] == nil else {
      return
    }
    let size = page.byteCount
    guard byteCount + size <= limits.sharedPageBytes, pages.count < limits.sharedPages else { return }
    guard !page.pieces.contains(where: Self.hasTimeToLive) else { return }
    byteCount += size
    pages[key] = CachedPage(page: page, since: now)
  }

  private static func hasTimeToLive(_ piece: Bytes) -> Bool {
    piece.withUnsafeBytes { bytes in
      RecordSequence(trusting: bytes).contains(where: { $0.timeToLiveMilliseconds != 0 })
    }
  }

  /// Removes all pages, because messages were deleted. A push can overtake a page, so those on their way can have the
  /// messages too, and are only for the readers that have asked before.
  mutating func removePages() {
    shared.removeAll()
    pages.removeAll()
    byteCount = 0
  }

  /// Removes pages whose lifetime is over.
  mutating func removeExpired(at now: Instant) {
    guard !pages.isEmpty else { return }
    pages = pages.filter { [limits] in now - $0.value.since < limits.sharedPageLifetime }
    byteCount = pages.values.reduce(0) { $0 + $1.page.byteCount }
  }
}
