internal import Core

/// The posts of a webhook that were read and are not done, in a lane for each topic.
///
/// A lane is ready, runs in a request, or waits after a failure. So a topic stays in order, and one that fails holds up
/// no other. A gap can concern any topic: it begins when all lanes are empty, and all later posts wait for it.
///
/// The backlog behind a failing message would fill the queue, and stop the reading for all. So a failing lane keeps only
/// its beginning, and the log is read again when that is done.
struct PostQueue {
  /// A batch ends with the post that reaches this size.
  static let batchBytes = 1 << 20
  /// While one message fails, the others go on until this many topics have overtaken it.
  private static let mostTopicsAhead = 1 << 16
  private static let failingLaneBytes = 256 << 10
  /// Reading ends after this much was left out. While a receiver is down, it would go through the whole log.
  private static let mostLeftOutBytes = 64 << 20

  private struct Entry {
    var post: WebhookPost
    /// Counts the posts that were appended.
    let number: Int
    /// Where the webhook would read this post again.
    let before: Cursor
    let readAt: Instant
  }

  private struct Turn<Rank: Comparable>: Comparable {
    let rank: Rank
    let lane: WebhookPost.Lane

    static func < (a: Self, b: Self) -> Bool { a.rank < b.rank }
  }

  /// An estimate of the memory that the posts take.
  var bytes: Int { allBytes - largestFailed.size }
  private var allBytes = 0
  private(set) var count = 0
  /// Where reading continues.
  var end: Cursor
  private var lanes: [WebhookPost.Lane: Queue<Entry>] = [:]
  /// For each lane that is cut short, the first post that it has left out.
  private var cuts: [WebhookPost.Lane: Entry] = [:]
  private var leftOutBytes = 0
  /// The largest post that has failed. It can be larger than the whole queue, and must leave room for the others.
  private var largestFailed: (id: String, size: Int) = ("", 0)
  /// Whether a lane has reached its cut.
  private(set) var needsReadingAgain = false
  /// A gap that waits for the lanes, or the posts that wait for a gap.
  private var held = Queue<Entry>()
  /// The oldest post comes first, because the cursor cannot pass it.
  private var ready = PriorityQueue<Turn<Int>>()
  private var waiting = PriorityQueue<Turn<Instant>>()
  private var nextNumber = 0
  /// The newest post that is done, for the topics that are ahead of the cursor. It is not posted when it is read again.
  private var done: [Bytes: WebhookPost.Place] = [:]

  init(after cursor: Cursor) { end = cursor }

  var isEmpty: Bool { count == 0 }
  var hasReady: Bool { !ready.isEmpty }
  var nextLane: WebhookPost.Lane? { ready.first?.lane }
  /// The lanes that wait after a failure.
  var waitingLanes: [WebhookPost.Lane] {
    var rest = waiting
    return (0..<rest.count).map { _ in rest.removeFirst().lane }
  }
  var nextRetry: Instant? { waiting.first?.rank }
  var isTooFarAhead: Bool { !isEmpty && (done.count >= Self.mostTopicsAhead || leftOutBytes >= Self.mostLeftOutBytes) }

  func contains(_ lane: WebhookPost.Lane) -> Bool { lanes[lane] != nil }

  /// The oldest post, when it was read, and the cursor before it. O(lanes).
  var oldest: (post: WebhookPost, readAt: Instant, cursor: Cursor)? {
    let firsts = lanes.compactMap { $0.value.first ?? cuts[$0.key] }
    return firsts.min { $0.number < $1.number }.map { ($0.post, $0.readAt, $0.before) }
  }

  /// `retryAt` is when the post's lane may run, if it has failed.
  mutating func append(_ post: WebhookPost, at now: Instant, retryAt: Instant? = nil) {
    let entry = Entry(post: post, number: nextNumber, before: exchange(&end, with: post.cursor), readAt: now)
    if let message = post.message, let last = done[message.topic.bytes], message.place <= last { return }
    nextNumber += 1
    guard cuts[post.lane] == nil else { return leftOutBytes += post.size }
    allBytes += post.size
    count += 1
    if held.isEmpty, mayBegin(post) { admit(entry, retryAt: retryAt) } else { held.append(entry) }
  }

  private func mayBegin(_ post: WebhookPost) -> Bool { post.isGap ? lanes.isEmpty : lanes[WebhookPost.Lane()] == nil }

  private mutating func admit(_ entry: Entry, retryAt: Instant?) {
    let lane = entry.post.lane
    if lanes[lane] == nil {
      if let retryAt {
        waiting.add(Turn(rank: retryAt, lane: lane))
      } else {
        ready.add(Turn(rank: entry.number, lane: lane))
      }
    }
    lanes[lane, default: Queue()].append(entry)
  }

  /// The posts of the next request. No lane in it allows fewer than there are. Its lanes run until `finish` or `retry`.
  mutating func nextRequest(atMost limit: (WebhookPost.Lane) -> Int) -> [WebhookPost] {
    var posts: [WebhookPost] = []
    var (most, size) = (Int.max, 0)
    while let lane = ready.first?.lane, posts.count < min(most, limit(lane)), size < Self.batchBytes,
      let entries = lanes[lane]
    {
      ready.removeFirst()
      most = min(most, limit(lane))
      for index in 0..<min(entries.count, most - posts.count) where size < Self.batchBytes {
        posts.append(entries[index].post)
        size += entries[index].post.body.count
      }
    }
    return posts
  }

  /// Removes the posts of a request, because they were accepted or given up.
  mutating func finish(_ posts: [WebhookPost]) {
    for post in posts {
      lanes[post.lane]?.removeFirst()
      allBytes -= post.size
      count -= 1
      if post.id == largestFailed.id { largestFailed = ("", 0) }
      if let message = post.message { done[message.topic.bytes] = message.place }
    }
    for lane in posts.lanes {
      if let next = lanes[lane]?.first {
        ready.add(Turn(rank: next.number, lane: lane))
      } else if cuts[lane] == nil {
        lanes[lane] = nil
      } else {
        needsReadingAgain = true
      }
    }
    while let next = held.first, mayBegin(next.post) { admit(held.removeFirst(), retryAt: nil) }
  }

  mutating func retry(_ lane: WebhookPost.Lane, at time: Instant) { waiting.add(Turn(rank: time, lane: lane)) }

  /// Makes room for other topics. The lane must be waiting.
  mutating func cut(_ lane: WebhookPost.Lane) {
    // Posts that wait for a gap would follow the cut.
    guard held.isEmpty, var entries = lanes.removeValue(forKey: lane) else { return }
    defer { lanes[lane] = entries }
    guard let first = entries.first?.post else { return }
    if first.size > largestFailed.size { largestFailed = (first.id, first.size) }
    var size = (0..<entries.count).reduce(0) { $0 + entries[$1].post.size }
    while entries.count > 1, size > Self.failingLaneBytes {
      var entry = entries.removeLast()
      size -= entry.post.size
      allBytes -= entry.post.size
      count -= 1
      entry.post.body = Bytes()
      cuts[lane] = entry
    }
  }

  /// Ends the waits that are over at this time, or all. These lanes go behind the others: if the oldest ones came first,
  /// some dozen bad messages would keep the receiver from ever seeing a good one.
  mutating func wake(at time: Instant?) {
    while let next = waiting.first, time.map({ next.rank <= $0 }) ?? true {
      ready.add(Turn(rank: nextNumber, lane: waiting.removeFirst().lane))
      nextNumber += 1
    }
  }

  /// Forgets the topics that the stored cursor has passed.
  mutating func forgetDone(upTo offset: (_ topic: Bytes) -> Offset) {
    done = done.filter { $0.value.offset > offset($0.key) }
  }

  /// Discards all posts, so that they are read again. No request must be running.
  mutating func discard() {
    let done = done
    self = PostQueue(after: oldest?.cursor ?? end)
    self.done = done
  }
}
