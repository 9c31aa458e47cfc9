internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Runs one revision of a webhook. To the edge it is a subscriber without a socket.
///
/// ```
///   log ─ deliver ─▶ PostQueue ─ one for each topic ─▶ WebPosters ─┬─ accepted: the cursor moves to the oldest post that is not
///    ▲                                                             └─ failed: let the others end, and wait ─┐
///    └──────────────────────────── subscribe again at the cursor ◀──────────────────────────────────────────┘
/// ```
///
/// Each attempt after a failure reads the log again, so it never posts a message that has expired or was deleted
/// meanwhile.
final class WebhookRunner: ClientProtocol {
  /// Reading stops when the queue has this much for each request that the webhook may make at once. It continues at
  /// half of that.
  private static let queuedBytesPerRequest = 64 << 10
  /// Posts that have waited for this time are read again, because their messages may have expired or been deleted.
  private static let longestQueued = TimeSpan.seconds(20)
  /// A connection and its thread end when they were not needed for this time.
  private static let idleTime = TimeSpan.seconds(60)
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
  private var queue = PostQueue()
  /// The most recently used one is last.
  private var idlePosters: [(poster: any WebPoster, since: Instant)] = []
  private var runningRequests = 0
  private var window = RequestWindow()
  /// A failure that takes effect when the running requests have ended.
  private var failure: Problem?

  init(_ webhook: Webhook, _ service: WebhookService) {
    self.webhook = webhook
    self.service = service
    progress = webhook.progress
    savedAt = service.edge.now
    profile = ClientProfile(service.transport, traits: .deliversItself)
    progress.node = WebhookProgress.shortened(service.edge.settings.nodeName)
    let client = service.authority.startClient(speaking: self)
    self.client = client
    subscribe(client)
  }

  var isRunning: Bool { client != nil }

  func stop() { client?.close() }

  func closeUnusedPosters(at now: Instant) {
    while let oldest = idlePosters.first,
      now - oldest.since >= Self.idleTime || idlePosters.count + runningRequests > service.requestsPerWebhook
    {
      idlePosters.removeFirst().poster.close()
    }
  }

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

  private var format: (any WebhookFormat)? { service.formats[webhook.format] }
  private var maximumQueuedBytes: Int { service.requestsPerWebhook * Self.queuedBytesPerRequest }

  private func subscribe(_ client: Client) {
    let query = ReadQuery(filters: webhook.filters, start: .cursor(queue.last?.cursor ?? progress.cursor))
    do { try client.subscribe(to: query, as: .individual, advancing: nil) } catch { fail(error, client) }
  }

  private func cursor(of client: Client) -> Cursor {
    let positions = client.context.shardMap.cursorPositions(client.positions(onlyKnown: false))
    return Cursor(cluster: client.context.settings.cluster, positions: positions)
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }

  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    // It could not be posted again.
    if record.isUnstored { return true }
    guard queue.bytes < maximumQueuedBytes else {
      client.stopReading()
      return false
    }
    for post in WebhookPost.all(of: record, shard, after: cursor(of: client), client.context, format) {
      queue.append(post, at: client.context.now)
    }
    advance(client)
    return client.readingState != .nothing
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .gap(let gap):
      queue.append(WebhookPost(gap, before: cursor(of: client), format), at: client.context.now)
      advance(client)
    case .caughtUp:
      guard queue.isEmpty else { return }
      progress.waitingSince = nil
      progress.failures = 0
    case .failed(let error):
      client.stopReading()
      // Otherwise it reads again after the next post.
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
      for idle in exchange(&idlePosters, with: []) { idle.poster.close() }
    default: client.handleByDefault(event)
    }
  }

  // MARK: Posting

  /// Moves the cursor past what is accepted, and posts what is ready.
  private func advance(_ client: Client) {
    if let cursor = queue.removeAccepted() { progress.cursor = cursor }
    if let oldest = queue.first {
      progress.waitingSince = oldest.message?.time ?? progress.waitingSince ?? client.context.wallTime
    }
    guard failure == nil, !isQueueStale(client) else { return }
    while runningRequests < min(window.size, service.requestsPerWebhook), let (number, post) = queue.nextReady() {
      do { try send(post, number, client) } catch { return fail(error, client) }
    }
  }

  private func isQueueStale(_ client: Client) -> Bool {
    queue.oldestReadAt.map { client.context.now - $0 >= Self.longestQueued } ?? false
  }

  private func send(_ post: WebhookPost, _ number: PostQueue.Number, _ client: Client) throws(Problem) {
    let edge = client.context
    let headers =
      try post.headers(signedWith: webhook.secret, at: edge.wallTime)
      + service.formats.headers(for: post.body, of: webhook)
    let poster = idlePosters.popLast()?.poster ?? edge.node.webPoster(to: webhook.url)
    let sentAt = edge.now
    runningRequests += 1
    poster.post(post.body, headers: headers) { [self] problem in
      guard let client = self.client else { return poster.close() }
      runningRequests -= 1
      let now = client.context.now
      idlePosters.append((poster, now))
      if let problem { return fail(problem, client) }
      window.accepted(after: now - sentAt, wanted: queue.hasReady ? service.requestsPerWebhook : 1, at: now)
      accepted(post, number, client)
    }
  }

  private func accepted(_ post: WebhookPost, _ number: PostQueue.Number, _ client: Client) {
    queue.accept(number)
    service.counters.accepted += 1
    if post.isGap {
      progress.gaps &+= 1
      progress.lastGap = client.context.wallTime
      service.counters.gaps += 1
      warn(
        "webhook-gap",
        "A webhook has missed messages that no longer exist. Its receiver was told. Consider a longer retention.",
        client)
    } else {
      progress.delivered &+= 1
    }
    let failures = progress.failures
    advance(client)
    // A post that cannot be signed fails at once, and its timer subscribes again.
    guard progress.failures == failures else { return }
    guard failure == nil else { return waitAfterFailure(client) }
    progress.failures = 0
    if isQueueStale(client) {
      guard runningRequests == 0 else { return }
      client.stopReading()
      queue.discard(after: progress.cursor)
      subscribe(client)
    } else if client.readingState != .nothing {
      if queue.isEmpty { progress.waitingSince = nil }
    } else if queue.bytes <= maximumQueuedBytes / 2 {
      subscribe(client)
    }
  }

  private func fail(_ problem: Problem, _ client: Client) {
    client.stopReading()
    service.counters.failed += 1
    if failure?.retryAfterSeconds == nil { failure = problem }
    waitAfterFailure(client)
  }

  /// Does nothing while requests run. If the log were read again now, their messages would be posted twice at once.
  private func waitAfterFailure(_ client: Client) {
    guard runningRequests == 0, let problem = failure.take() else { return }
    let edge = client.context
    queue.discard(after: progress.cursor)
    let doubled = Self.firstWaitMilliseconds << Int(min(progress.failures, 16))
    let wait = min(doubled, Self.longestWaitMilliseconds)
    let asked = 1000 * min(problem.retryAfterSeconds ?? 0, Self.longestWaitMilliseconds / 1000)
    let pause = TimeSpan.milliseconds(max(asked, wait - edge.randomNumber(below: wait / 2)))
    client.setTimer(after: pause)
    window.failed(retry: edge.now + pause, isOverloaded: problem.kind == .tooManyRequests || asked > 0)
    progress.failures &+= 1
    progress.lastFailure = WebhookProgress.Failure(
      time: edge.wallTime, reason: WebhookProgress.shortened(problem.detail))
    // Single failures need no attention.
    if doubled >= Self.longestWaitMilliseconds {
      warn("webhook-failing", "A webhook keeps failing, and its messages wait. \(problem.detail)", client)
    }
  }

  private func warn(_ event: String, _ message: String, _ client: Client) {
    client.context.node.warn(event, message, ["webhook": .text(webhook.name)])
  }
}
