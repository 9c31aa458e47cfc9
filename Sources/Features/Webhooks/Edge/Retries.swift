internal import Core
internal import EdgeKit
internal import ShardAPI

/// A webhook's retry policy. After a failure, it decides whether the message is bad or the receiver is down.
///
/// A bad message must be dead-lettered, or its topic never moves again. But while a receiver is down, every message
/// fails, and dead-lettering them would copy the whole log. The status code cannot tell the cases apart: a handler
/// answers 500 both when its database is down and when a field is missing. So an attempt counts against a message only
/// with evidence:
///
/// - the receiver has accepted another request since the previous attempt; or
/// - it has rejected the content, and has not rejected more than a few topics in a row; or
/// - it has rejected the content, and has accepted another request since the message, or its publisher, began to fail.
///
/// A publisher can create any number of topics. One whose topics fail in a row is therefore treated like a single
/// failing topic.
struct Retries {
  /// What is known of a topic since the receiver last accepted one of its messages.
  private struct Trouble {
    /// Consecutive failures of the first post in the lane.
    var failures = 0
    var last: WebhookProgress.Failure?
    var failedAt: Instant?
    var wasOvertaken = false
    var retryAt: Instant
    /// The attempts that count toward the limit. They are not reset when a message is dead-lettered, because a device
    /// that sends a bad reading every second would otherwise fall further and further behind.
    var attempts = 0
    /// A batch that fails is halved, until the bad message is alone.
    var batch = Int.max
  }

  /// What is known of a publisher since the receiver last accepted one of its messages.
  private struct Publisher {
    /// The first few topics whose message failed alone.
    var topics: Set<WebhookPost.Lane> = []
    /// When `topics` grew beyond `mostInARow`.
    var failingSince: Instant?
    var failedAt: Instant
    /// Whether its last failure was a refusal.
    var wasRefused = false
    var hasGivenUp = false
  }

  enum Verdict: Equatable {
    case retry(at: Instant)
    case giveUp(attempts: Int)
  }

  /// A topic's backoff doubles from the first wait up to the longest. Jitter makes the actual wait 50% to 100% of it.
  private static let firstWaitMilliseconds = 100
  private static let longestWaitMilliseconds = 60_000
  /// After more failed requests in a row, the whole webhook pauses for `pause` after each one.
  private static let mostInARow = 3
  private static let pause = TimeSpan.milliseconds(250)

  private let allowedAttempts: Int
  private var troubles: [WebhookPost.Lane: Trouble] = [:]
  /// The publishers with failing messages. The implicit owner is never listed, because it stands for all clients.
  private var publishers: [Owner: Publisher] = [:]
  /// When the newest request was sent that the receiver has accepted.
  private var acceptedSentAt: Instant?
  /// Since the last accepted request: the number of failed requests, and the first few topics whose message failed
  /// alone.
  private var inARow = 0
  private var failedInARow: Set<WebhookPost.Lane> = []
  private(set) var pausedUntil = Instant.zero

  init(attempts: Int) { allowedAttempts = attempts }

  func isTroubled(_ lane: WebhookPost.Lane) -> Bool { troubles[lane] != nil }
  func retryTime(of lane: WebhookPost.Lane) -> Instant? { troubles[lane]?.retryAt }
  func failures(of lane: WebhookPost.Lane) -> Int { troubles[lane]?.failures ?? 0 }
  /// The maximum size of a batch that contains this post.
  func batch(of post: WebhookPost) -> Int { isDeprioritized(post.publisher) ? 1 : troubles[post.lane]?.batch ?? .max }
  /// Whether the post has failed alone, or probably will.
  func isFailing(_ post: WebhookPost) -> Bool { batch(of: post) == 1 }

  /// Whether the publisher keeps failing and should be deprioritized, so that other publishers' messages get through.
  ///
  /// Rejected content causes no pause, so such a publisher is deprioritized only once other messages have been
  /// accepted. A gateway may be the only publisher, and the evidence must then come from its own later messages.
  func isDeprioritized(_ publisher: Owner) -> Bool {
    guard let known = publishers[publisher], known.failingSince != nil else { return false }
    return !known.wasRefused || hasAccepted(since: known.failingSince)
  }

  private func hasAccepted(since time: Instant?) -> Bool {
    guard let time, let acceptedSentAt else { return false }
    return acceptedSentAt >= time
  }

  /// The message that has failed most often, and the oldest of those. O(failing topics).
  var worst: (failures: Int, last: WebhookProgress.Failure)? {
    troubles.values.lazy.compactMap { trouble in trouble.last.map { (failures: trouble.failures, last: $0) } }
      .max { ($0.failures, $1.last.position?.offset ?? .zero) < ($1.failures, $0.last.position?.offset ?? .zero) }
  }

  /// Returns whether the receiver may have been down, so that the topics which wait should be tried at once.
  mutating func accepted(_ posts: [WebhookPost], sentAt: Instant) -> Bool {
    if !troubles.isEmpty { for post in posts { troubles[post.lane] = nil } }
    if !publishers.isEmpty { for post in posts { publishers[post.publisher] = nil } }
    acceptedSentAt = max(acceptedSentAt ?? sentAt, sentAt)
    failedInARow = []
    return exchange(&inARow, with: 0) > Self.mostInARow
  }

  /// Records a failed request, and decides whether to retry or to dead-letter. `isClogged` means that the queue is
  /// full, so no other request may come to provide evidence. `random(n)` returns a number below `n`.
  mutating func failed(
    _ posts: [WebhookPost], _ problem: Problem, at now: (instant: Instant, wall: WallTime), isClogged: Bool,
    random: (Int) -> Int
  ) -> Verdict {
    func wait(after failures: Int) -> TimeSpan {
      let wait = min(Self.firstWaitMilliseconds << min(failures - 1, 16), Self.longestWaitMilliseconds)
      return .milliseconds(wait - random(wait / 2))
    }
    inARow += 1
    if problem.isOverload {
      let asked = TimeSpan.seconds(min(problem.retryAfterSeconds ?? 0, Self.longestWaitMilliseconds / 1000))
      pausedUntil = max(pausedUntil, now.instant + max(asked, wait(after: min(inARow, Self.mostInARow))))
    } else if inARow > Self.mostInARow, !problem.isRefusal {
      pausedUntil = max(pausedUntil, now.instant + Self.pause)
    }
    let lanes = posts.lanes
    let message = posts.count == 1 ? posts[0].message : nil
    let last = WebhookProgress.Failure(
      time: now.wall, reason: WebhookProgress.shortened(problem.detail), topic: message?.topic,
      position: message?.position)
    // The backoff does not grow while a batch is being halved.
    let isHalving = posts.count > 1 && !problem.isOverload
    let failures = isHalving ? 1 : 1 + (troubles[lanes[0]]?.failures ?? 0)
    let retryAt = now.instant + wait(after: failures)
    for lane in lanes {
      var trouble = troubles[lane] ?? Trouble(retryAt: retryAt)
      (trouble.failures, trouble.last, trouble.retryAt) = (failures, last, retryAt)
      if !problem.isOverload { trouble.batch = max(1, posts.count / 2) }
      troubles[lane] = trouble
    }
    guard posts.count == 1, !problem.isOverload else { return .retry(at: retryAt) }
    let publisher = posts[0].publisher
    noteFailure(of: posts[0], problem, at: now.instant)
    guard let attempts = count(posts[0], problem, isClogged, at: now.instant), allowedAttempts > 0,
      attempts >= allowedAttempts || publishers[publisher]?.hasGivenUp == true
    else { return .retry(at: retryAt) }
    if hasAccepted(since: publishers[publisher]?.failingSince) { publishers[publisher]?.hasGivenUp = true }
    return .giveUp(attempts: failures)
  }

  private mutating func noteFailure(of post: WebhookPost, _ problem: Problem, at now: Instant) {
    guard !post.publisher.isImplicit else { return }
    var publisher = publishers[post.publisher] ?? Publisher(failedAt: now)
    (publisher.failedAt, publisher.wasRefused) = (now, problem.isRefusal)
    if publisher.failingSince == nil {
      publisher.topics.insert(post.lane)
      if publisher.topics.count > Self.mostInARow { publisher.failingSince = now }
    }
    publishers[post.publisher] = publisher
  }

  /// Counts the attempt if there is evidence against the message, and returns the topic's attempts. Otherwise nil.
  private mutating func count(_ post: WebhookPost, _ problem: Problem, _ isClogged: Bool, at now: Instant) -> Int? {
    guard var trouble = troubles[post.lane] else { return nil }
    defer { troubles[post.lane] = trouble }
    if failedInARow.count <= Self.mostInARow { failedInARow.insert(post.lane) }
    let previous = exchange(&trouble.failedAt, with: now)
    let isOvertaken = hasAccepted(since: previous)
    if isOvertaken { trouble.wasOvertaken = true }
    let counts =
      isOvertaken
      || (problem.isRefusal && (trouble.wasOvertaken || hasAccepted(since: publishers[post.publisher]?.failingSince)))
      || (failedInARow.count <= Self.mostInARow && (problem.isRefusal || (isClogged && trouble.wasOvertaken)))
    // The first attempt can have no evidence. It is counted with the next one that has.
    if counts || trouble.attempts == 0 { trouble.attempts += 1 }
    return counts ? trouble.attempts : nil
  }

  /// Resets the lane after its first post was dead-lettered, and returns that post's last failure.
  mutating func passed(_ lane: WebhookPost.Lane, at now: Instant) -> WebhookProgress.Failure? {
    guard let trouble = troubles[lane] else { return nil }
    troubles[lane] = Trouble(retryAt: now, attempts: trouble.attempts, batch: trouble.batch)
    return trouble.last
  }

  /// Forgets lanes that the queue has left out, so that memory does not grow with their number.
  mutating func forget(_ lanes: [WebhookPost.Lane]) { for lane in lanes { troubles[lane] = nil } }

  /// Call this when all of the log is read. A failing message that is not in the queue then has expired or was removed.
  mutating func forget(at now: Instant, unlessQueued isQueued: (WebhookPost.Lane) -> Bool) {
    let longest = TimeSpan.milliseconds(Self.longestWaitMilliseconds)
    troubles = troubles.filter { isQueued($0.key) || ($0.value.last == nil && now < $0.value.retryAt + longest) }
    publishers = publishers.filter { now < $0.value.failedAt + longest + longest }
  }
}

extension Problem {
  /// The receiver has said that the content of the request is wrong.
  var isRefusal: Bool { kind == .badRequest }
  var isOverload: Bool { kind == .tooManyRequests || (retryAfterSeconds ?? 0) > 0 }
}
