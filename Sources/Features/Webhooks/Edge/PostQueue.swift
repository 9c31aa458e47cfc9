internal import Core
internal import ShardAPI

/// A post, and its place in the order in which the log was read.
struct QueuedPost {
  var post: WebhookPost
  /// Increases with each post of a `PostQueue`.
  let number: Int
  /// Where the webhook would read this post again.
  let before: Cursor
  let readAt: Instant
}

/// Decides what happens to each post that a webhook reads from the log, and so how far its cursor may be stored.
///
/// Each post between the `oldest` one and `end` is in exactly one place:
///
/// | place      | the post                                                                                    |
/// | ---------- | ------------------------------------------------------------------------------------------- |
/// | `finished` | was accepted or dead-lettered, and is skipped when the log is read again                    |
/// | `lanes`    | is being sent, or waits for its turn                                                        |
/// | `held`     | is a gap or follows one. A gap can affect any topic, so nothing is sent together with a gap |
/// | `leftOut`  | was dropped, and is read from the log again when there is room                              |
///
/// Posts are left out because failing posts would otherwise fill the queue and stop all reading. `discard` then begins
/// another *pass* over the log, at the oldest post.
struct PostQueue {
  /// After this many bytes were left out in one pass, reading skips to the frontier. Otherwise each pass would read the
  /// whole log while the receiver is down.
  static let leftOutBytesPerPass = 64 << 20

  /// Reading stops at this many `bytes`, and continues at half of them.
  var capacity: Int
  /// Where reading continues.
  var end: Cursor
  /// The offset that a cursor has in the shard of a topic.
  private let offset: (_ topic: Bytes, Cursor) -> Offset
  private var nextNumber = 0

  private var finished = FinishedPosts()
  private var lanes = PostLanes()
  /// Oldest first. The first post never `mayBegin`.
  private var held = (posts: Queue<QueuedPost>(), bytes: 0)
  private var leftOut = LeftOutPosts()

  /// The largest post in `lanes` that has failed. It does not count in `bytes`, because it can be larger than the whole
  /// queue and would leave no room for other posts.
  private var largestFailed: (id: String, size: Int)?
  /// The furthest cursor that earlier passes have reached. Each post before it is finished, has failed, or was left out.
  private var frontier: Cursor?
  /// Set when the failing topics no longer fit into their share of the queue. Posts before the frontier are then
  /// limited to that share too: they would probably fail again, and delay newer posts in every pass.
  private var isCrowded = false
  /// Whether there is room now for posts that were left out.
  private(set) var needsReadingAgain = false

  init(after cursor: Cursor, capacity: Int, offset: @escaping (_ topic: Bytes, Cursor) -> Offset) {
    end = cursor
    self.capacity = capacity
    self.offset = offset
  }

  var count: Int { lanes.count + held.posts.count }
  /// An estimate of the memory that the posts take.
  var bytes: Int { lanes.bytes + held.bytes - (largestFailed?.size ?? 0) }
  var isEmpty: Bool { count == 0 }
  var isFull: Bool { bytes >= capacity || (!isEmpty && finished.isFull) }
  var isHalfEmpty: Bool { bytes <= capacity / 2 }
  var hasReady: Bool { lanes.hasReady }
  var nextRetry: Instant? { lanes.nextRetry }

  func contains(_ lane: WebhookPost.Lane) -> Bool { lanes[lane] != nil }

  /// The oldest unfinished post, when it was read, and the cursor before it. O(lanes).
  var oldest: (post: WebhookPost, readAt: Instant, cursor: Cursor)? {
    let candidates = lanes.firstPosts + [leftOut.first].compactMap(\.self)
    return candidates.min { $0.number < $1.number }.map { ($0.post, $0.readAt, $0.before) }
  }

  // MARK: Adding

  /// Queues a post, unless it is finished or must be left out. If its lane has failed, `retryAt` is when the lane may
  /// run again. If `isDeprioritized`, the publisher is limited to its share of the queue.
  mutating func append(_ post: WebhookPost, at now: Instant, retryAt: Instant? = nil, isDeprioritized: Bool = false) {
    let entry = QueuedPost(post: post, number: nextNumber, before: exchange(&end, with: post.cursor), readAt: now)
    guard !finished.contains(post) else { return }
    nextNumber += 1
    if !held.posts.isEmpty || !mayBegin(post) {
      held.posts.append(entry)
      held.bytes += post.size
    } else if post.isGap || (hasRoom(for: post, isDeprioritized: isDeprioritized) && !followsLeftOut(post)) {
      lanes.append(entry, retryAt: retryAt)
    } else {
      leftOut.add(entry)
    }
  }

  /// A gap waits for all earlier posts, and all later posts wait for the gap.
  private func mayBegin(_ post: WebhookPost) -> Bool {
    post.isGap ? lanes.isEmpty && leftOut.first == nil : !contains(WebhookPost.Lane())
  }

  private func hasRoom(for post: WebhookPost, isDeprioritized: Bool) -> Bool {
    let isLimited = isDeprioritized || post.publisher == finished.largestPublisher || isCrowdedOut(post)
    return !isLimited || Self.isWithinShare(own: lanes.bytes(of: post.publisher), total: bytes, of: capacity)
  }

  /// Whether more failing posts fit. One publisher's may use 25% of the queue, and all together 37.5%. Failing posts
  /// alone thus never keep the queue more than half full, which would stop the reading.
  private static func isWithinShare(own: Int, total: Int, of capacity: Int) -> Bool {
    own < capacity / 4 && total < capacity / 8 * 3
  }

  private func isCrowdedOut(_ post: WebhookPost) -> Bool {
    guard isCrowded, let frontier, let message = post.message else { return false }
    return message.place.offset <= offset(post.lane, frontier)
  }

  /// Whether an earlier post of the topic may have been left out. The post must then be left out too, to keep the order.
  private func followsLeftOut(_ post: WebhookPost) -> Bool {
    guard let first = leftOut.first else { return false }
    if leftOut.lanes.contains(post.lane) { return true }
    if leftOut.knowsAllLanes { return false }
    // Each record names the previous offset of its topic, so this check needs no memory per topic. If the previous
    // message has expired or was removed, the post merely waits longer than necessary.
    let newest = lanes[post.lane]?.last?.post.message?.place ?? finished.newest(in: post.lane)
    return post.previous > max(newest?.offset ?? .zero, offset(post.lane, first.before))
  }

  // MARK: Sending

  mutating func nextPost(except isBusy: (Owner) -> Bool) -> WebhookPost? { lanes.nextPost(except: isBusy) }

  mutating func nextRequest(atMost limit: (_ firstOfLane: WebhookPost) -> Int) -> [WebhookPost] {
    lanes.nextRequest(atMost: limit)
  }

  mutating func retry(_ lane: WebhookPost.Lane, at time: Instant) { lanes.retry(lane, at: time) }

  /// Retries queue behind all other lanes. If the oldest went first, a few dozen bad messages could keep the receiver
  /// from ever seeing a good one.
  mutating func wake(at time: Instant?) { lanes.wake(at: time, rank: nextNumber) }

  /// Removes the posts of a request after they were accepted or dead-lettered. Returns whether that makes room for
  /// posts that were left out.
  @discardableResult mutating func finish(_ posts: [WebhookPost]) -> Bool {
    let entries = lanes.finish(posts)
    let makesRoom = entries.contains(where: makesRoomForLeftOut)
    if makesRoom { needsReadingAgain = true }
    for post in posts {
      finished.add(post)
      if post.id == largestFailed?.id { largestFailed = nil }
    }
    while let next = held.posts.first, mayBegin(next.post) {
      held.bytes -= next.post.size
      lanes.append(held.posts.removeFirst(), retryAt: nil)
    }
    return makesRoom
  }

  /// Whether another pass would get further, now that this post has left its lane.
  private func makesRoomForLeftOut(_ entry: QueuedPost) -> Bool {
    guard let first = leftOut.first else { return false }
    let freesShare = entry.number < first.number && lanes.bytes(of: first.post.publisher) == 0
    // Not with thousands of incomplete lanes: one ends at any moment, so the log would be read again constantly.
    let endsIncompleteLane =
      !contains(entry.post.lane) && leftOut.knowsAllLanes && leftOut.lanes.contains(entry.post.lane)
    return lanes.isEmpty || freesShare || endsIncompleteLane
  }

  /// Forgets the finished posts that the stored cursor has passed.
  mutating func forgetDone(upTo cursor: Cursor) { finished.forget { [offset] in offset($0, cursor) } }

  // MARK: Leaving out

  /// Leaves out the posts of failing lanes that exceed their share, keeping the oldest. One lane keeps 1/16 of the
  /// queue, or its first post if that is larger. Returns the lanes that were removed entirely.
  mutating func makeRoom(isFailing: (_ firstOfLane: WebhookPost) -> Bool) -> [WebhookPost.Lane] {
    // Posts that wait for a gap would follow those that are left out.
    guard held.posts.isEmpty else { return [] }
    let failing = lanes.firstPosts.sorted { $0.number < $1.number }.map(\.post).filter {
      !lanes.isRunning($0.lane) && (isFailing($0) || isCrowdedOut($0))
    }
    var kept: (total: Int, own: [Owner: Int]) = (0, [:])
    let removed = lanes.shorten(failing.map(\.lane)) { [capacity] lane in
      let first = lane[0].post
      guard Self.isWithinShare(own: kept.own[first.publisher] ?? 0, total: kept.total, of: capacity) else { return 0 }
      var (count, size) = (1, first.size)
      while count < lane.count, size + lane[count].post.size <= capacity / 16 {
        size += lane[count].post.size
        count += 1
      }
      kept.total += size
      kept.own[first.publisher, default: 0] += size
      return count
    }
    for entry in removed { leftOut.add(entry) }
    if removed.contains(where: { $0.post.id == largestFailed?.id }) { largestFailed = nil }
    for first in failing where contains(first.lane) && first.size > (largestFailed?.size ?? 0) {
      largestFailed = (first.id, first.size)
    }
    let gone = failing.map(\.lane).filter { !contains($0) }
    if !gone.isEmpty { isCrowded = true }
    return gone
  }

  /// Moves `end` to the frontier, if enough was left out. Returns whether it has moved.
  mutating func skipToFrontier() -> Bool {
    guard leftOut.bytes >= Self.leftOutBytesPerPass, held.posts.isEmpty, let frontier else { return false }
    guard frontier.positions.contains(where: { $0.offset > end[$0.shard] }) else { return false }
    for position in frontier.positions { end.advance(to: position) }
    leftOut.knowsAllLanes = false
    return true
  }

  /// Begins another pass: discards all unfinished posts, so that they are read again. No request must be running.
  mutating func discard(isFailing: (_ firstOfLane: WebhookPost) -> Bool) {
    var next = PostQueue(after: oldest?.cursor ?? end, capacity: capacity, offset: offset)
    next.finished = finished
    next.frontier = frontier
    if let first = leftOut.first {
      // The frontier must not pass a post that was never tried, or later passes could skip it.
      let untried = lanes.firstPosts.filter { !isFailing($0.post) }.compactMap { lanes[$0.post.lane] }.flatMap { lane in
        (0..<lane.count).map { lane[$0] }.filter { $0.number > first.number }
      }
      var reached = (untried.min { $0.number < $1.number } ?? held.posts.first)?.before ?? end
      for position in frontier?.positions ?? [] { reached.advance(to: position) }
      next.frontier = reached
    }
    self = next
  }
}

/// The posts that were finished before an older post of another topic, so the stored cursor has not passed them yet.
struct FinishedPosts {
  /// While one message keeps failing, other topics continue until this many are ahead of the stored cursor.
  static let mostTopics = 1 << 16

  /// The newest finished post of each topic. A topic is sent in order, so its earlier posts are finished too.
  private var newest: [WebhookPost.Lane: (place: WebhookPost.Place, publisher: Owner)] = [:]
  /// A publisher that had half of `mostTopics` at the last `forget`. It is limited to its share of the queue, because it
  /// could otherwise use up `mostTopics` while its own messages fail.
  private(set) var largestPublisher: Owner?

  var isFull: Bool { newest.count >= Self.mostTopics }

  func newest(in lane: WebhookPost.Lane) -> WebhookPost.Place? { newest[lane]?.place }

  func contains(_ post: WebhookPost) -> Bool {
    guard let message = post.message, let newest = newest(in: post.lane) else { return false }
    return message.place <= newest
  }

  mutating func add(_ post: WebhookPost) {
    if let message = post.message { newest[post.lane] = (message.place, post.publisher) }
  }

  mutating func forget(upTo storedOffset: (WebhookPost.Lane) -> Offset) {
    newest = newest.filter { $0.value.place.offset > storedOffset($0.key) }
    var counts: [Owner: Int] = [:]
    for (_, publisher) in newest.values where !publisher.isImplicit { counts[publisher, default: 0] += 1 }
    largestPublisher = counts.filter { $0.value >= Self.mostTopics / 2 }.keys.min { $0.bytes.precedes($1.bytes) }
  }
}

/// What a `PostQueue` remembers of the posts that it has left out in one pass. Its memory is bounded.
struct LeftOutPosts {
  static let mostLanes = 4096

  /// The oldest post, without its body. The stored cursor must not pass it.
  private(set) var first: QueuedPost?
  private(set) var bytes = 0
  /// Up to `mostLanes` of the lanes that lack a post.
  private(set) var lanes: Set<WebhookPost.Lane> = []
  /// False if `lanes` has overflowed, or if posts were skipped without being read.
  var knowsAllLanes = true

  mutating func add(_ entry: QueuedPost) {
    bytes += entry.post.size
    if lanes.count < Self.mostLanes { lanes.insert(entry.post.lane) } else { knowsAllLanes = false }
    guard entry.number < (first?.number ?? .max) else { return }
    first = entry
    first?.post.body = Bytes()
  }
}
