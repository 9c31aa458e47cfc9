internal import Core
internal import ShardAPI

/// What a feed must read after an interruption, until it reaches the offset from which the shard pushes again.
///
/// Pushes are buffered meanwhile, so the target does not move. If the buffer overflows, the pushes are dropped and read
/// later. They would then cross the network twice, and a network with less than twice the publish rate would never let
/// the feed catch up. So the shard pauses its pushes until the reads stop gaining on the end of the log.
struct FeedCatchUp {
  /// Everything up to this offset must be read.
  private(set) var target = Offset.zero
  /// The filters of new subscribers are pushed from here on. If they moved the target, a feed that gets one during each
  /// read would never reach it.
  var addedFrom = Offset.zero
  private(set) var pendingRead: (ticket: Ticket, since: Instant, quickTime: TimeSpan)?
  private var heldPushes: [FeedPush] = []
  private var heldBytes = 0
  /// In pages. With one for each round trip, a distant edge would read more slowly than is published.
  private var window = 1
  /// Whether the shard should pause its pushes, and what it was told last.
  private(set) var wantsPause = false
  var isPaused = false
  /// The size of the last read, if it has reached the end of the log.
  private var lastRemainder = Int.max

  mutating func extend(to offset: Offset) { target = max(target, offset) }

  mutating func hold(_ push: FeedPush, _ limits: ReadingLimits, among feeds: Int) {
    heldBytes += push.pieces.reduce(0) { $0 + $1.count }
    guard wantsPause || heldBytes > limits.heldPushBytes / feeds else {
      return heldPushes.append(FeedPush(shard: push.shard, pieces: push.pieces.compacted, upTo: push.upTo))
    }
    extend(to: push.upTo)
    heldPushes = []
    heldBytes = 0
    wantsPause = true
  }

  mutating func removeHeldPushes(after offset: Offset) -> [FeedPush] {
    heldBytes = 0
    return exchange(&heldPushes, with: []).filter { $0.upTo > offset }.map { push in
      FeedPush(shard: push.shard, pieces: push.pieces.compactMap { $0.records(after: offset) }, upTo: push.upTo)
    }
  }

  /// Returns how many bytes to ask for.
  mutating func beginRead(_ ticket: Ticket, _ limits: ReadingLimits, among feeds: Int, at now: Instant) -> Int {
    window = max(1, min(window, limits.catchUpPages / feeds))
    pendingRead = (ticket, now, limits.quickCatchUpRead)
    return window * limits.pageBytes
  }

  mutating func finishRead(_ result: Result<ReadReply.Page, ShardError>, at now: Instant) {
    guard let read = pendingRead.take(), case .success(let page) = result else { return window = 1 }
    let (bytes, time) = (page.byteCount, now - read.since)
    let isAtEnd = page.upTo >= page.committed
    if time < read.quickTime, !isAtEnd { window *= 2 }
    if time.nanoseconds > 2 * read.quickTime.nanoseconds { window /= 2 }
    // Each read at the end of the log returns what was published during the previous read. While these reads shrink,
    // the feed is catching up.
    if isAtEnd, bytes >= lastRemainder { endPause() }
    lastRemainder = isAtEnd ? bytes : .max
  }

  mutating func endPause() { wantsPause = false }
}
