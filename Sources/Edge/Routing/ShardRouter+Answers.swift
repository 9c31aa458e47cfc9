public import Core
public import ShardAPI

extension ShardRouter {
  /// Handles a reply or a push from a broker.
  public mutating func receive(
    _ reply: ShardReply, from broker: NodeID, at now: Instant, into output: inout RouterOutput
  ) {
    guard reply.shard.index < routes.count else { return earlyReplies.append((reply, broker)) }
    if routes[reply.shard.index].leader == broker, !reply.isUndelivered { routes[reply.shard.index].silence = .none }
    switch reply {
    case .push(let push), .unstored(let push):
      guard routes[push.shard.index].feedBroker == broker, routes[push.shard.index].feed == .current else { return }
      output.replies.append(reply)
    case .interest(let answer):
      guard routes[answer.shard.index].feedBroker == broker else { return }
      if routes[answer.shard.index].feed == .opening(answer.ticket) { routes[answer.shard.index].feed = .current }
      guard routes[answer.shard.index].feed == .current else { return }
      routes[answer.shard.index].clearLeaderless()
      output.replies.append(reply)
    case .unstoredAnswer(let shard, nil):
      guard routes[shard.index].unstored.confirm(broker) else { return }
      routes[shard.index].clearLeaderless()
      schedule(shard.index)
    case .unstoredAnswer(let shard, let refusal?):
      routes[shard.index].unstored.distrust(broker)
      // A new leader refuses unstored messages until the edges have opened their feeds. It serves all other requests,
      // so they must not be delayed. The next tick asks it again.
      if refusal != .electing { redirect(shard.index, refusal, from: broker, at: now, into: &output) }
    case .newLeader(let leader, let shard):
      guard leader == broker else { return }
      // The same broker can win again. `setLeader` then sees no change, and the route would go on refusing publishes
      // as if there were no leader.
      routes[shard.index].clearLeaderless()
      routes[shard.index].unstored.distrust(broker)
      routes[shard.index].nextAttemptAt = now
      routes[shard.index].isNewborn = false
      setLeader(leader, of: shard, at: now, into: &output)
      schedule(shard.index)
    case .feedEnded(let shard, let refusal):
      guard routes[shard.index].feedBroker == broker else { return }
      endFeed(shard.index, refusal, into: &output)
      redirect(shard.index, refusal, from: broker, at: now, into: &output)
    case .published(let shard, let results):
      handlePublishResults(results, shard.index, from: broker, at: now, into: &output)
    case .returned(let shard, let batch):
      let count = routes[shard.index].requeue(batch, from: broker)
      counters.resent += UInt64(count)
      // A full link needs some time to drain. The next tick after this pause sends the batches again.
      guard count > 0, now >= routes[shard.index].nextAttemptAt else { return }
      routes[shard.index].nextAttemptAt = nextAttempt(after: now)
    case .read(let answer):
      handleReply(
        reply, answer.shard.index, answer.ticket, answer.result.refusal, from: broker, at: now, into: &output)
    case .history(let answer):
      handleReply(
        reply, answer.shard.index, answer.ticket, answer.result.refusal, from: broker, at: now, into: &output)
    case .owned(let answer):
      handleReply(
        reply, answer.shard.index, answer.ticket, answer.result.refusal, from: broker, at: now, into: &output)
    case .epochEnded(let shard, let end): handle(end, shard.index, from: broker, at: now, into: &output)
    case .feature(let feature): handle(feature, reply, from: broker, at: now, into: &output)
    }
  }

  private mutating func handle(
    _ feature: FeatureReply, _ reply: ShardReply, from broker: NodeID, at now: Instant, into output: inout RouterOutput
  ) {
    let index = feature.shard.index
    switch feature.content {
    case .answer(_, .failure(let refusal)) where feature.feature == .attachment:
      guard routes[index].attachment?.contains(feature.stamp) == true else { return }
      detach(index, into: &output)
      redirect(index, refusal, from: broker, at: now, into: &output)
    case .answer(let ticket, let result):
      handleReply(reply, index, ticket, result.refusal, from: broker, at: now, into: &output)
    case .push where feature.stamp == nil:
      if routes[index].outdatedSince == nil {
        output.replies.append(reply)
      } else {
        earlyReplies.append((reply, broker))
      }
    case .push: receivePush(feature, into: &output)
    }
  }

  /// Nobody knows when the disk of a broker will work again. If there is no other broker to ask, the client learns the
  /// reason at once.
  private func isWorthRetrying(_ refusal: ShardError) -> Bool {
    if case .journalFailed = refusal { brokers.count > 1 } else { refusal.isRetryable || refusal == .split }
  }

  // MARK: Publishes

  private mutating func handlePublishResults(
    _ results: [PublishResult], _ index: Int, from broker: NodeID, at now: Instant, into output: inout RouterOutput
  ) {
    // Batches may wait for the room that these results make.
    if routes[index].isTestingWay || routes[index].publishes.bytes > settings.maximumHeldBytes { schedule(index) }
    routes[index].isTestingWay = false
    routes[index].lastResultAt = now
    let accepted = routes[index].publishes.dropAccepted(by: results)
    if accepted > 0, accepted == results.count {
      routes[index].clearLeaderless()
      routes[index].isNewborn = false
      return output.replies.append(.published(ShardID(index), results))
    }
    var answers = Array(results[..<accepted])
    var later: ShardError?
    var isDone = accepted > 0
    for result in results[accepted...] {
      guard let (batch, entry) = routes[index].publishes.find(result.ticket) else {
        // Otherwise a leader whose commits take longer than `probeTimeout` would never be found.
        if case .accepted = result.outcome { routes[index].clearLeaderless() }
        continue
      }
      if case .refused(let refusal) = result.outcome, isWorthRetrying(refusal) {
        // A former leader can refuse late, when the batch is already on its way to the new one.
        guard routes[index].publishes[batch].sentTo == broker else { continue }
        routes[index].publishes[batch].countRefusal(refusal)
        later = refusal
        continue
      }
      if case .refused = result.outcome, result.ticket.owner.connectionSlot != nil {
        output.refusedTopics[result.ticket] = Bytes(copying: routes[index].publishes[batch].record(entry).topic)
      }
      if let answer = routes[index].publishes.complete(entry, of: batch, result) { answers.append(answer) }
      isDone = true
    }
    if let later {
      counters.resent += UInt64(routes[index].requeuePublishes(from: broker))
      redirect(index, later, from: broker, at: now, into: &output)
    } else if isDone {
      routes[index].isNewborn = false
      routes[index].clearLeaderless()
    }
    if !answers.isEmpty { output.replies.append(.published(ShardID(index), answers)) }
  }

  // MARK: Other requests

  private mutating func handleReply(
    _ reply: ShardReply, _ index: Int, _ ticket: Ticket, _ refusal: ShardError?, from broker: NodeID, at now: Instant,
    into output: inout RouterOutput
  ) {
    guard let position = routes[index].requests.firstIndex(awaiting: ticket) else {
      // No request waits for this reply.
      return
    }
    let kind = routes[index].requests[position].kind
    if refusal == nil, kind.isOfReader { routes[index].lastPageAt = now }
    // Without a leader, all reads of the window would bounce from broker to broker, and slow down their election.
    if routes[index].reads == .waiting, refusal?.isRetryable ?? reply.isFromNonLeader { routes[index].reads = .paced }
    guard !routes[index].requests[position].isWithdrawn else {
      _ = routes[index].requests.remove(at: position)
      return schedule(index)
    }
    if let refusal, isWorthRetrying(refusal) {
      guard routes[index].requests[position].sentTo == broker else { return }
      routes[index].requests[position].sentTo = nil
      assert(routes[index].requests[position].openAttempts > 0, "a request that was sent has an open attempt")
      if refusal != .unknownOutcome { routes[index].requests[position].openAttempts -= 1 }
      let failsSince = routes[index].requests[position].failsSince ?? routes[index].lastPageAt
      routes[index].requests[position].failsSince = failsSince
      routes[index].requests[position].failedAt = now
      // Attached requests must keep their order, and this one would now follow later ones. A new attachment repeats all.
      if routes[index].requests[position].isAttached { detach(index, into: &output) }
      return redirect(index, refusal, from: broker, at: now, into: &output)
    }
    // A refusal would end a subscriber's stream, and it would only come back with the same read.
    if refusal == .tooManyReads || (refusal == .overloaded && kind == .pageOfReader) {
      guard routes[index].requests[position].sentTo == broker else { return }
      // The next answer or tick sends it again.
      routes[index].requests[position].sentTo = nil
      routes[index].requests[position].hasWaited = true
      routes[index].requests[position].failsSince = nil
      routes[index].reads = .paced
      return
    }
    guard let reply = routes[index].requests[position].complete(with: reply) else { return schedule(index) }
    let pending = routes[index].requests.remove(at: position)
    if routes[index].reads != .sent { schedule(index) }
    if !reply.isFromNonLeader {
      routes[index].clearLeaderless()
    } else if routes[index].leader == broker {
      // The replica knows no leader, and may have been separated from the others for long. The next request tries
      // another broker.
      routes[index].leader = nil
    }
    // Say a first attempt was stored and its reply was lost, and now the second is refused for lack of room. That
    // refusal would make the client believe that nothing has changed.
    let isUncertain =
      (refusal == .diskFull || refusal == .overloaded) && pending.openAttempts > 1 && pending.failure == .unknownOutcome
    output.replies.append(isUncertain ? pending.request.refused(.unknownOutcome, by: ShardID(index)) : reply)
  }

  // MARK: Leaders

  /// Selects the next broker after a refusal that is temporary, or that applies only to the broker that sent it.
  private mutating func redirect(
    _ index: Int, _ refusal: ShardError, from broker: NodeID, at now: Instant, into output: inout RouterOutput
  ) {
    schedule(index)
    guard routes[index].leader == nil || routes[index].leader == broker else { return }
    routes[index].nextAttemptAt = nextAttempt(after: now)
    switch refusal {
    case .notLeader(let leader?) where leader != broker:
      routes[index].leaderReachableBy = now + settings.linkTimeout
      // A known leader is tried immediately, unless two brokers refer to each other.
      if !routes[index].refusedBy.contains(leader) { routes[index].nextAttemptAt = now }
      remember(broker, index)
      changeLeader(index, to: leader, into: &output)
    case .electing, .overloaded, .tooManyReads, .invalid, .memoryFull, .userLimitReached, .split, .notDelivered: break
    case .noQuorum:
      remember(broker, index)
      // If all connected brokers report this, waiting does not help.
      routes[index].markLeaderless(at: now)
      if brokers.allSatisfy({ routes[index].refusedBy.contains($0) }) {
        routes[index].refusedBy.removeAll()
        output.replies += routes[index].refuseUnsent()
      }
      changeLeader(index, to: other(than: broker), into: &output)
    case .notLeader:
      routes[index].markLeaderless(at: now)
      changeLeader(index, to: other(than: broker), into: &output)
    case .journalFailed, .damaged, .unknownOutcome, .diskFull, .headMoved, .topicClosed, .incomplete, .feature,
      .quotaExceeded, .retryTooLate, .predecessorMissing:
      changeLeader(index, to: other(than: broker), into: &output)
    }
  }

  private mutating func remember(_ broker: NodeID, _ index: Int) {
    if !routes[index].refusedBy.contains(broker) { routes[index].refusedBy.append(broker) }
  }

  private mutating func nextAttempt(after now: Instant) -> Instant {
    now + settings.retryInterval + TimeSpan(nanoseconds: Int64(random.below(Int(settings.retryInterval.nanoseconds))))
  }

  mutating func other(than broker: NodeID) -> NodeID {
    let others = brokers.filter { $0 != broker }
    return others.isEmpty ? broker : others[random.below(others.count)]
  }

  mutating func changeLeader(_ index: Int, to leader: NodeID, into output: inout RouterOutput) {
    guard routes[index].leader != leader else { return }
    routes[index].leader = leader
    counters.leaderChanges += 1
    counters.resent += UInt64(routes[index].requeueAll(except: leader))
    if let feedOn = routes[index].feedBroker, feedOn != leader { endFeed(index, .notLeader(leader), into: &output) }
    detach(index, unlessAt: leader, into: &output)
    schedule(index)
  }

  /// Ends the feed. The edge opens it again from its last offset. That includes the changes that were not sent.
  mutating func endFeed(_ index: Int, _ refusal: ShardError, into output: inout RouterOutput) {
    routes[index].feedBroker = nil
    routes[index].changes.removeAll()
    output.replies.append(.feedEnded(ShardID(index), refusal))
  }
}

extension ShardReply {
  /// Whether this says that a request has not been executed, and may come from the way to the shard instead of the shard.
  fileprivate var isUndelivered: Bool {
    switch self {
    case .returned, .feedEnded(_, .notDelivered): true
    case .read(let answer): answer.result.refusal == .notDelivered
    case .history(let answer): answer.result.refusal == .notDelivered
    case .owned(let answer): answer.result.refusal == .notDelivered
    case .feature(let reply): if case .answer(_, .failure(.notDelivered)) = reply.content { true } else { false }
    default: false
    }
  }

  /// Whether this is a page from a replica that answers only because there is no leader.
  fileprivate var isFromNonLeader: Bool {
    if case .history(let answer) = self { return answer.isBehind }
    guard case .read(let answer) = self, case .success(let page) = answer.result else { return false }
    return page.isBehind
  }
}
