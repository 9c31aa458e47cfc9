internal import Core
internal import Reading
internal import ShardAPI

/// Combines identical reads of several subscribers into one request to the shard.
///
/// When an edge starts with an empty cache, thousands of clients can reconnect at the same time with nearly the same
/// cursor. A read that is already pending is shared, and its page is cached briefly for later readers. The log does not
/// change, so an older page is still correct for a reader that continues after it.
struct SharedReads {
  static let lifetime = TimeSpan.seconds(2)

  struct Key: Hashable {
    var shard: ShardID
    var after: Offset
    var filters: [Filter]
    var known = Offset.zero
  }

  private struct CachedPage {
    var page: ReadReply.Page
    var since: Instant
  }

  private let limits: ReadingLimits
  private var keys: [Ticket: Key] = [:]
  private var waiting: [Key: [Ticket]] = [:]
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
  mutating func lookUp(to key: Key, _ ticket: Ticket, at now: Instant) -> Lookup {
    if let kept = pages[key], now - kept.since < Self.lifetime { return .page(kept.page) }
    // An expired page would keep its successor out of the cache.
    if let expired = pages.removeValue(forKey: key) { byteCount -= expired.page.byteCount }
    if waiting[key] != nil {
      waiting[key]?.append(ticket)
      return .pending
    }
    waiting[key] = []
    keys[ticket] = key
    return .mustRead
  }

  func tickets(waitingFor ticket: Ticket) -> [Ticket] { keys[ticket].flatMap { waiting[$0] } ?? [] }

  /// The read gets no reply, so the next reader must send its own.
  mutating func forget(_ ticket: Ticket) {
    if let key = keys.removeValue(forKey: ticket) { waiting[key] = nil }
  }

  /// Caches the page of a reply, and returns the tickets that waited for the same reply.
  mutating func handleReply(_ reply: ReadReply, at now: Instant) -> [Ticket] {
    guard let key = keys.removeValue(forKey: reply.ticket) else { return [] }
    if case .success(let page) = reply.result { cache(page, key, now) }
    return waiting.removeValue(forKey: key) ?? []
  }

  private mutating func cache(_ page: ReadReply.Page, _ key: Key, _ now: Instant) {
    // A page that does not advance would be returned to the same reader again and again.
    guard page.upTo > key.after, page.gap == nil, !page.isBehind, !page.isCurrentValues, pages[key] == nil else {
      return
    }
    let size = page.byteCount
    guard byteCount + size <= limits.sharedPageBytes, pages.count < limits.sharedPages else { return }
    byteCount += size
    pages[key] = CachedPage(page: page, since: now)
  }

  /// Removes all pages, because messages were deleted.
  mutating func removePages() {
    pages.removeAll()
    byteCount = 0
  }

  /// Removes pages whose lifetime is over.
  mutating func removeExpired(at now: Instant) {
    guard !pages.isEmpty else { return }
    pages = pages.filter { now - $0.value.since < Self.lifetime }
    byteCount = pages.values.reduce(0) { $0 + $1.page.byteCount }
  }
}
