internal import Core
internal import Presence
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Subscribes, unsubscribes and delivers.
///
/// ```
///   SUBSCRIBE … ─▶ ChannelChange ─ commit ─┬─▶ the subscriptions have started ─┬─▶ confirmations, then messages
///                                               └─▶ the cluster counts them ────────┘
/// ```
extension RedisSession: Subscriber {
  /// The delay before a failed read is repeated.
  private static let readRetryDelay = TimeSpan.milliseconds(250)

  var namesSubscriptions: Bool { false }

  /// A client with patterns or with a change in progress is served individually. A shared stream could neither repeat a
  /// message for each pattern, nor begin or end a channel exactly at its confirmation.
  var format: EventFormat {
    subscriptions.patterns.isEmpty && subscriptions.change?.subscriptions.isEmpty != false
      ? redis.stream(version).format : .individual
  }

  func canRead(_ client: Client) -> Bool { !subscriptions.isReadingDelayed }

  // MARK: Commands

  private func subscription(_ kind: SubscriptionKind, _ name: RawSpan) throws(RedisError)
    -> CountedSubscription
  {
    guard kind == .pattern else {
      guard let topic = redis.prefix.topic(of: name, sharded: kind == .shardChannel) else { throw .longChannel }
      return .channel(topic)
    }
    let glob = try redis.prefix.glob(name)
    guard let filter = Filter(covering: glob) else { throw .longChannel }
    return .pattern(glob, within: filter)
  }

  /// Adds the next names of the command to the current change. Returns false if more remain.
  func changeSubscriptions(_ command: RedisCommand, _ request: RedisRequest, _ client: Client) -> Bool {
    guard let (kind, isAdding) = command.change else { return true }
    let change = openChange(isAdding: isAdding)
    func confirm(_ name: RawSpan?) {
      change.replies.appendPush(of: 3, version)
      change.replies.append(string: command.rawValue)
      if let name { change.replies.append(string: name) } else { change.replies.appendNull(version) }
      change.replies.append(integer: subscriptions.count(with: kind))
      change.names += 1
      namesDone += 1
    }
    guard request.count > 1 else {
      while change.names < RedisLimits.namesPerStep, let subscription = subscriptions.last(kind) {
        remove(subscription, change)
        confirm(redis.prefix.name(of: subscription).bytes)
      }
      if namesDone == 0 { confirm(nil) }
      return subscriptions.last(kind) == nil
    }
    let step = (1 + namesDone)..<min(request.count, 1 + namesDone + RedisLimits.namesPerStep)
    do throws(RedisError) {
      var wanted: [Result<CountedSubscription, RedisError>] = []
      for index in step { wanted.append(Result { () throws(RedisError) in try subscription(kind, request[index]) }) }
      for case (let index, .failure(let error)) in zip(step, wanted) where isAdding {
        client.recordRefusal(.invalid, error.text, topic: Bytes(copying: request[index]))
      }
      // As in Redis, one name without a permission refuses the others too.
      for each in wanted where isAdding {
        let filter = try each.get().filter
        do throws(Problem) { try client.requireAccess(to: [filter]) } catch { throw RedisError(error) }
      }
      for (index, each) in zip(step, wanted) {
        if case .success(let subscription) = each, subscriptions.contains(subscription) != isAdding {
          if isAdding { try add(subscription, change, client) } else { remove(subscription, change) }
        }
        confirm(request[index])
      }
    } catch {
      if !isSilent { change.replies.append(error: error) }
      change.names += step.count
      return true
    }
    return step.upperBound == request.count
  }

  /// One step of RESET.
  func unsubscribeSilently() {
    let change = openChange(isAdding: false)
    for _ in 0..<RedisLimits.namesPerStep { if let subscription = subscriptions.last { remove(subscription, change) } }
  }

  /// Removes the client's subscriptions from the counts. A client can have 100,000 channels, so a background job
  /// removes all but the first ones.
  func stopCounting() {
    func step() -> Bool {
      for _ in 0..<Jobs.rowsPerStep {
        guard let subscription = subscriptions.last else { return false }
        subscriptions.remove(subscription)
        redis.counts.remove(subscription)
      }
      return true
    }
    if step() { redis.edge.jobs.start(step) }
  }

  // MARK: Changes

  private func openChange(isAdding: Bool) -> ChannelChange {
    let change = subscriptions.change ?? ChannelChange(isAdding: isAdding)
    subscriptions.change = change
    return change
  }

  private func add(_ subscription: CountedSubscription, _ change: ChannelChange, _ client: Client)
    throws(RedisError)
  {
    if case .pattern = subscription, subscriptions.patterns.count >= RedisLimits.patterns {
      let problem = Problem(.tooManyRequests, "A connection can have at most \(RedisLimits.patterns) patterns.")
      throw RedisError(client.recorded(problem, topic: subscription.filter.bytes))
    }
    do { try redis.counts.add(subscription, client) } catch {
      throw RedisError(client.recorded(error, topic: subscription.filter.bytes))
    }
    let filter = subscription.filter
    // Add the filter even if the client already has it. For a client that is behind, the filter's start marks where the
    // new subscription begins.
    if !change.filters.contains(filter) {
      var request = change.request.take() ?? client.subscriptions.makeRequest()
      defer { if !request.isEmpty { change.request = request } }
      do { try client.subscriptions.add(filter, from: .latest, to: &request) } catch {
        redis.counts.remove(subscription)
        throw RedisError(error)
      }
      change.filters.append(filter)
    }
    subscriptions.insert(subscription)
    change.subscriptions.append(subscription)
  }

  private func remove(_ subscription: CountedSubscription, _ change: ChannelChange) {
    subscriptions.remove(subscription)
    switch subscription {
    case .channel(let topic): topic.bytes.withUnsafeBytes { _ = change.leavingChannels.insert($0, default: true) }
    case .pattern(let glob, _): change.leavingPatterns.append(glob)
    }
    if !subscriptions.needs(subscription.filter) { change.filters.append(subscription.filter) }
    redis.counts.remove(subscription)
    change.subscriptions.append(subscription)
  }

  /// Sends the change that the last commands have collected, if there is one. The input waits for its confirmation.
  @inline(__always) func commitChange(_ client: Client) {
    if let change = subscriptions.change, !change.isCommitted { commit(change, client) }
  }

  private func commit(_ change: ChannelChange, _ client: Client) {
    change.isCommitted = true
    if let request = change.request {
      change.awaited += 1
      client.subscriptions.subscribe(request, as: changeName)
    } else if !change.subscriptions.isEmpty, !subscriptions.receivesPatterns {
      client.subscriptions.resume()
    }
    if !change.subscriptions.isEmpty {
      change.awaited += 1
      // After an error the counts are corrected later. That must not keep a client from its messages.
      redis.counts.confirm(change.subscriptions, client) { [self] _ in
        let finish: SubscriberCountService.Confirmation = { [self] _ in if !hasEnded { answered(change, client) } }
        // Messages that have arrived together with this answer are delivered first.
        if change.isAdding { finish(nil) } else { redis.counts.confirm([], client, then: finish) }
      }
    }
    guard change.awaited == 0 else { return pause = .answer }
    confirm(change, client)
  }

  private var changeName: String { String(subscriptions.confirmedChanges + 1) }

  private func answered(_ change: ChannelChange, _ client: Client) {
    change.awaited -= 1
    guard change.awaited == 0 else { return }
    confirm(change, client)
    // The edge continues with the input when the confirmations are sent. By then it has merged the new subscriptions
    // with the others.
    if change.replies.isEmpty { resume(client) } else { pause = .nothing }
  }

  private func confirm(_ change: ChannelChange, _ client: Client) {
    let before = format
    subscriptions.change = nil
    subscriptions.confirmedChanges += 1
    if !change.isAdding, !change.filters.isEmpty { client.subscriptions.unsubscribe(from: change.filters) }
    client.write { output in change.replies.withUnsafeBytes { output.append($0) } }
    if format != before { client.subscriptions.resume() }
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .started(let cursors):
      if let change = subscriptions.change, cursors.contains(where: { $0.subscriptionID == changeName }) {
        answered(change, client)
      }
    case .failed(let error) where !error.isPermanent:
      // The client has no cursor, so it would miss messages if it were disconnected.
      subscriptions.isReadingDelayed = true
      continueLater(after: Self.readRetryDelay, client)
    case .failed(let error): end(with: RedisError(Problem(error)), client)
    // Ignore gaps from deletions. Otherwise a user who manages one channel could get a slow subscriber disconnected,
    // and make it lose the messages of all other channels.
    case .gap(let gap) where gap.reason == .deleted: break
    case .gap: end(with: RedisError("Messages that you have not received no longer exist. Subscribe again."), client)
    case .revoked(let filters) where signIn.usesGrants && subscriptions.change == nil && !hasPattern(among: filters):
      for filter in filters { endChannel(Topic(trusting: filter.bytes), client) }
    case .revoked:
      client.noteDisconnect(.accessRevoked)
      end(with: RedisError(code: "NOPERM", AccessEnd.revoked.explanation), client)
    case .overBudget:
      client.noteDisconnect(.memoryLimit)
      end(with: RedisError("The subscriptions of your connections have used up --user-memory."), client)
    default: client.handleByDefault(event)
    }
  }

  private func hasPattern(among filters: [Filter]) -> Bool {
    let lost = Set(filters)
    return subscriptions.patterns.contains { lost.contains($0.filter) }
  }

  /// Tells the client as if it had unsubscribed. Redis does the same when the slot of a shard channel moves.
  private func endChannel(_ topic: Topic, _ client: Client) {
    let subscription = CountedSubscription.channel(topic)
    guard subscriptions.contains(subscription) else { return }
    let isSharded = ChannelName.isSharded(topic.bytes.bytes)
    subscriptions.remove(subscription)
    redis.counts.remove(subscription)
    let count = subscriptions.count(with: isSharded ? .shardChannel : .channel)
    client.write { output in
      output.appendPush(of: 3, version)
      output.append(string: isSharded ? "sunsubscribe" : "unsubscribe")
      output.append(string: redis.prefix.name(of: subscription).bytes)
      output.append(integer: count)
    }
  }

  // MARK: Delivering

  /// Writes the message once for its channel, and once for each pattern that matches.
  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    guard !hasEnded, !subscriptions.receivesPatterns || mayMatch(client) else { return false }
    guard record.span.hasMessage else { return true }
    let later = changes(startingAfter: record, shard, client)
    if subscriptions.receives(record.topic, except: later) {
      client.write { redis.stream(version).encoder.append(record.span, into: &$0) }
      client.countDelivery(of: record)
    }
    if subscriptions.receivesPatterns {
      ChannelName.withName(of: record.topic.bytes) { deliver(record, toPatternsOf: $0, except: later, client) }
    }
    return true
  }

  /// A message that is read for an older subscription can match a new one too. If the new one got it, its messages would
  /// have a hole as soon as the older one ends. Only patterns overlap with other subscriptions.
  private func changes(startingAfter record: RecordView, _ shard: ShardID, _ client: Client) -> [Int] {
    guard subscriptions.receivesPatterns, !record.isUnstored else { return [] }
    return client.subscriptions.names(startingAfter: Position(shard, record.offset)).compactMap { Int($0) }
  }

  private func mayMatch(_ client: Client) -> Bool {
    let now = redis.edge.now
    let own = subscriptions.matching[now]
    if redis.matching[now] < RedisLimits.matchingPerTurn
      || own + subscriptions.patternSteps <= RedisLimits.matchingAllowance
    {
      return true
    }
    subscriptions.isReadingDelayed = true
    // Clients that have done no matching in this turn are resumed first.
    continueLater(after: .milliseconds(own == 0 ? 1 : 2), client)
    return false
  }

  private func deliver(_ record: RecordView, toPatternsOf channel: RawSpan, except later: [Int], _ client: Client) {
    var matches = 0
    var steps = 0
    var body: SharedBody?
    func deliver(to glob: Glob) {
      guard glob.matches(channel, steps: &steps) else { return }
      matches += 1
      client.write { output in
        output.appendPush(of: 4, version)
        output.append("$8\r\npmessage\r\n")
        output.append(string: redis.prefix.pattern(of: glob).bytes)
        output.append(string: redis.prefix.channel(of: channel))
        output.appendHead("$", record.payload.count)
      }
      // Many patterns must not multiply the memory of a large message.
      if matches > 1, body == nil, record.payload.count >= SharedBody.minimumBytes {
        body = SharedBody(Bytes(copying: record.payload))
      }
      if let body { client.output.append(body) } else { client.output.own.append(record.payload) }
      client.output.own.append("\r\n")
      client.countDelivery(of: record)
    }
    for pattern in subscriptions.patterns where subscriptions.isConfirmed(pattern.change, except: later) {
      deliver(to: pattern.glob)
    }
    subscriptions.change?.leavingPatterns.forEach(deliver)
    steps += max(0, matches - 1) * RedisLimits.stepsPerCopy
    let now = redis.edge.now
    subscriptions.matching[now] += steps
    redis.matching[now] += steps
  }
}
