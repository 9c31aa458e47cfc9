internal import Core
internal import ShardAPI

/// The posts that a webhook may send, in one *lane* (a FIFO queue) per topic.
///
/// A lane is in exactly one state: it is in `ready`, it is in `waiting`, or its first posts are running in a request.
/// Each topic thus stays in order, and a failing topic delays no other.
struct PostLanes {
  /// A batch ends with the post that reaches this size.
  static let batchBytes = 1 << 20

  private struct Lane {
    /// Oldest first. Never empty.
    var entries = Queue<QueuedPost>()
    var isRunning = false
  }

  private struct Turn<Rank: Comparable>: Comparable {
    let rank: Rank
    let lane: WebhookPost.Lane

    static func < (a: Self, b: Self) -> Bool { a.rank < b.rank }
  }

  private var lanes: [WebhookPost.Lane: Lane] = [:]
  /// The publishers of the lanes' first posts take turns. A publisher's lane with the oldest post goes first, because
  /// the stored cursor cannot pass that post.
  private var ready = FairQueue<Owner, Turn<Int>>()
  /// The lanes that have failed, by the time of their retry.
  private var waiting = PriorityQueue<Turn<Instant>>()
  /// The number and the size of all posts in `lanes`. `bytesByPublisher` adds up to `bytes`, and contains no zero.
  private(set) var count = 0
  private(set) var bytes = 0
  private var bytesByPublisher: [Owner: Int] = [:]

  var isEmpty: Bool { lanes.isEmpty }
  var hasReady: Bool { !ready.isEmpty }
  var nextRetry: Instant? { waiting.first?.rank }
  /// The oldest post of each lane, in no particular order.
  var firstPosts: [QueuedPost] { lanes.values.map { $0.entries[0] } }

  subscript(lane: WebhookPost.Lane) -> Queue<QueuedPost>? { lanes[lane]?.entries }
  func isRunning(_ lane: WebhookPost.Lane) -> Bool { lanes[lane]?.isRunning == true }
  func bytes(of publisher: Owner) -> Int { bytesByPublisher[publisher] ?? 0 }

  /// If the post begins a new lane, that lane waits until `retryAt`, or is ready if that is nil.
  mutating func append(_ entry: QueuedPost, retryAt: Instant?) {
    let lane = entry.post.lane
    let isNew = lanes[lane] == nil
    lanes[lane, default: Lane()].entries.append(entry)
    count(entry.post, times: 1)
    guard isNew else { return }
    if let retryAt { retry(lane, at: retryAt) } else { makeReady(lane) }
  }

  private mutating func count(_ post: WebhookPost, times: Int) {
    count += times
    bytes += times * post.size
    let own = bytes(of: post.publisher) + times * post.size
    bytesByPublisher[post.publisher] = own > 0 ? own : nil
  }

  private mutating func makeReady(_ lane: WebhookPost.Lane, rank: Int? = nil) {
    guard let first = lanes[lane]?.entries.first else { preconditionFailure("the lane has no posts") }
    lanes[lane]?.isRunning = false
    ready.insert(Turn(rank: rank ?? first.number, lane: lane), for: first.post.publisher)
  }

  // MARK: Requests

  /// The first post of the next request. The publishers that are busy lose their turn.
  mutating func nextPost(except isBusy: (Owner) -> Bool) -> WebhookPost? {
    let turn = ready.first(ofOwnerWhere: { !isBusy($0) })
    return turn.flatMap { self[$0.lane]?.first?.post }
  }

  /// Takes the posts for the next request, and marks their lanes as running until `finish` or `retry`. The number of
  /// posts is within the `limit` of every lane involved.
  mutating func nextRequest(atMost limit: (_ firstOfLane: WebhookPost) -> Int) -> [WebhookPost] {
    var posts: [WebhookPost] = []
    var (most, size) = (Int.max, 0)
    while size < Self.batchBytes, let lane = ready.first?.lane, let entries = self[lane] {
      most = min(most, limit(entries[0].post))
      guard posts.count < most else { break }
      _ = ready.popFirst()
      lanes[lane]?.isRunning = true
      for index in 0..<min(entries.count, most - posts.count) where size < Self.batchBytes {
        posts.append(entries[index].post)
        size += entries[index].post.body.count
      }
    }
    return posts
  }

  /// Removes and returns the posts of a request. Their lanes become ready, or end if they have no more posts.
  mutating func finish(_ posts: [WebhookPost]) -> [QueuedPost] {
    let finished = posts.map { post in
      guard let entry = lanes[post.lane]?.entries.removeFirst() else { preconditionFailure("the post is not queued") }
      count(entry.post, times: -1)
      return entry
    }
    for lane in posts.lanes {
      if self[lane]?.isEmpty == true { lanes[lane] = nil } else { makeReady(lane) }
    }
    return finished
  }

  mutating func retry(_ lane: WebhookPost.Lane, at time: Instant) {
    precondition(lanes[lane] != nil, "the lane has no posts")
    lanes[lane]?.isRunning = false
    waiting.add(Turn(rank: time, lane: lane))
  }

  /// Makes the lanes ready whose retry is due at `time`, or all waiting lanes if it is nil. They queue as if their first
  /// post had the number `rank`.
  mutating func wake(at time: Instant?, rank: Int) {
    while let next = waiting.first, time.map({ next.rank <= $0 }) ?? true {
      makeReady(waiting.removeFirst().lane, rank: rank)
    }
  }

  // MARK: Shortening

  /// Shortens lanes that are not running, and returns the removed posts. `keep` says how many posts of a lane stay, and
  /// is asked in the order of `names`.
  mutating func shorten(_ names: [WebhookPost.Lane], keep: (Queue<QueuedPost>) -> Int) -> [QueuedPost] {
    var removed: [QueuedPost] = []
    for name in names {
      guard var lane = lanes.removeValue(forKey: name), !lane.isRunning else {
        preconditionFailure("the lane is running, or has no posts")
      }
      for _ in keep(lane.entries)..<lane.entries.count { removed.append(lane.entries.removeLast()) }
      if !lane.entries.isEmpty { lanes[name] = lane }
    }
    for entry in removed { count(entry.post, times: -1) }
    ready.keep { [lanes] in lanes[$0.lane] != nil }
    var retries = exchange(&waiting, with: PriorityQueue())
    while !retries.isEmpty {
      let retry = retries.removeFirst()
      if lanes[retry.lane] != nil { waiting.add(retry) }
    }
    return removed
  }
}
