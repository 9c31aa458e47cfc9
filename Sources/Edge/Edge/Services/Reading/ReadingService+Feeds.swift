internal import Clocks
internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Delivers what the shards push. After an interruption, the feeds read what is missing, and subscribers do not notice
/// it.
extension ReadingService {
  // MARK: Pushes

  func receive(_ push: FeedPush) {
    counters.pushes += 1
    if !push.pieces.isEmpty { catchUpBudget.noteLiveMessage(at: now) }
    guard fanout.feeds[push.shard.index].acceptOrHold(push) else { return }
    pushes.add(push, at: now, wallTime: host.wallTime)
  }

  func receive(unstored push: FeedPush) {
    counters.pushes += 1
    catchUpBudget.noteLiveMessage(at: now)
    unstored.add(push)
    hasUnstored = true
  }

  /// A shard pushes the messages that match further filters.
  func receive(_ reply: InterestReply) {
    deliverPushes(before: reply.shard)
    for topic in reply.closed { fanout.noteClosed(topic) }
    if fanout.feeds[reply.shard.index].handle(reply) { return wakeReadersWaiting(on: reply.shard) }
    for topic in reply.closed { fanout.recheckMembers(of: topic) }
    finishFeedCatchUp(reply.shard)
  }

  func feedEnded(_ shard: ShardID) {
    deliverPushes(before: shard)
    fanout.feedClients.changeFilters(of: shard) { $0.reopen() }
  }

  func pushTimerFired() {
    isPushTimerSet = false
    deliverPushes(in: .complete)
  }

  /// The feed of this shard is about to change, so its messages cannot wait.
  private func deliverPushes(before shard: ShardID) {
    if pushes.holdsMessages(of: shard) { deliverPushes(in: .arrived) }
  }

  /// Delivers the messages that shards have pushed, in the order in which they were published.
  func deliverPushes(in order: PushSequencer.Order) {
    if hasUnstored { return deliverWithUnstored(in: order) }
    guard !pushes.isEmpty else { return }
    fanout.beginBurst()
    deliverStored(in: order) { _, _ in }
    fanout.endBurst()
  }

  @inline(never) private func deliverWithUnstored(in order: PushSequencer.Order) {
    for key in readersToAdvance { if let connection = connections[key] { findAudienceIfWanted(of: connection) } }
    let unstored = unstored
    fanout.beginBurst()
    if !pushes.isEmpty {
      deliverStored(in: order) { shard, record in unstored.deliver(before: record.offset, of: shard) }
    }
    hasUnstored = unstored.deliverAll { pushes.holdsMessages(of: $0) }
    fanout.endBurst()
    unstored.endBurst()
  }

  @inline(__always) private func deliverStored(in order: PushSequencer.Order, beforeEach: (ShardID, RecordView) -> Void)
  {
    let fanout = fanout
    let now = now
    let wallTime = host.wallTime
    let delivered = pushes.deliver(at: now, in: fanout.hasSubscribersOfSeveralShards ? order : .byShard) {
      shard, record in
      beforeEach(shard, record)
      fanout.deliver(record, shard, now: now, wallTime: wallTime)
      if !fanout.cutOffAudiences.isEmpty { detachCutOffSubscribers() }
    }
    if fanout.hasDeletions {
      fanout.hasDeletions = false
      sharedReads.removePages()
    }
    for push in delivered {
      fanout.feeds[push.shard.index].append(push)
      wakeReadersWaiting(on: push.shard)
    }
    if let deadline = pushes.deadline, !isPushTimerSet {
      isPushTimerSet = true
      _ = host.schedule(TimerKey(PollToken(kind: EdgeReactor.pushTimer).rawValue), at: deadline)
    }
  }

  /// They are not slow, so they keep receiving unstored messages.
  @inline(never) func detachCutOffSubscribers() {
    while let audience = fanout.cutOffAudiences.popLast() { detachWithUnstored(from: audience) }
  }

  /// Gives readers to the members, and to the polls that have new messages.
  func detachWithUnstored(from audience: Audience) {
    var previous: (position: UInt64, rest: SharedBody?)?
    for key in audience.members.map(\.connection) {
      guard let connection = connections[key] else { continue }
      if audience.stream.hasUnstored { takeRest(of: audience, along: connection, &previous) }
      readIndividually(connection)
      findAudienceIfWanted(of: connection)
    }
    edge.polls.readForWaiters(of: audience)
  }

  /// The first member at a position pays for a copy of the rest of the stream, and the others share a second one.
  private func takeRest(
    of audience: Audience, along connection: Connection, _ previous: inout (position: UInt64, rest: SharedBody?)?
  ) {
    let range = audience.members[connection.memberIndex].position..<audience.stream.end
    guard previous?.position == range.lowerBound else {
      // The budget cannot wait for the end of the turn, because there can be thousands of these copies.
      guard !edge.memory.isOverdrawn(connection) else {
        return connection.wantsNewest ? edge.memory.disconnect(connection) : fallBehind(connection)
      }
      keepUnstored(connection)
      if audience.members[connection.memberIndex].position == range.upperBound { previous = (range.lowerBound, nil) }
      return
    }
    let rest = previous?.rest ?? audience.stream.copy(of: range)
    previous?.rest = rest
    connection.output.append(rest)
    connection.scheduleWrite()
    audience.members[connection.memberIndex].position = range.upperBound
  }

  /// Sends the changes of filters, and the reads that the feeds need.
  func flushFeeds() {
    guard fanout.feedClients.hasRequests else { return }
    for index in fanout.feeds.indices {
      while let change = fanout.feeds[index].change(for: id) { ask(ShardID(index), change) }
      if let read = fanout.feeds[index].nextCatchUpRead(for: id, maximumBytes: settings.reading.pageBytes) {
        ask(ShardID(index), read)
      }
    }
  }

  // MARK: Catching up after an interruption

  /// Handles a reply to a read that the feed itself has sent. Returns false if the reply belongs to someone else.
  func handleFeedCatchUp(_ reply: ReadReply) -> Bool {
    let index = reply.shard.index
    switch fanout.feeds[index].handleCatchUpReply(reply) {
    case .unrelated: return false
    case .failed: return true
    case .page(let push):
      counters.reads += 1
      fanout.deliver(push, now: now, wallTime: host.wallTime)
    case .expired:
      // Each subscriber reads on from its own offset, because that is where its gap starts.
      for case let audience? in fanout.audiences where audience.shardIndices[index] >= 0 {
        detachSubscribers(of: audience)
      }
      fanout.feeds[index].abandonCatchUp()
    }
    finishFeedCatchUp(reply.shard)
    return true
  }

  func finishFeedCatchUp(_ shard: ShardID) {
    guard let pushes = fanout.feeds[shard.index].finishCatchUp() else { return }
    for push in pushes { fanout.deliver(push, now: now, wallTime: host.wallTime) }
    wakeReadersWaiting(on: shard)
  }

  func detachSubscribers(of audience: Audience) {
    unpark(audience)
    for key in audience.members.map(\.connection) { if let connection = connections[key] { fallBehind(connection) } }
    for key in audience.waiters.map(\.connection) {
      if let connection = connections[key] { connection.finishPoll() }
    }
  }
}
