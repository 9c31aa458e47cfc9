import Foundation

/// Stores the messages of each topic in the order of the calls.
///
/// A topic is in at most one request at a time. Within a request, each message names its predecessor in `ifStored`, and
/// the node stores it only after that one. So the stored messages of a topic are always the first ones, and the rest can
/// be sent again without changing the order.
actor Publisher {
  /// The size of a request's body. A larger message travels alone.
  static let maxBatchBytes = 256 << 10
  static let maxBatchMessages = 1_000
  /// Proxies commonly accept 8 KiB in one header.
  static let maxGrantHeader = 6_000
  static let maxPublishRequests = 4
  /// Topics on a shard that is down must leave requests for the other topics.
  static let maxRetryRequests = 2
  /// Messages gather behind a request for this long. Then they get their own.
  static let slowRequest = Duration.milliseconds(100)
  static let maxUnstoredWait = Duration.seconds(1)
  static let unstoredPause = Duration.milliseconds(250)
  /// A node forgets an idempotency key after ten minutes.
  static let keyLifetime = Duration.seconds(570)

  /// Which other messages may be in a message's request. If a node refuses a whole request, smaller requests show which
  /// message is the cause.
  private enum Sharing { case anyTopic, ownTopic, nothing }

  private final class Entry {
    let message: OutgoingMessage
    /// When the first attempt began that may have stored the message.
    var uncertainSince: ContinuousClock.Instant?
    var hasRenewedCredentials = false
    var sharing = Sharing.anyTopic
    var expiry: Task<Void, any Error>?

    init(_ message: OutgoingMessage) { self.message = message }

    var isStored: Bool { message.isStored }
    var isUncertain: Bool { uncertainSince != nil }

    /// A new token or grant may allow more, so a stored message gets one more try.
    func useRenewal() -> Bool {
      defer { hasRenewedCredentials = isStored }
      return isStored && !hasRenewedCredentials
    }
  }

  /// The messages of one topic. While the queue exists, it is in exactly one place: it waits for credentials, is ready,
  /// is in a request, or pauses.
  private final class TopicQueue {
    enum Access { case unknown, byToken, byGrant(Credential) }

    let topic: Topic
    /// In the order of the calls, without the messages that are in a request.
    var waiting: [Entry] = []
    var access = Access.unknown
    /// Attempts that failed since the topic's last success.
    var failures = 0
    var pause: Pause?

    init(_ topic: Topic) { self.topic = topic }

    var grant: Credential? { if case .byGrant(let grant) = access { grant } else { nil } }
  }

  /// Topics that failed together, and that are retried together.
  private final class Pause {
    var queues: [TopicQueue] = []
    /// A stored message ends a pause that is only for unstored ones.
    let isForUnstored: Bool

    init(isForUnstored: Bool) { self.isForUnstored = isForUnstored }
  }

  private final class Batch {
    var parts: [(queue: TopicQueue, entries: [Entry])] = []
    var isRetry = false

    var entries: [Entry] { parts.flatMap(\.entries) }
  }

  private let transport: Transport
  private let admission = Locked(Admission())
  private var queues: [Topic: TopicQueue] = [:]
  private var needCredentials: [TopicQueue] = []
  private var ready: ArraySlice<TopicQueue> = []
  private var readyToRetry: ArraySlice<TopicQueue> = []
  private var inFlight: [Batch] = []
  private var batchBytes = maxBatchBytes
  private var token: Credential?
  private var hasFreedRoom = false
  /// Runs while messages gather behind the newest request.
  private var gathering: Task<Void, any Error>?
  /// Topics whose credentials failed share one pause, so that the application is asked for all of them together again.
  private var credentialsPause: Pause?

  init(transport: Transport) { self.transport = transport }

  // MARK: The application's calls

  /// Gives a message its place in the order before it returns.
  nonisolated func add(_ message: OutgoingMessage, waitsForRoom: Bool) {
    switch admission.withLock({ $0.offer(message, waitsForRoom: waitsForRoom) }) {
    case .admitted(let isFirst): if isFirst { Task { await advance() } }
    case .full: message.abandon(.queueFull)
    case .blocked: Task { await limitWait(of: message.handle) }
    }
  }

  private func limitWait(of handle: PublishHandle) async {
    let timer = Task {
      try await Task.sleep(for: transport.retryFor)
      for message in admission.withLock({ $0.removeBlocked { $0.handle === handle } }) { message.abandon(.queueFull) }
      advance()
    }
    advance()
    // The caller gets the result. It only matters here that the call is over.
    _ = try? await handle.result.value
    timer.cancel()
  }

  func removeCancelled(of topic: Topic) {
    _ = admission.withLock { $0.removeBlocked(where: \.handle.isCancelled) }
    if let queue = queues[topic] { removeCancelled(from: queue) }
    advance()
  }

  /// A message that may be stored stays, because it could otherwise arrive after those behind it.
  private func removeCancelled(from queue: TopicQueue) {
    drop(from: queue) { $0.message.handle.isCancelled && !$0.isUncertain }
  }

  // MARK: Scheduling

  /// Takes the new calls, and starts all that can start. Everything that changes a queue ends with this.
  func advance() {
    repeat {
      hasFreedRoom = false
      for message in admission.withLock({ $0.fetch() }) { append(message) }
      if transport.pathWatch.isClosed { return endAllCalls() }
      if gathering == nil, inFlight.count < Self.maxPublishRequests { startRequest() }
    } while hasFreedRoom
    guard !needCredentials.isEmpty else { return }
    let queues = needCredentials
    needCredentials = []
    Task { await fetchCredentials(for: queues) }
  }

  private func append(_ message: OutgoingMessage) {
    let topic = message.handle.topic
    let isNew = queues[topic] == nil
    let (queue, entry) = (queues[topic] ?? TopicQueue(topic), Entry(message))
    queues[topic] = queue
    queue.waiting.append(entry)
    if !message.isStored {
      entry.expiry = Task {
        try await Task.sleep(until: message.calledAt + Self.maxUnstoredWait)
        drop(from: queue) { $0 === entry }
        advance()
      }
      if queue.pause != nil { keepNewestUnstored(in: queue) }
    }
    if isNew || (message.isStored && queue.pause?.isForUnstored == true) { resume(queue) }
  }

  /// Moves a queue that is in no place to the next one.
  private func resume(_ queue: TopicQueue) {
    queue.pause = nil
    if queue.waiting.isEmpty {
      queues[queue.topic] = nil
    } else if !hasCredentials(queue) {
      needCredentials.append(queue)
    } else if queue.failures == 0 {
      ready.append(queue)
    } else {
      readyToRetry.append(queue)
    }
  }

  // MARK: Credentials

  private func hasCredentials(_ queue: TopicQueue) -> Bool {
    switch queue.access {
    case .unknown: false
    case .byToken: token?.isFresh == true
    case .byGrant(let grant): token?.isFresh == true && grant.isFresh
    }
  }

  private func fetchCredentials(for queues: [TopicQueue]) async {
    do {
      let answer = try await transport.credentials.ask(queues.map(\.topic), toPublish: true)
      token = answer.token
      let byTopic = Dictionary(uniqueKeysWithValues: queues.map { ($0.topic, $0) })
      for group in answer.groups {
        let own = group.topics.compactMap { byTopic[$0] }
        Task { await awaitGrants(group.grants, for: own) }
      }
    } catch {
      credentialsFailed(for: queues, TidingsError(error))
      advance()
    }
  }

  private func awaitGrants(_ promise: Promise<[Topic: Credential]>, for queues: [TopicQueue]) async {
    do {
      let grants = try await promise.value
      for queue in queues {
        queue.access = grants[queue.topic].map { .byGrant($0) } ?? .byToken
        resume(queue)
      }
    } catch {
      credentialsFailed(for: queues, TidingsError(error))
    }
    advance()
  }

  private func credentialsFailed(for queues: [TopicQueue], _ error: TidingsError) {
    guard error.kind == .unavailable else {
      for queue in queues {
        for entry in queue.waiting { fail(entry, error) }
        queue.waiting = []
        resume(queue)
      }
      return
    }
    for queue in queues {
      queue.failures += 1
      expire(queue, after: error, failures: queue.failures)
    }
    if let credentialsPause { return join(credentialsPause, queues) }
    credentialsPause = backOff(queues, after: error)
  }

  // MARK: Requests

  private func startRequest() {
    var batch = inFlight.count(where: \.isRetry) < Self.maxRetryRequests ? takeBatch(isRetry: true) : Batch()
    if batch.parts.isEmpty { batch = takeBatch(isRetry: false) }
    guard !batch.parts.isEmpty, let token else { return }
    inFlight.append(batch)
    gathering = Task {
      try await Task.sleep(for: Self.slowRequest)
      try Task.checkCancellation()
      stopGathering()
    }
    Task { [batch] in
      await send(batch, Proof(token: token, grants: batch.parts.compactMap(\.queue.grant)))
      stopGathering()
    }
  }

  private func stopGathering() {
    gathering?.cancel()
    gathering = nil
    advance()
  }

  private func takeBatch(isRetry: Bool) -> Batch {
    let batch = Batch()
    batch.isRetry = isRetry
    var (count, bytes, grantBytes) = (0, 0, 0)
    func takeFirst() -> TopicQueue { isRetry ? readyToRetry.removeFirst() : ready.removeFirst() }

    while let queue = isRetry ? readyToRetry.first : ready.first {
      removeCancelled(from: queue)
      if let since = queue.waiting.first?.uncertainSince, .now - since > Self.keyLifetime {
        failWaiting(in: queue, .tooLate)
      }
      guard let sharing = queue.waiting.first?.sharing, hasCredentials(queue) else {
        resume(takeFirst())
        continue
      }
      grantBytes += queue.grant.map { $0.text.utf8.count + 1 } ?? 0
      guard count == 0 || (sharing == .anyTopic && grantBytes <= Self.maxGrantHeader) else { break }

      var taken: [Entry] = []
      for entry in queue.waiting.prefix(Self.maxBatchMessages - count) {
        // A node would pass an unstored message on at once, while the stored one still waits for the disk.
        if !entry.isStored, taken.last?.isStored == true { break }
        // A message also has the key of its predecessor, of about this size.
        bytes += entry.message.json.count + entry.message.key.utf8.count + #","ifStored":"","#.utf8.count
        if count > 0, bytes > batchBytes || sharing == .nothing { break }
        entry.expiry?.cancel()
        taken.append(entry)
        count += 1
      }
      if taken.isEmpty { break }
      queue.waiting.removeFirst(taken.count)
      batch.parts.append((takeFirst(), taken))
      if sharing != .anyTopic { break }
    }
    return batch
  }

  private func send(_ batch: Batch, _ proof: Proof) async {
    let (entries, began) = (batch.entries, ContinuousClock.now)
    let body = PublishRequest.body(batch.parts.map { $0.entries.map(\.message) })
    let attempt = await transport.attempt(Transport.Request(path: "v1/publish", body: body, topics: []), proof) {
      [count = entries.count] in try PublishRequest.results(of: $0, count: count)
    }
    guard !transport.pathWatch.isClosed else { return endAllCalls() }
    inFlight.removeAll { $0 === batch }

    var results: [Result<PublishReceipt, TidingsError>]
    var whole: TidingsError?
    switch attempt.result {
    case .success(let each): results = each
    case .failure(let error): (whole, results) = (error, entries.map { _ in .failure(error) })
    }
    for case (let entry, .failure(let error)) in zip(entries, results) where error.outcome == .unknown {
      if entry.isStored, !entry.isUncertain { entry.uncertainSince = began }
    }
    if let whole, divide(batch, after: whole, size: body.count) { return }

    var failed: [(TopicQueue, TidingsError)] = []
    var rest = results[...]
    for (queue, sent) in batch.parts {
      // A message that is too large alone was too large in each earlier attempt.
      let isAboutRequest = whole != nil && whole?.status != 413
      let reason = settle(Array(zip(sent, rest)), of: queue, token: proof.token, isAboutRequest: isAboutRequest)
      rest = rest.dropFirst(sent.count)
      if let reason, !attempt.hasNetworkChanged { failed.append((queue, reason)) } else { resume(queue) }
    }
    guard !failed.isEmpty else { return }
    transport.failOver(from: attempt.node)
    retry(failed, whole: whole)
  }

  // MARK: Results

  /// One message or one grant can make a node refuse a whole request. If that may have happened, this prepares smaller
  /// requests, and returns true.
  private func divide(_ batch: Batch, after error: TidingsError, size: Int) -> Bool {
    let entries = batch.entries
    guard entries.count > 1 else { return false }
    let mayBeOneGrant =
      error.isAboutCredentials && batch.parts.count > 1 && batch.parts.contains { $0.queue.grant != nil }
      && entries.contains(where: \.hasRenewedCredentials)
    if error.status == 413 {
      batchBytes = min(batchBytes, size / 2)
    } else if mayBeOneGrant || error.kind == .invalidRequest {
      for entry in entries { entry.sharing = batch.parts.count > 1 ? .ownTopic : .nothing }
    } else {
      return false
    }
    for (queue, sent) in batch.parts {
      for entry in sent where !entry.isStored { drop(entry) }
      queue.waiting.insert(contentsOf: sent.filter(\.isStored), at: 0)
      resume(queue)
    }
    return true
  }

  /// Ends the messages of one topic that have their result, and puts the others back. Returns the reason if the topic
  /// must pause.
  private func settle(
    _ results: [(Entry, Result<PublishReceipt, TidingsError>)], of queue: TopicQueue, token: Credential,
    isAboutRequest: Bool
  ) -> TidingsError? {
    // Behind a duplicate, a node can store a message although it refused an earlier one. Sending the earlier one again
    // would change their order.
    let lastStored = results.lastIndex { entry, result in
      if case .success(let receipt) = result { entry.isStored && !receipt.isDuplicate } else { false }
    }
    var again: [Entry] = []
    var reasonToPause, unknown: TidingsError?
    for (index, (entry, result)) in results.enumerated() {
      guard case .failure(var error) = result else {
        queue.failures = 0
        end(entry, with: result)
        continue
      }
      let isTemporary = error.kind == .unavailable
      let wasSkipped = index > 0 && error.status == 424
      let renews = error.isAboutCredentials && transport.credentials.canRenew && !entry.hasRenewedCredentials
      if renews { Proof(token: token, grants: [queue.grant].compactMap { $0 }).discard() }
      if isTemporary {
        entry.hasRenewedCredentials = false
        reasonToPause = reasonToPause ?? error
        if let wait = error.retryAfter, .now + wait > deadline(of: entry) { error = error.asLimit }
      }

      let isOvertaken = !entry.isUncertain && index < (lastStored ?? 0)
      if !entry.isStored {
        isTemporary ? drop(entry) : fail(entry, error)
      } else if !isOvertaken, wasSkipped || error.kind == .unavailable || (renews && entry.useRenewal()) {
        again.append(entry)
      } else {
        // The node looks at the key first. So it has not stored the message before, if it now finds fault with the
        // message itself.
        if !isAboutRequest, [400, 409, 412, 413].contains(error.status) { entry.uncertainSince = nil }
        if entry.isUncertain { unknown = unknown ?? error }
        fail(entry, error)
      }
    }
    queue.waiting.insert(contentsOf: again, at: 0)
    if let unknown { failWaiting(in: queue, unknown) }
    return reasonToPause
  }

  private func deadline(of entry: Entry) -> ContinuousClock.Instant { entry.message.calledAt + transport.retryFor }

  private func retry(_ failed: [(TopicQueue, TidingsError)], whole: TidingsError?) {
    var retried: [(queue: TopicQueue, error: TidingsError)] = []
    for (queue, error) in failed {
      queue.failures += 1
      expire(queue, after: error, failures: queue.failures)
      if queue.waiting.contains(where: \.isStored) { retried.append((queue, error)) } else { throttle(queue, error) }
    }
    if let whole, let failures = failed.map(\.0.failures).max() {
      for queue in ready + readyToRetry { expire(queue, after: whole, failures: failures) }
    }
    if let reason = retried.map(\.error).max(by: { ($0.askedDelay ?? .zero) < ($1.askedDelay ?? .zero) }) {
      _ = backOff(retried.map(\.queue), after: reason)
    }
  }

  /// Gives up the messages whose time is over, once each node had its chance.
  private func expire(_ queue: TopicQueue, after error: TidingsError, failures: Int) {
    guard failures >= transport.nodes.count else { return }
    let expired = queue.waiting.prefix { deadline(of: $0) <= .now }
    guard !expired.isEmpty else { return }
    let reason = transport.gaveUp(after: error)
    let certain = expired.prefix { !$0.isUncertain }
    for entry in certain { abandon(entry, reason) }
    queue.waiting.removeFirst(certain.count)
    if certain.count < expired.count { failWaiting(in: queue, reason) }
  }

  private func backOff(_ queues: [TopicQueue], after reason: TidingsError) -> Pause? {
    guard let deadline = queues.compactMap(\.waiting.first).map(deadline).min() else {
      queues.forEach(resume)
      return nil
    }
    let backoff = transport.backoff(failures: queues.map(\.failures).max() ?? 1, retryAfter: reason.askedDelay)
    let delay = max(.zero, min(backoff, deadline - .now))
    transport.onRetry(reason, delay)
    return start(Pause(isForUnstored: false), of: queues, for: delay)
  }

  /// Pauses a topic that has only unstored messages. The node rounds `Retry-After` up to seconds, which would make a
  /// moving pointer stutter.
  private func throttle(_ queue: TopicQueue, _ error: TidingsError) {
    let delay = max(Self.unstoredPause, (error.askedDelay ?? .zero) - .seconds(1))
    _ = start(Pause(isForUnstored: true), of: [queue], for: delay)
  }

  private func start(_ pause: Pause, of queues: [TopicQueue], for delay: Duration) -> Pause {
    join(pause, queues)
    Task {
      // The pause throws only when the client is closed, and `advance` deals with that.
      _ = try? await transport.pathWatch.pause(for: delay)
      if credentialsPause === pause { credentialsPause = nil }
      for queue in pause.queues where queue.pause === pause { resume(queue) }
      advance()
    }
    return pause
  }

  private func join(_ pause: Pause, _ queues: [TopicQueue]) {
    pause.queues += queues
    for queue in queues {
      queue.pause = pause
      keepNewestUnstored(in: queue)
    }
  }

  private func keepNewestUnstored(in queue: TopicQueue) {
    let newest = queue.waiting.last { !$0.isStored }
    drop(from: queue) { !$0.isStored && $0 !== newest }
  }

  // MARK: The end of a call

  /// A message that may be stored could still arrive after those behind it, so none of them is sent.
  private func failWaiting(in queue: TopicQueue, _ error: TidingsError) {
    for entry in queue.waiting { abandon(entry, entry.isUncertain ? error : .notSentAfterUnknown) }
    queue.waiting = []
  }

  private func endAllCalls() {
    for message in admission.withLock({ $0.removeBlocked { _ in true } }) { message.abandon(.notSentAtClose) }
    for batch in inFlight {
      for entry in batch.entries {
        entry.uncertainSince = .now
        abandon(entry, .unknownAtClose)
      }
      batch.parts = []
    }
    for queue in queues.values {
      for entry in queue.waiting { abandon(entry, entry.isUncertain ? .unknownAtClose : .notSentAtClose) }
      queue.waiting = []
    }
  }

  private func drop(from queue: TopicQueue, where shouldDrop: (Entry) -> Bool) {
    queue.waiting.removeAll { entry in
      guard shouldDrop(entry) else { return false }
      drop(entry)
      return true
    }
  }

  /// Ends a call for a reason that is not the fault of its message.
  private func abandon(_ entry: Entry, _ error: TidingsError) { entry.isStored ? fail(entry, error) : drop(entry) }

  private func drop(_ entry: Entry) { end(entry, with: .success(.dropped)) }

  private func fail(_ entry: Entry, _ error: TidingsError) {
    var error = error
    error.key = entry.message.key
    error.outcome = entry.isUncertain ? .unknown : .refused
    end(entry, with: .failure(error))
  }

  private func end(_ entry: Entry, with result: Result<PublishReceipt, TidingsError>) {
    entry.expiry?.cancel()
    entry.expiry = nil
    if admission.withLock({ $0.release(entry.message) }) { hasFreedRoom = true }
    entry.message.handle.result.resolve(result.mapError { $0 })
  }
}

extension OutgoingMessage {
  /// Ends a call that never entered the queue.
  fileprivate func abandon(_ error: TidingsError) {
    var error = error
    error.key = key
    handle.result.resolve(isStored ? .failure(error) : .success(.dropped))
  }
}

extension TidingsError {
  fileprivate static let queueFull = TidingsError(
    .queueFull,
    "The publish queue is full: \(Admission.maxQueueBytes >> 20) MiB of messages are waiting. Wait for earlier publishes before you start more."
  )
  fileprivate static let notSentAfterUnknown = TidingsError(
    .notSent,
    "The message was not sent, because an earlier message of its topic failed and may still be stored. Publish that message again with its key first."
  )
  fileprivate static let notSentAtClose = TidingsError(
    .notSent, "The message was not sent, because the client is closed.")
  fileprivate static let unknownAtClose = TidingsError(
    .unavailable, "The client was closed before a node confirmed the message.")
  fileprivate static let tooLate = TidingsError(
    .unavailable,
    "The device slept for so long that a retry could store the message twice. Look for the message in the history before you publish it again."
  )
}
