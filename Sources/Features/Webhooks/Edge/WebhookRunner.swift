internal import Core
internal import EdgeKit
internal import Feeds
internal import Reading

/// Runs one revision of a webhook. To the edge it is a subscriber without a socket.
///
/// ```
///   log ─ deliver ─▶ queue ─ one at a time ─▶ WebPoster ─┬─ accepted: the cursor moves
///    ▲                                                   └─ failed: wait ─┐
///    └────────────────── subscribe again at the cursor ◀──────────────────┘
/// ```
///
/// Each attempt after a failure reads the log again, so it never posts a message that has expired or was deleted meanwhile.
final class WebhookRunner: ClientProtocol {
  /// Reading stops at one of these limits, and continues when the queue is empty.
  private static let maximumQueued = (count: 256, bytes: 256 << 10)
  /// The wait after a failure doubles from the first to the longest. The actual wait is 50 % to 100 % of it.
  private static let firstWaitMilliseconds = 100
  private static let longestWaitMilliseconds = 60_000
  /// How often a cursor is stored that has only passed messages of other topics.
  private static let idleSaveInterval = TimeSpan.seconds(60)

  let webhook: Webhook
  let profile: ClientProfile
  private unowned let service: WebhookService
  private var progress: WebhookProgress
  private var savedAt: Instant
  /// Nil after the end.
  private var client: Client?
  private var poster: (any WebPoster)?
  /// The first one is being posted.
  private var queue = Queue<WebhookPost>()
  private var queuedBytes = 0

  init(_ webhook: Webhook, _ service: WebhookService) {
    (self.webhook, self.service, progress, savedAt) = (webhook, service, webhook.progress, service.edge.now)
    profile = ClientProfile(service.transport, traits: [.deliversItself, .isOfNode])
    progress.node = WebhookProgress.shortened(service.edge.settings.nodeName)
    let client = service.edge.startClient(speaking: self)
    self.client = client
    subscribe(client)
  }

  var isRunning: Bool { client != nil }

  func stop() { client?.close() }

  /// The progress, if it differs enough from the stored one.
  func progress(toReplace stored: WebhookProgress) -> WebhookProgress? {
    guard let client else { return nil }
    if queue.isEmpty, client.readingState != .nothing { progress.cursor = cursor(of: client) }
    var passed = stored
    passed.cursor = progress.cursor
    let now = client.context.now
    guard progress != passed || (progress != stored && now - savedAt >= Self.idleSaveInterval) else { return nil }
    savedAt = now
    return progress
  }

  // MARK: Reading

  private func subscribe(_ client: Client) {
    let query = ReadQuery(filters: webhook.filters, start: .cursor(progress.cursor))
    if let problem = client.subscribe(to: query, as: .individual, advancing: nil) { fail(problem, client) }
  }

  private func cursor(of client: Client) -> Cursor {
    Cursor(cluster: client.context.settings.cluster, positions: client.positions(onlyKnown: false))
  }

  func receive(_ input: UnsafeMutableRawBufferPointer, from client: Client) -> Int { input.count }

  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    // It could not be posted again.
    if record.isUnstored { return true }
    guard queue.count < Self.maximumQueued.count, queuedBytes < Self.maximumQueued.bytes else {
      client.stopReading()
      return false
    }
    for post in WebhookPost.all(of: record, shard, after: cursor(of: client), client.context.renderer) { enqueue(post, client) }
    return true
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .gap(let gap): enqueue(WebhookPost(gap, before: cursor(of: client)), client)
    case .caughtUp: if queue.isEmpty { (progress.waitingSince, progress.failures) = (nil, 0) }
    case .failed(let error):
      client.stopReading()
      // Otherwise it reads again after the last post.
      if queue.isEmpty { fail(Problem(.unavailable, "The messages cannot be read. \(Problem(error).detail)"), client) }
    default: client.handleByDefault(event)
    }
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer: subscribe(client)
    case .drain: client.close()
    case .ended:
      self.client = nil
      poster.take()?.close()
    default: client.handleByDefault(event)
    }
  }

  // MARK: Posting

  private func enqueue(_ post: WebhookPost, _ client: Client) {
    queue.append(post)
    queuedBytes += post.body.count
    if queue.count == 1 { send(post, client) }
  }

  private func send(_ post: WebhookPost, _ client: Client) {
    let edge = client.context
    progress.waitingSince = post.time ?? progress.waitingSince ?? edge.wallTime
    let poster = poster ?? edge.node.webPoster(to: webhook.url)
    self.poster = poster
    poster.post(post.body, headers: post.headers(signedWith: webhook.secret, at: edge.wallTime)) { [self] problem in
      guard let client = self.client else { return }
      if let problem { fail(problem, client) } else { accepted(client) }
    }
  }

  private func accepted(_ client: Client) {
    let post = queue.removeFirst()
    queuedBytes -= post.body.count
    (progress.cursor, progress.failures) = (post.cursor, 0)
    service.counters.accepted += 1
    if post.time == nil {
      (progress.gaps, progress.lastGap) = (progress.gaps &+ 1, client.context.wallTime)
      service.counters.gaps += 1
      warn("webhook-gap", "A webhook has missed messages that no longer exist. Its receiver was told. Consider a longer --retention.", client)
    } else {
      progress.delivered &+= 1
    }
    if let next = queue.first { return send(next, client) }
    if client.readingState == .nothing { subscribe(client) } else { progress.waitingSince = nil }
  }

  /// Call this only while no post is on its way.
  private func fail(_ problem: Problem, _ client: Client) {
    let edge = client.context
    client.stopReading()
    (queue, queuedBytes) = (Queue(), 0)
    let doubled = Self.firstWaitMilliseconds << Int(min(progress.failures, 16))
    let wait = min(doubled, Self.longestWaitMilliseconds)
    let asked = 1000 * min(problem.retryAfterSeconds ?? 0, Self.longestWaitMilliseconds / 1000)
    client.setTimer(after: .milliseconds(max(asked, wait - edge.randomNumber(below: wait / 2))))
    progress.failures &+= 1
    progress.lastFailure = WebhookProgress.Failure(time: edge.wallTime, reason: WebhookProgress.shortened(problem.detail))
    service.counters.failed += 1
    // Single failures need no attention.
    if doubled >= Self.longestWaitMilliseconds {
      warn("webhook-failing", "A webhook keeps failing, and its messages wait. \(problem.detail)", client)
    }
  }

  private func warn(_ event: String, _ message: String, _ client: Client) {
    client.context.node.warn(event, message, ["webhook": .text(webhook.name)])
  }
}
