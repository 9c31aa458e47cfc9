internal import Core
internal import ShardAPI

/// The events that a webhook has read from the log and not yet delivered, with one *lane* (a FIFO queue) per topic.
///
/// A lane is ready, running in a request, or waiting to retry. Each topic thus stays in order, and a failing topic
/// delays no other. A gap can affect any topic, so it waits until all lanes are empty, and all later posts wait for it.
///
/// Failing posts would eventually fill the queue and stop all reading, so they may use only part of it. The rest are
/// *left out*, and read from the log again when there is room:
///
/// ```
///   stored cursor ········ firstLeftOut ························ frontier ················ end
///        done or queued                   done or left out                  not read before
/// ```
struct PostQueue {
  /// A batch ends with the post that reaches this size.
  static let batchBytes = 1 << 20
  /// While one message keeps failing, other topics continue until this many are ahead of the stored cursor.
  static let mostTopicsAhead = 1 << 16
  /// After this many bytes were left out in one pass, reading skips to the frontier. Otherwise each pass would read the
  /// whole log while the receiver is down.
  static let leftOutBytesPerReading = 64 << 20
  /// The size limit of `cutLanes`.
  static let mostCutLanes = 4096

  private struct Entry {
    var post: WebhookPost
    /// The post's sequence number in this queue.
    let number: Int
    /// Where the webhook would read this post again.
    let before: Cursor
    let readAt: Instant
  }

  private struct Lane {
    enum State {
      case ready(rank: Int)
      case running
      case waiting(until: Instant)
    }

    /// The lane's posts, oldest first. Never empty.
    var entries = Queue<Entry>()
    var state = State.running

    var first: Entry { entries[0] }
    var isRunning: Bool { if case .running = state { true } else { false } }
  }

  private struct Turn<Rank: Comparable>: Comparable {
    let rank: Rank
    let lane: WebhookPost.Lane

    static func < (a: Self, b: Self) -> Bool { a.rank < b.rank }
  }

  /// Reading stops at this many `bytes`, and continues at half of them.
  var capacity: Int
  /// An estimate of the memory that the posts take.
  var bytes: Int { allBytes - largestFailed.size }
  private var allBytes = 0
  /// The size of the posts in the lanes, by publisher.
  private var bytesByPublisher: [Owner: Int] = [:]
  private(set) var count = 0
  /// Where reading continues.
  var end: Cursor
  /// The offset that a cursor has in the shard of a topic.
  private let offset: (_ topic: Bytes, Cursor) -> Offset
  private var lanes: [WebhookPost.Lane: Lane] = [:]
  /// The largest post that has failed. It is not counted in `bytes`, because it can be larger than the whole queue and
  /// would leave no room for other posts.
  private var largestFailed: (id: String, size: Int) = ("", 0)
  /// A gap that waits for the lanes to empty, and the posts that wait behind a gap.
  private var held = Queue<Entry>()
  /// The ready lanes of each publisher. The lane with the oldest post comes first, because the cursor cannot pass that
  /// post.
  private var ready: [Owner: PriorityQueue<Turn<Int>>] = [:]
  /// The publishers in `ready`. They take turns.
  private var turns = Queue<Owner>()
  private var waiting = PriorityQueue<Turn<Instant>>()
  private var nextNumber = 0
  /// For each topic that is ahead of the cursor, its newest finished post. Posts up to there are skipped when the log
  /// is read again.
  private var done: [Bytes: (place: WebhookPost.Place, publisher: Owner)] = [:]
  /// A publisher that has used half of `mostTopicsAhead`. It is limited to its share of the queue, because it could
  /// otherwise use up that limit while its own messages fail.
  private var farAhead: Owner?

  private var firstLeftOut: Entry?
  private var leftOutBytes = 0
  /// Topics with posts that were left out. Their later posts must be left out too, to keep the order.
  private var cutLanes: Set<WebhookPost.Lane> = []
  private var knowsAllCutLanes = true
  /// The furthest cursor that earlier passes have reached. Each post before it is done, has failed, or was left out.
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

  var isEmpty: Bool { count == 0 }
  var isFull: Bool { bytes >= capacity || (!isEmpty && done.count >= Self.mostTopicsAhead) }
  var isHalfEmpty: Bool { bytes <= capacity / 2 }
  var hasReady: Bool { !turns.isEmpty }
  var nextRetry: Instant? { waiting.first?.rank }

  func contains(_ lane: WebhookPost.Lane) -> Bool { lanes[lane] != nil }

  /// The oldest post, when it was read, and the cursor before it. O(lanes).
  var oldest: (post: WebhookPost, readAt: Instant, cursor: Cursor)? {
    let firsts = lanes.values.map(\.first) + [firstLeftOut].compactMap(\.self)
    return firsts.min { $0.number < $1.number }.map { ($0.post, $0.readAt, $0.before) }
  }

  // MARK: Posts

  /// Queues a post, unless it is already done or must be left out. If its lane has failed, `retryAt` is when the lane
  /// may run again. If `givesWay`, the publisher is limited to its share of the queue.
  mutating func append(_ post: WebhookPost, at now: Instant, retryAt: Instant? = nil, givesWay: Bool = false) {
    let entry = Entry(post: post, number: nextNumber, before: exchange(&end, with: post.cursor), readAt: now)
    if let message = post.message, let last = done[post.lane], message.place <= last.place { return }
    nextNumber += 1
    let begins = held.isEmpty && mayBegin(post)
    if begins, !post.isGap {
      let hasOnlyShare = givesWay || post.publisher == farAhead || isCrowdedOut(post)
      let hasRoom = !hasOnlyShare || isWithinShare(bytesByPublisher[post.publisher] ?? 0, total: bytes)
      guard hasRoom, !followsLeftOut(post) else { return leaveOut(entry) }
    }
    allBytes += post.size
    count += 1
    if begins { admit(entry, retryAt: retryAt) } else { held.append(entry) }
  }

  private func mayBegin(_ post: WebhookPost) -> Bool {
    post.isGap ? lanes.isEmpty && firstLeftOut == nil : lanes[WebhookPost.Lane()] == nil
  }

  private mutating func admit(_ entry: Entry, retryAt: Instant?) {
    let lane = entry.post.lane
    let isNew = lanes[lane] == nil
    lanes[lane, default: Lane()].entries.append(entry)
    bytesByPublisher[entry.post.publisher, default: 0] += entry.post.size
    if isNew { schedule(lane, retryAt.map { .waiting(until: $0) } ?? .ready(rank: entry.number)) }
  }

  private mutating func schedule(_ lane: WebhookPost.Lane, _ state: Lane.State) {
    guard let publisher = lanes[lane]?.first.post.publisher else { preconditionFailure("the lane has no posts") }
    lanes[lane]?.state = state
    switch state {
    case .running: break
    case .waiting(let time): waiting.add(Turn(rank: time, lane: lane))
    case .ready(let rank):
      if ready[publisher] == nil { turns.append(publisher) }
      ready[publisher, default: PriorityQueue()].add(Turn(rank: rank, lane: lane))
    }
  }

  /// Stops counting a post that has left its lane.
  private mutating func release(_ post: WebhookPost) {
    allBytes -= post.size
    count -= 1
    let rest = (bytesByPublisher[post.publisher] ?? 0) - post.size
    bytesByPublisher[post.publisher] = rest > 0 ? rest : nil
    if post.id == largestFailed.id { largestFailed = ("", 0) }
  }

  /// The first post of the next request. The publishers that are busy lose their turn.
  mutating func nextPost(except isBusy: (Owner) -> Bool) -> WebhookPost? {
    for _ in 0..<turns.count {
      guard isBusy(turns[0]) else { return nextReady?.first.post }
      turns.append(turns.removeFirst())
    }
    return nil
  }

  private var nextReady: Lane? { turns.first.flatMap { ready[$0]?.first }.flatMap { lanes[$0.lane] } }

  /// Takes the posts for the next request, and marks their lanes as running until `finish` or `retry`. The number of
  /// posts is within the `limit` of every lane involved.
  mutating func nextRequest(atMost limit: (_ firstOfLane: WebhookPost) -> Int) -> [WebhookPost] {
    var posts: [WebhookPost] = []
    var (most, size) = (Int.max, 0)
    while let entries = nextReady?.entries, posts.count < min(most, limit(entries[0].post)), size < Self.batchBytes {
      let publisher = turns.removeFirst()
      ready[publisher]?.removeFirst()
      if ready[publisher]?.isEmpty == false { turns.append(publisher) } else { ready[publisher] = nil }
      schedule(entries[0].post.lane, .running)
      most = min(most, limit(entries[0].post))
      for index in 0..<min(entries.count, most - posts.count) where size < Self.batchBytes {
        posts.append(entries[index].post)
        size += entries[index].post.body.count
      }
    }
    return posts
  }

  /// Removes the posts of a request after they were accepted or dead-lettered. Returns whether that makes room for
  /// posts that were left out.
  @discardableResult mutating func finish(_ posts: [WebhookPost]) -> Bool {
    var makesRoom = false
    for post in posts {
      guard let entry = lanes[post.lane]?.entries.removeFirst() else { preconditionFailure("the post is not queued") }
      release(post)
      if let message = post.message { done[post.lane] = (message.place, post.publisher) }
      if let first = firstLeftOut, entry.number < first.number, bytesByPublisher[first.post.publisher] == nil {
        makesRoom = true
      }
    }
    for lane in posts.lanes {
      if let next = lanes[lane]?.entries.first {
        schedule(lane, .ready(rank: next.number))
      } else {
        lanes[lane] = nil
        // Not with thousands of cut lanes: one ends at any moment, so the log would be read again constantly.
        if knowsAllCutLanes, cutLanes.contains(lane) { makesRoom = true }
      }
    }
    if lanes.isEmpty, firstLeftOut != nil { makesRoom = true }
    while let next = held.first, mayBegin(next.post) { admit(held.removeFirst(), retryAt: nil) }
    if makesRoom { needsReadingAgain = true }
    return makesRoom
  }

  mutating func retry(_ lane: WebhookPost.Lane, at time: Instant) { schedule(lane, .waiting(until: time)) }

  /// Makes the lanes ready whose retry is due at `time`, or all waiting lanes if it is nil. They queue behind the other
  /// lanes: if the oldest went first, a few dozen bad messages could keep the receiver from ever seeing a good one.
  mutating func wake(at time: Instant?) {
    while let next = waiting.first, time.map({ next.rank <= $0 }) ?? true {
      schedule(waiting.removeFirst().lane, .ready(rank: nextNumber))
      nextNumber += 1
    }
  }

  /// Forgets the topics that the stored cursor has passed.
  mutating func forgetDone(upTo cursor: Cursor) {
    done = done.filter { $0.value.place.offset > offset($0.key, cursor) }
    var counts: [Owner: Int] = [:]
    for (_, publisher) in done.values where !publisher.isImplicit { counts[publisher, default: 0] += 1 }
    farAhead = counts.filter { $0.value >= Self.mostTopicsAhead / 2 }.keys.min { $0.bytes.precedes($1.bytes) }
  }

  // MARK: Leaving out

  /// Whether more failing posts fit. One publisher's may use 25% of the queue, and all together 37.5%. Failing posts
  /// alone thus never keep the queue more than half full, which would stop the reading.
  private func isWithinShare(_ own: Int, total: Int) -> Bool { own < capacity / 4 && total < capacity / 8 * 3 }

  private var failingLaneBytes: Int { capacity / 16 }

  private func isCrowdedOut(_ post: WebhookPost) -> Bool {
    guard isCrowded, let frontier, let message = post.message else { return false }
    return message.place.offset <= offset(post.lane, frontier)
  }

  /// Whether an earlier post of the topic may have been left out.
  private func followsLeftOut(_ post: WebhookPost) -> Bool {
    guard let firstLeftOut else { return false }
    if cutLanes.contains(post.lane) { return true }
    if knowsAllCutLanes { return false }
    // Each record names the previous offset of its topic, so this check needs no memory per topic. If the previous
    // message has expired or was removed, the post merely waits longer than necessary.
    let newest = lanes[post.lane]?.entries.last?.post.message?.place ?? done[post.lane]?.place
    return post.previous > max(newest?.offset ?? .zero, offset(post.lane, firstLeftOut.before))
  }

  private mutating func leaveOut(_ entry: Entry) {
    leftOutBytes += entry.post.size
    if cutLanes.count < Self.mostCutLanes { cutLanes.insert(entry.post.lane) } else { knowsAllCutLanes = false }
    guard entry.number < firstLeftOut?.number ?? .max else { return }
    firstLeftOut = entry
    firstLeftOut?.post.body = Bytes()
  }

  /// Leaves out the posts of failing lanes that exceed their share, keeping the oldest. Returns the lanes that were
  /// removed entirely.
  mutating func makeRoom(isFailing: (_ firstOfLane: WebhookPost) -> Bool) -> [WebhookPost.Lane] {
    // Posts that wait for a gap would follow those that are left out.
    guard held.isEmpty else { return [] }
    let oldestFirst = lanes.values.map(\.first).sorted { $0.number < $1.number }.map(\.post)
    let failing = oldestFirst.filter { lanes[$0.lane]?.isRunning == false && (isFailing($0) || isCrowdedOut($0)) }
    var kept: (total: Int, own: [Owner: Int]) = (0, [:])
    var gone: [WebhookPost.Lane] = []
    for first in failing {
      let stays = isWithinShare(kept.own[first.publisher] ?? 0, total: kept.total)
      let size = cut(first.lane, to: stays ? max(first.size, failingLaneBytes) : 0)
      kept.total += size
      kept.own[first.publisher, default: 0] += size
      if !stays { gone.append(first.lane) }
      if stays, first.size > largestFailed.size { largestFailed = (first.id, first.size) }
    }
    guard !gone.isEmpty else { return [] }
    isCrowded = true
    ready = [:]
    turns = Queue()
    waiting = PriorityQueue()
    for first in oldestFirst {
      if let state = lanes[first.lane]?.state { schedule(first.lane, state) }
    }
    return gone
  }

  /// Leaves out the lane's newest posts until its size is within `limit`, and returns the remaining size.
  private mutating func cut(_ name: WebhookPost.Lane, to limit: Int) -> Int {
    guard var lane = lanes.removeValue(forKey: name) else { preconditionFailure("the lane has no posts") }
    var size = (0..<lane.entries.count).reduce(0) { $0 + lane.entries[$1].post.size }
    while size > limit {
      let entry = lane.entries.removeLast()
      size -= entry.post.size
      release(entry.post)
      leaveOut(entry)
    }
    if !lane.entries.isEmpty { lanes[name] = lane }
    return size
  }

  /// Moves `end` to the frontier, if enough was left out. Returns whether it has moved.
  mutating func skipToFrontier() -> Bool {
    guard leftOutBytes >= Self.leftOutBytesPerReading, held.isEmpty, let frontier else { return false }
    guard frontier.positions.contains(where: { $0.offset > end[$0.shard] }) else { return false }
    for position in frontier.positions { end.advance(to: position) }
    knowsAllCutLanes = false
    return true
  }

  /// Discards all posts, so that they are read again. No request must be running.
  mutating func discard(isFailing: (_ firstOfLane: WebhookPost) -> Bool) {
    var next = PostQueue(after: oldest?.cursor ?? end, capacity: capacity, offset: offset)
    next.done = done
    next.farAhead = farAhead
    next.frontier = frontier
    if let firstLeftOut {
      let untried = lanes.values.filter { !isFailing($0.first.post) }.flatMap { lane in
        (0..<lane.entries.count).map { lane.entries[$0] }.filter { $0.number > firstLeftOut.number }
      }
      var reached = (untried.min { $0.number < $1.number } ?? held.first)?.before ?? end
      for position in frontier?.positions ?? [] { reached.advance(to: position) }
      next.frontier = reached
    }
    self = next
  }
}
