internal import Core
internal import EdgeKit
internal import Failures
internal import Reading
internal import ShardAPI

/// Runs one revision of a webhook. To the edge it is a subscriber without a socket.
///
/// ```
///   log ─ deliver ─▶ PostQueue ─ a request for each topic ─▶ WebPosters ─┬─ accepted ─────────────────────────────▶ done
///                        ▲                                               └─ Retries ─┬─ copy it to the failures ──▶ done
///                        └────────────────────── its topic waits ◀───────────────────┘
/// ```
final class WebhookRunner: ClientProtocol {
  /// The queue has this much room for each request that the webhook may make at once.
  private static let queuedBytesPerRequest = 64 << 10
  /// Posts that have been queued for this long are read from the log again, because their messages may have expired or
  /// been removed.
  private static let longestQueued = TimeSpan.seconds(20)
  /// Databases want few large requests, so a batch that is not full waits for this time after the previous one.
  private static let batchInterval = TimeSpan.seconds(1)
  /// A connection and its thread end when they were not needed for this time.
  private static let idleTime = TimeSpan.seconds(60)
  /// How often a cursor is stored that has only passed messages of other topics.
  private static let idleSaveInterval = TimeSpan.seconds(60)
  /// A message that has failed this often causes a warning and a notice in the status.
  private static let noticeableFailures = 7

  let webhook: Webhook
  let profile: ClientProfile
  private unowned let service: WebhookService
  private var progress: WebhookProgress
  private var savedAt: Instant
  /// Nil once the runner has stopped.
  private var client: Client?
  private var queue: PostQueue
  private var retries: Retries
  private var window = RequestWindow()
  /// The most recently used one is last.
  private var idlePosters: [(poster: any WebPoster, since: Instant)] = []
  /// The requests in flight, including messages that are being dead-lettered, and the number of posts in the requests.
  private var running = (requests: 0, posts: 0)
  /// How many running requests are retries, or belong to a deprioritized publisher (see `Retries.isDeprioritized`).
  private var runningRetries = 0
  /// The deprioritized publishers with a request in flight. They get no second request.
  private var busyPublishers: Set<Owner> = []
  private var nextBatchAt = Instant.zero
  /// If true, the queue is discarded and read again once no request is running. Doing that earlier would post the same
  /// message twice at the same time.
  private var isStale = false
  /// Why the log cannot be read. It is tried again each second.
  private var readFailure: WebhookProgress.Failure?
  private var hasCaughtUp = false
  private var skipped: WebhookProgress.Failure?

  init(_ webhook: Webhook, _ service: WebhookService) {
    self.webhook = webhook
    self.service = service
    progress = webhook.progress
    let capacity = service.requestsPerWebhook * Self.queuedBytesPerRequest
    queue = PostQueue(after: progress.cursor, capacity: capacity) { [unowned service] topic, cursor in
      let map = service.edge.shardMap
      return map.offset(of: topic.withUnsafeBytes(map.shard(of:)), in: cursor)
    }
    retries = Retries(attempts: webhook.attempts)
    savedAt = service.edge.now
    profile = ClientProfile(service.transport, traits: .deliversItself)
    progress.node = WebhookProgress.shortened(service.edge.settings.nodeName)
    let client = service.authority.startClient(speaking: self)
    self.client = client
    subscribe(client)
  }

  var isRunning: Bool { client != nil }
  var keepsFailing: Bool { progress.failures >= Self.noticeableFailures }

  func stop() { client?.close() }

  /// Tries the message of this failure once more, and dead-letters it if it fails again.
  func skip(_ failure: WebhookProgress.Failure?) {
    skipped = failure
    queue.wake(at: nil)
    client.map(advance)
  }

  // MARK: Progress

  /// Call this once a second.
  func runMaintenance() {
    guard let client else { return }
    let now = client.context.now
    while let oldest = idlePosters.first,
      now - oldest.since >= Self.idleTime || idlePosters.count + running.requests > service.requestsPerWebhook
    {
      idlePosters.removeFirst().poster.close()
    }
    if client.readingState != .nothing { queue.end = cursor(of: client) }
    if isCaughtUp { retries.forget(at: now, unlessQueued: queue.contains) }
    let oldest = queue.oldest
    if let oldest, now - oldest.readAt >= Self.longestQueued { isStale = true }
    queue.capacity = service.requestsPerWebhook * Self.queuedBytesPerRequest
    if !queue.isHalfEmpty { retries.forget(queue.makeRoom(isFailing: retries.isFailing)) }
    updateProgress(oldest: oldest?.post, cursor: oldest?.cursor ?? queue.end, client)
    if readFailure != nil, client.readingState == .nothing, !queue.isFull { subscribe(client) }
    advance(client)
  }

  private func updateProgress(oldest: WebhookPost?, cursor: Cursor, _ client: Client) {
    progress.cursor = cursor
    queue.forgetDone(upTo: cursor)
    let worst = readFailure.map { (failures: 1, last: $0) } ?? retries.worst
    if let oldest {
      progress.waitingSince = oldest.message?.time ?? progress.waitingSince ?? client.context.wallTime
    } else if isCaughtUp {
      progress.waitingSince = nil
    }
    let wasFailing = keepsFailing
    progress.failures = UInt64(worst?.failures ?? 0)
    guard let last = worst?.last else { return skipped = nil }
    progress.lastFailure = last
    if keepsFailing, !wasFailing {
      warn("webhook-failing", "A webhook keeps failing, so its messages are delayed. \(last.reason)")
    }
  }

  /// The progress, if it differs enough from the stored one.
  func progress(toReplace stored: WebhookProgress) -> WebhookProgress? {
    guard let now = client?.context.now else { return nil }
    var passed = stored
    passed.cursor = progress.cursor
    guard progress != passed || (progress != stored && now - savedAt >= Self.idleSaveInterval) else { return nil }
    savedAt = now
    return progress
  }

  // MARK: Reading

  private var format: (any WebhookFormat)? { service.formats[webhook.format] }
  private var isCaughtUp: Bool { hasCaughtUp && client?.readingState != .nothing }

  private func subscribe(_ client: Client) {
    hasCaughtUp = false
    let query = ReadQuery(filters: webhook.filters, start: .cursor(queue.end))
    do { try client.subscribe(to: query, as: .individual, advancing: nil) } catch { failReading(error, client) }
  }

  private func failReading(_ problem: Problem, _ client: Client) {
    client.stopReading()
    let reason = WebhookProgress.shortened("The messages cannot be read. \(problem.detail)")
    readFailure = WebhookProgress.Failure(time: client.context.wallTime, reason: reason)
  }

  /// Each cursor in the queue has its own `known`, so a gap that is discarded with the queue is found again.
  private func cursor(of client: Client) -> Cursor {
    let positions = client.context.shardMap.cursorPositions(client.positions(onlyKnown: false))
    var cursor = Cursor(cluster: client.context.settings.cluster, positions: positions)
    cursor.known = client.knownLosses
    return cursor
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }

  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    // Skip unstored messages, because they could not be retried.
    if record.isUnstored { return true }
    readFailure = nil
    guard !queue.isFull, !queue.skipToFrontier() else {
      client.stopReading()
      client.setTimer(after: .zero)
      return false
    }
    let edge = client.context
    let position = edge.shardMap.position(shard, record.offset)
    for post in WebhookPost.all(of: record, at: position, after: cursor(of: client), edge, format) { add(post, client) }
    return true
  }

  /// Queues a post. Batches are sent in the next turn, so that they include everything that arrives in this one.
  private func add(_ post: WebhookPost, _ client: Client) {
    queue.append(
      post, at: client.context.now, retryAt: retries.retryTime(of: post.lane),
      isDeprioritized: retries.isDeprioritized(post.publisher))
    if webhook.batch > 1 { client.setTimer(after: .zero) } else { sendReady(client) }
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .gap(let gap):
      if let post = WebhookPost(gap, before: cursor(of: client), format) { add(post, client) } else { countGap() }
    case .caughtUp: (hasCaughtUp, readFailure) = (true, nil)
    case .failed(let error): failReading(Problem(error), client)
    default: client.handleByDefault(event)
    }
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer: advance(client)
    case .drain: client.close()
    case .ended:
      self.client = nil
      for idle in exchange(&idlePosters, with: []) { idle.poster.close() }
    default: client.handleByDefault(event)
    }
  }

  // MARK: Posting

  /// Posts what is ready, and reads on if there is room. Do not call it while the edge delivers to this client.
  private func advance(_ client: Client) {
    // Start over only after catching up, or when the queue is over half full. Starting over whenever a bad message is
    // dead-lettered might never reach the newest good messages.
    if queue.needsReadingAgain, hasCaughtUp || !queue.isHalfEmpty { isStale = true }
    if isStale, running.requests == 0 {
      isStale = false
      client.stopReading()
      queue.discard(isFailing: retries.isFailing)
    }
    sendReady(client)
    if client.readingState == .nothing, readFailure == nil, queue.isHalfEmpty, !queue.isFull {
      subscribe(client)
    }
  }

  private func sendReady(_ client: Client) {
    // A held webhook still reads, so that its lag shows how long its oldest message has waited.
    guard !webhook.isHeld else { return }
    let now = client.context.now
    queue.wake(at: now)
    var wakeAt = queue.nextRetry
    func limit(_ post: WebhookPost) -> Int { max(1, min(webhook.batch, retries.batch(of: post))) }
    // Allow one extra request while a retry runs, and keep sending other posts even if the queue is stale. A message on
    // which the receiver hangs must not block the rest.
    let places = min(window.size + min(runningRetries, 1), service.requestsPerWebhook)
    while running.requests < places, let post = queue.nextPost(except: busyPublishers.contains),
      !isStale || (runningRetries > 0 && !isRetry(post))
    {
      let isFilled = queue.count - running.posts >= limit(post) || client.readingState == .nothing
      let start = max(retries.pausedUntil, isFilled ? .zero : nextBatchAt)
      guard now >= start else {
        wakeAt = start
        break
      }
      nextBatchAt = now + Self.batchInterval
      send(queue.nextRequest(atMost: limit), client)
      wakeAt = queue.nextRetry
    }
    if let wakeAt { client.setTimer(after: wakeAt - now) }
  }

  private func isRetry(_ post: WebhookPost) -> Bool {
    retries.isTroubled(post.lane) || retries.isDeprioritized(post.publisher)
  }

  private func send(_ posts: [WebhookPost], _ client: Client) {
    let edge = client.context
    let sentAt = edge.now
    let request: (body: Bytes, headers: [(name: String, value: String)])
    do { request = try posts.request(to: webhook, service.formats, at: edge.wallTime) } catch {
      // The request could not be built. Report that as `unavailable`, so that it is not taken for a rejection of the
      // content.
      return failed(posts, Problem(.unavailable, error.detail), sentAt: sentAt, client)
    }
    let poster = idlePosters.popLast()?.poster ?? edge.node.webPoster(to: webhook.url)
    let retry = isRetry(posts[0]) ? 1 : 0
    runningRetries += retry
    let busy = retries.isDeprioritized(posts[0].publisher) ? [posts[0].publisher] : []
    busyPublishers.formUnion(busy)
    running = (running.requests + 1, running.posts + posts.count)
    poster.post(request.body, headers: request.headers) { [self] result in
      guard let client = self.client else { return poster.close() }
      runningRetries -= retry
      busyPublishers.subtract(busy)
      running = (running.requests - 1, running.posts - posts.count)
      idlePosters.append((poster, client.context.now))
      switch result {
      case .success: accepted(posts, sentAt: sentAt, client)
      case .failure(let problem): failed(posts, problem, sentAt: sentAt, client)
      }
      advance(client)
    }
  }

  private func accepted(_ posts: [WebhookPost], sentAt: Instant, _ client: Client) {
    if queue.finish(posts) { isStale = true }
    if retries.accepted(posts, sentAt: sentAt) { queue.wake(at: nil) }
    widenWindow(sentAt: sentAt, client)
    service.counters.accepted += 1
    if posts[0].isGap { countGap() } else { progress.delivered &+= UInt64(posts.count) }
  }

  private func widenWindow(sentAt: Instant, _ client: Client) {
    window.answered(sentAt: sentAt, wanted: queue.hasReady ? service.requestsPerWebhook : 1, at: client.context.now)
  }

  private func failed(_ posts: [WebhookPost], _ problem: Problem, sentAt: Instant, _ client: Client) {
    let edge = client.context
    service.counters.failed += 1
    // Fewer requests do not help against a bad message.
    let isAboutMessage = problem.isRefusal || (isRetry(posts[0]) && !problem.isOverload)
    var verdict = retries.failed(
      posts, problem, at: (edge.now, edge.wallTime), isClogged: client.readingState == .nothing,
      random: edge.randomNumber(below:))
    if !isAboutMessage {
      window.failed(
        sentAt: sentAt, retry: max(edge.now, retries.pausedUntil), isOverloaded: problem.isOverload, at: edge.now)
    } else if problem.isRefusal {
      widenWindow(sentAt: sentAt, client)
    }
    if let skipped, posts.count == 1, skipped.position == posts[0].message?.position {
      self.skipped = nil
      verdict = .giveUp(attempts: retries.failures(of: posts[0].lane))
    }
    switch verdict {
    case .retry(let time): for lane in posts.lanes { queue.retry(lane, at: time) }
    case .giveUp(let attempts): giveUp(posts[0], attempts: attempts, reason: problem.detail, client)
    }
  }

  // MARK: Giving up

  /// Dead-letters a post. The message is read from the log again, so that a message that was removed in the meantime
  /// leaves no copy.
  private func giveUp(_ post: WebhookPost, attempts: Int, reason: String, _ client: Client) {
    guard let message = post.message else {
      countGap()
      return pass(post, client)
    }
    // The end of a topic has no data to copy.
    if message.place.isEnd { return pass(post, client) }
    running.requests += 1
    let finished: FailureService.Completion = { [self] result in
      guard let client = self.client else { return }
      running.requests -= 1
      switch result {
      case .success:
        progress.givenUp &+= 1
        pass(post, client)
      case .failure(let problem):
        // The message is gone. Reading the log again skips it, and reports a gap if there is one.
        if problem.kind == .notFound {
          isStale = true
        } else {
          warn(
            "webhook-failing",
            "A webhook cannot move a message to the dead-letter queue, so later messages of that topic are delayed. \(problem.detail)"
          )
        }
        queue.retry(post.lane, at: retries.retryTime(of: post.lane) ?? client.context.now)
      }
      advance(client)
    }
    service.failures.read(ClientPosition(message.position), of: message.topic, for: client) { [self] result in
      guard case .success(let record) = result else { return finished(result.map { _ in }) }
      record.withRecord {
        let failure = Failure(of: $0, at: message.position, .webhook(webhook.name), attempts: attempts, reason: reason)
        // The key prevents a second copy: the next runner starts at the stored cursor, which can be before this
        // message.
        service.failures.store($0, failure, key: "\(webhook.revision) \(post.id)", paidBy: .node, then: finished)
      }
    }
  }

  private func pass(_ post: WebhookPost, _ client: Client) {
    progress.lastFailure = retries.passed(post.lane, at: client.context.now)
    queue.finish([post])
  }

  private func countGap() {
    progress.gaps &+= 1
    progress.lastGap = service.edge.wallTime
    service.counters.gaps += 1
    warn("webhook-gap", "A webhook has missed messages that no longer exist. Consider a longer retention.")
  }

  private func warn(_ event: String, _ message: String) {
    service.edge.node.warn(event, message, ["webhook": .text(webhook.name)])
  }
}
