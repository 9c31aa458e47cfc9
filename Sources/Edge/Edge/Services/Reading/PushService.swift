internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Delivers the pushes of the shards in the order in which they arrive, for a limited time in each turn.
///
/// ```
///   pushes, replies to changes, missed pages ─▶ waiting ─ record by record ─▶ Fanout ─▶ audiences
///                                                  ▲          │
///                                                  └──────────┘ the time is used up
/// ```
///
/// All later messages wait behind one that is expensive to deliver. So `Fanout` cuts off the audiences that make it
/// expensive, and their subscribers read it in the turns of their own users.
///
/// After an interruption, the feeds read what is missing, and subscribers do not notice it.
final class PushService: EdgeService {
  /// An event that changes a feed. These events must be handled in order.
  enum Incoming {
    case stored(FeedPush)
    case unstored(FeedPush)
    /// The shard pushes the messages that match further filters.
    case interest(InterestReply)
    /// The reply to a read of the feed, and the messages in it.
    case page(ReadReply)
    case missed(FeedPush)
    /// The feed's broker or the link was lost.
    case ended(ShardID)
  }

  unowned(unsafe) let edge: EdgeLoop
  private var waiting = Queue<(incoming: Incoming, bytes: Int)>()
  private var waitingBytes = 0
  /// The shards whose `ended` waits. The router expects their feeds to begin again, so these send nothing until then.
  private var endingShards: [ShardID] = []
  private let slice: TimeSlice
  private var isTurnOver = false
  /// Whether the present call ignores the time.
  private var mustFinish = false
  /// The results of the present call.
  private var advancedShards: [ShardID] = []
  private var hasDeliveredUnstored = false

  init(_ edge: EdgeLoop) {
    self.edge = edge
    slice = TimeSlice(edge.settings.fanout.deliveryTime, clock: edge.host.readClock)
  }

  var isEmpty: Bool { waiting.isEmpty && fanout.burst.audiencesToDetach.isEmpty }
  /// Whether the publishers of this event loop should wait, long before anything is dropped.
  var isCongested: Bool { waitingBytes > settings.fanout.waitingBytes / 8 }

  func add(_ incoming: Incoming) {
    var bytes = 0
    switch incoming {
    case .stored(let push), .unstored(let push):
      counters.pushes += 1
      bytes = push.pieces.reduce(0) { $0 + $1.count }
    case .ended(let shard): endingShards.append(shard)
    case .interest, .page, .missed: break
    }
    waiting.append((incoming, bytes))
    waitingBytes += bytes
  }

  /// A split is about to change the feeds, so their messages cannot wait.
  func deliverAll() {
    mustFinish = true
    deliver()
    mustFinish = false
  }

  func deliver() {
    guard !isEmpty, !isTurnOver || mustFinish else { return }
    slice.measure {
      repeat { step() } while !isEmpty && hasTime
    }
    isTurnOver = !isEmpty
    fanout.pause(endsBurst: isEmpty)
    if exchange(&hasDeliveredUnstored, with: false) { edge.reading.unstored.pause() }
    if exchange(&fanout.hasDeletions, with: false) { edge.reading.sharedReads.removePages() }
    while let removed = fanout.removedMessages.popLast() { edge.reading.removeFromHeldPages(removed) }
    while let shard = advancedShards.popLast() { edge.reading.wakeReadersWaiting(on: shard) }
  }

  func endTurn() {
    slice.renew()
    isTurnOver = false
    // One message can be larger than the limit.
    if waitingBytes - (waiting.first?.bytes ?? 0) > settings.fanout.waitingBytes { dropAll() }
  }

  private var hasTime: Bool { mustFinish || !slice.isUsedUp }

  private func step() {
    if let audience = fanout.burst.audiencesToDetach.popLast() {
      return edge.reading.detachWithUnstored(from: audience)
    }
    switch waiting[0].incoming {
    case .stored(var push):
      // No cache may serve what has expired. The shard tells a reader which messages those are.
      if push.expiredUpTo > fanout.feeds[push.shard.index].cache.floor {
        fanout.feeds[push.shard.index].forgetPushes(upTo: push.expiredUpTo)
        fanout.hasDeletions = true
      }
      fanout.feeds[push.shard.index].removeRead(from: &push)
      let sharing = fanout.feeds[push.shard.index].isCatchingUp ? fanout.feedClients.catchingUpCount : 1
      if !fanout.feeds[push.shard.index].acceptOrHold(push, settings.reading, among: sharing) {
        // The last filter can have gone while the selections were asked about its next record.
        fanout.endSelecting()
      } else if !deliver(&push) {
        return waiting[0].incoming = .stored(push)
      }
      removeFirst()
    case .unstored(var push):
      guard deliver(unstored: &push) else { return waiting[0].incoming = .unstored(push) }
      removeFirst()
    case .missed(var push):
      guard deliver(&push) else { return waiting[0].incoming = .missed(push) }
      removeFirst()
      finishCatchUp(push.shard)
    case .interest(let reply):
      removeFirst()
      handle(reply)
    case .page(let reply):
      removeFirst()
      handle(reply)
    case .ended(let shard):
      removeFirst()
      endingShards.removeFirst()
      reopen(shard)
    }
  }

  private func reopen(_ shard: ShardID) {
    fanout.feedClients.changeFilters(of: shard) { $0.reopen() }
    host.requestImmediateTurn()
  }

  private func removeFirst() { waitingBytes -= waiting.removeFirst().bytes }

  /// Returns false if records remain in the push.
  private func deliver(_ push: inout FeedPush) -> Bool {
    let (fanout, shard, now, wallTime) = (fanout, push.shard, now, host.wallTime)
    let delivered = remove(from: &push.pieces) { fanout.deliver($0, shard, now: now, wallTime: wallTime) }
    let isComplete = push.pieces.isEmpty
    guard isComplete || !delivered.isEmpty else { return false }
    let upTo = isComplete ? push.upTo : fanout.feeds[shard.index].upTo
    fanout.feeds[shard.index].append(FeedPush(shard: shard, pieces: delivered, upTo: upTo))
    noteAdvanced(shard)
    return isComplete
  }

  private func deliver(unstored push: inout FeedPush) -> Bool {
    let (reading, shard) = (edge.reading!, push.shard)
    if !exchange(&hasDeliveredUnstored, with: true) {
      for key in reading.readersToAdvance { connections[key].map(reading.findAudienceIfWanted) }
    }
    _ = remove(from: &push.pieces) { reading.unstored.deliver($0, shard) }
    return push.pieces.isEmpty
  }

  /// Removes and returns the first records, for as long as nothing else must be done first.
  @inline(__always) private func remove(from pieces: inout [Bytes], delivering deliver: (RecordView) -> Void) -> [Bytes]
  {
    var isFirst = true
    for (index, piece) in pieces.enumerated() {
      var length = 0
      piece.withUnsafeBytes { bytes in
        for record in RecordSequence(trusting: bytes) {
          guard exchange(&isFirst, with: false) || (fanout.burst.audiencesToDetach.isEmpty && hasTime),
            fanout.askSelections(about: record, while: { hasTime })
          else { return }
          deliver(record)
          length += record.length
        }
      }
      guard length < piece.count else { continue }
      let delivered = Array(pieces[..<index]) + (length > 0 ? [piece.slice(0..<length)] : [])
      pieces.replaceSubrange(...index, with: [piece.slice(length..<piece.count)])
      return delivered
    }
    return exchange(&pieces, with: [])
  }

  private func noteAdvanced(_ shard: ShardID) { if !advancedShards.contains(shard) { advancedShards.append(shard) } }

  /// The shards send more than this event loop can deliver. A feed that reads gets only as much as it asks for.
  private func dropAll() {
    var shards = Set(exchange(&endingShards, with: []))
    let droppedBefore = counters.unstoredDropped
    while let incoming = waiting.first?.incoming {
      removeFirst()
      switch incoming {
      case .stored(let push), .missed(let push): shards.insert(push.shard)
      case .interest(let reply): shards.insert(reply.shard)
      case .page(let reply): shards.insert(reply.shard)
      case .ended: break
      case .unstored(let push): counters.unstoredDropped += push.recordCount
      }
    }
    fanout.pause(endsBurst: true)
    shards.forEach(reopen)
    host.requestImmediateTurn()
    if counters.unstoredDropped > droppedBefore { edge.unstoredMessagesWereDropped() }
  }

  // MARK: Filters

  /// Sends the changes of filters, and the reads that the feeds need.
  func flushFeeds() {
    guard fanout.feedClients.hasRequests else { return }
    let sharing = fanout.feedClients.catchingUpCount
    for index in fanout.feeds.indices where !endingShards.contains(ShardID(index)) {
      if let change = fanout.feeds[index].change(for: id, atMost: settings.reading.filtersPerChange) {
        ask(ShardID(index), change)
      }
      if fanout.feeds[index].hasChange { host.requestImmediateTurn() }
      // The next page begins where this one ends.
      if case .missed(let push) = waiting.first?.incoming, push.shard.index == index { continue }
      if let read = fanout.feeds[index].nextCatchUpRead(for: id, settings.reading, among: sharing, at: now) {
        ask(ShardID(index), read)
      }
    }
  }

  private func handle(_ reply: InterestReply) {
    for topic in reply.closed { fanout.noteClosed(topic) }
    if fanout.feeds[reply.shard.index].handle(reply) { return noteAdvanced(reply.shard) }
    for topic in reply.closed { fanout.recheckMembers(of: topic) }
    finishCatchUp(reply.shard)
  }

  // MARK: Catching up after an interruption

  private func handle(_ reply: ReadReply) {
    let index = reply.shard.index
    switch fanout.feeds[index].handleCatchUpReply(reply, at: now) {
    case .failed: break
    case .page(let push):
      counters.reads += 1
      if case .success(let page) = reply.result, page.hidesChange { fanout.reportHiddenChange(in: reply.shard) }
      fanout.hasDeletions = true
      waiting.insert((.missed(push), 0), at: 0)
    case .expired:
      // Each subscriber reads on from its own offset, because that is where its gap starts.
      for case let audience? in fanout.audiences where audience.shardIndices[index] >= 0 {
        edge.reading.detachSubscribers(of: audience)
      }
      fanout.feeds[index].abandonCatchUp()
      fanout.hasDeletions = true
      finishCatchUp(reply.shard)
    }
  }

  private func finishCatchUp(_ shard: ShardID) {
    if let page = fanout.feeds[shard.index].removeHeldAsPage() { return waiting.insert((.missed(page), 0), at: 0) }
    guard let held = fanout.feeds[shard.index].finishCatchUp() else { return }
    if let last = held.last {
      waiting.insert((.stored(FeedPush(shard: shard, pieces: held.flatMap(\.pieces), upTo: last.upTo)), 0), at: 0)
    }
    noteAdvanced(shard)
  }
}
