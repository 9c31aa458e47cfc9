internal import Clocks
internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Delivers the messages that shards push to all subscribers on this event loop.
///
/// ```
///  push ──▶ FeedClient (cache) ──▶ trie ──▶ audiences ──▶ render once per format ──▶ streams
///                                                                                     │
///  sockets ◀── one send per subscriber, with all new messages ◀── flush per turn ◀────┘
/// ```
///
/// A delivery to a member that keeps up costs one system call and two written words. Nothing is copied, counted or
/// allocated. It is confined to its event loop.
final class Fanout {
  let host: any EdgeHost
  let sockets: EdgeSockets
  private(set) var shardMap: ShardMap
  let limits: FanoutLimits
  let renderer: EventRenderer
  let feedClients: FeedClients
  /// The clock of each shard.
  private var clocks: [ShardClock]
  var isNodeTimeUsable = true
  var observer: (any ClientObserver)?
  /// See `PublisherCommands`.
  private var publishers: [UInt32: Connection] = [:]
  var audiences: [Audience?] = []
  var vacantAudiences: [Int] = []
  /// The abandoned audiences whose filters are still being removed. No other audience may get their index.
  var unregistering: Set<Int> = []
  /// Finds an audience by its format and filters.
  private var distinctAudiences: Set<Audience> = []
  var filterSets: FilterSets
  var selections = Selections()
  var trie = FilterTrie()
  var matched: [UInt32] = []
  private var formats = [RenderedMessages(NoEventEncoder(), Transport("", index: 0))]
  private var singleShards: [Audience.ShardList]
  private var recordNumber: UInt64 = 0
  private var scratch = ByteBuffer(capacity: 4096)
  let vectors = UnsafeMutableBufferPointer<OutputPart>.allocate(capacity: FanoutLimits.partsPerWrite)

  var dirty: [Int] = []
  /// Audiences whose waiting polls can be answered.
  var audiencesToAnswer: [Int] = []
  /// Audiences whose readers can continue.
  var audiencesToWake: [Audience] = []
  /// Audiences whose members may have received the last message of a subscription, or no longer need their selection.
  var audiencesToRecheck: [Audience] = []
  var burst: Burst
  /// Whether messages were deleted that the edge may still have in a cache.
  var hasDeletions = false
  /// The messages that were removed, and that readers may still have in their pages.
  var removedMessages: [Position] = []
  /// Audiences with readers that have not joined yet.
  private var audiencesWithReaders: [Int] = []
  var counters = FanoutCounters()

  init(host: any EdgeHost, sockets: EdgeSockets, cluster: ClusterID, shardMap: ShardMap, limits: FanoutLimits) {
    self.host = host
    self.sockets = sockets
    self.shardMap = shardMap
    self.limits = limits
    filterSets = FilterSets(limits)
    burst = Burst(time: TimeSlice(limits.burstTime, clock: host.readClock))
    renderer = EventRenderer(cluster: cluster, shardMap: shardMap)
    feedClients = FeedClients(shardMap: shardMap, cacheBytes: limits.cacheBytes(shards: shardMap.count))
    clocks = (0..<shardMap.count).map { _ in ShardClock(at: .zero) }
    singleShards = (0..<shardMap.count).map { Audience.ShardList([ShardID($0)], among: shardMap.count) }
  }

  /// The formats must be added in the order of the registry.
  func addFormat(_ encoder: any EventEncoder, of transport: Transport) {
    formats.append(RenderedMessages(encoder, transport))
  }

  subscript(format: EventFormat) -> RenderedMessages { formats[Int(format.index)] }

  var audienceCount: Int { audiences.count - vacantAudiences.count }
  var renderings: Int { formats.reduce(0) { $0 + $1.count } }

  var feeds: [FeedClient] {
    _read { yield feedClients.feeds }
    _modify { yield &feedClients.feeds }
  }

  deinit { vectors.deallocate() }

  // MARK: Audiences

  /// Returns the audience for filters that are sorted and distinct. If it does not exist, it is created and its filters
  /// are registered.
  func audience(_ format: EventFormat, _ filters: [Filter], now: Instant) -> Audience {
    let index = vacantAudiences.last ?? audiences.count
    let list = list(of: shardMap.shards(of: filters))
    let (isNew, audience) = distinctAudiences.insert(Audience(format, filters, index: index, shards: list, now: now))
    guard isNew else { return audience }
    insert(audience)
    filterSets.count(shared: audience, times: 1)
    if format.selection != nil { selections.count += 1 }
    for filter in filters { register(filter, for: audience) }
    return audience
  }

  /// Returns a new audience for one client, without filters.
  func makeOwnAudience(countsRepetitions: Bool, now: Instant) -> Audience {
    let audience = Audience(
      .individual, [], index: vacantAudiences.last ?? audiences.count, shards: singleShards[0], now: now)
    audience.own = OwnFilters(countsRepetitions: countsRepetitions, shardMap: shardMap)
    insert(audience)
    return audience
  }

  private func insert(_ audience: Audience) {
    if vacantAudiences.popLast() == nil { audiences.append(audience) } else { audiences[audience.index] = audience }
  }

  func setShards(of audience: Audience, to shards: [ShardID]) { audience.shardList = list(of: shards) }

  private func list(of shards: [ShardID]) -> Audience.ShardList {
    shards.count == 1 ? singleShards[shards[0].index] : Audience.ShardList(shards, among: shardMap.count)
  }

  /// The audiences of the parent continue in the halves that have their topics, with their members and streams.
  func split(_ parent: ShardID, _ child: ShardID, in map: ShardMap) {
    shardMap = map
    renderer.shardMap = map
    feedClients.split(parent, child, in: map, cacheBytes: limits.cacheBytes(shards: map.count))
    clocks.append(clocks[parent.index])
    singleShards = map.all.map { Audience.ShardList([$0], among: map.count) }
    for case let audience? in audiences {
      let before = audience.shardIndices
      audience.own?.split(in: map)
      setShards(of: audience, to: audience.own?.shards ?? shards(of: audience, afterSplitOf: parent, child))
      let sources = audience.shards.map { Int(before[($0 == child ? parent : $0).index]) }
      audience.stream.renumberShards(from: sources, cursor: cursor(of: audience))
      if let offsets = audience.parkedOffsets { audience.parkedOffsets = sources.map { offsets[$0] } }
    }
  }

  /// The audience's shards after a split. The search stops at the first filter that overlaps each half.
  private func shards(of audience: Audience, afterSplitOf parent: ShardID, _ child: ShardID) -> [ShardID] {
    guard audience.shardIndices[parent.index] >= 0 else { return audience.shards }
    func overlaps(_ shard: ShardID) -> Bool { audience.filters.contains { shardMap.overlaps($0, shard) } }
    var shards = overlaps(parent) ? audience.shards : audience.shards.filter { $0 != parent }
    if overlaps(child) { shards.append(child) }
    return shards
  }

  func register(_ filter: Filter, for audience: Audience) {
    counters.filterChanges += 1
    trie.insert(filter, UInt32(audience.index))
    for shard in shardMap.shards(of: filter) { feedClients.changeFilters(of: shard) { $0.hold(filter) } }
  }

  func unregister(_ filter: Filter, for audience: Audience) {
    counters.filterChanges += 1
    trie.remove(filter, UInt32(audience.index))
    for shard in shardMap.shards(of: filter) { feedClients.changeFilters(of: shard) { $0.release(filter) } }
  }

  func hasAudience(_ format: EventFormat, _ filters: [Filter]) -> Bool {
    distinctAudiences.contains(Audience(format, filters, index: 0, shards: singleShards[0], now: .zero))
  }

  /// Adds a reader that will join `audience`.
  func addReader(to audience: Audience, _ reader: SlotKey) {
    audience.readers.append(reader)
    if !audience.isListedWithReaders {
      audience.isListedWithReaders = true
      audiencesWithReaders.append(audience.index)
    }
  }

  func forEachAudienceWithReaders(_ body: (Audience) -> Void) {
    var index = 0
    while index < audiencesWithReaders.count {
      guard let audience = audiences[audiencesWithReaders[index]], audience.isListedWithReaders,
        !audience.readers.isEmpty
      else {
        audiences[audiencesWithReaders[index]]?.isListedWithReaders = false
        audiencesWithReaders.swapAt(index, audiencesWithReaders.count - 1)
        audiencesWithReaders.removeLast()
        continue
      }
      body(audience)
      index += 1
    }
  }

  /// Removes an audience without subscribers, and its filters.
  func removeAudience(_ audience: Audience) {
    precondition(audience.isEmpty, "the audience still has subscribers")
    audience.stream.trim(to: audience.stream.end, arena: &self[audience.format].arena)
    for filter in audience.filters { unregister(filter, for: audience) }
    filterSets.count(shared: audience, times: -1)
    if distinctAudiences.remove(audience)?.format.selection != nil { selections.count -= 1 }
    audiences[audience.index] = nil
    if exchange(&audience.isDirty, with: false) { dirty.removeAll { $0 == audience.index } }
    if !unregistering.contains(audience.index) { vacantAudiences.append(audience.index) }
  }

  // MARK: Delivering

  /// The current time by the clock of the record's shard. It decides whether the record has expired.
  func time(of record: RecordView, _ shard: ShardID, now: Instant, wallTime: WallTime) -> WallTime {
    clocks[shard.index].observe(record.time, at: now)
    // The node's time is not stored in the shard's clock. It can jump back, and the shard may never have reached it.
    let shardTime = clocks[shard.index].read(at: now, nodeTime: nil)
    return isNodeTimeUsable ? max(shardTime, wallTime) : shardTime
  }

  /// Renders one message. The caller must add it to the shard's feed after the last one.
  func deliver(_ record: RecordView, _ shard: ShardID, now: Instant, wallTime: WallTime) {
    let wallTime = time(of: record, shard, now: now, wallTime: wallTime)
    if record.isSilent {
      if TopicChange(record)?.effect == .delete {
        feeds[shard.index].deleteMessages(of: record.topic, upTo: record.previous)
        hasDeletions = true
      } else if let removal = MessageRemoval(in: record) {
        feeds[shard.index].forgetPushes(upTo: removal.offset)
        removedMessages.append(Position(shard, removal.offset))
        hasDeletions = true
      }
      guard record.isDeletion else { return feeds[shard.index].advance(to: record.offset) }
      feeds[shard.index].noteDeletion(at: now)
    }
    let closed = record.flags.contains(.close) ? Filter(Topic(trusting: Bytes(copying: record.topic))) : nil
    if let closed {
      feeds[shard.index].close(closed)
      noteClosed(closed)
    } else if record.previous == .zero {
      feeds[shard.index].topicBegins(record.topic)
    }
    // The message expired on its way.
    if record.isExpired(at: wallTime) {
      if let closed { recheckMembers(of: closed) }
      if record.hidesChange(at: wallTime) { reportHiddenChange(by: record, shard) }
      return feeds[shard.index].advance(to: record.offset)
    }
    if !publishers.isEmpty { detachPublisher(of: record) }
    matched.clear()
    trie.match(record.topic, into: &matched)
    recordNumber += 1
    let before = feeds[shard.index].upTo
    feeds[shard.index].advance(to: record.offset)
    let isOverloaded = burst.time.isUsedUp
    if isOverloaded { removeMatches(that: &burst.isFinished.withStored) }
    measuredIfCrowded {
      append(record, shard, after: before, closed: closed, isOverloaded, now: now, wallTime: wallTime)
    }
  }

  @inline(__always) private func measuredIfCrowded(_ work: () -> Void) {
    if matched.count > limits.fewAudiences { burst.time.measure(work) } else { work() }
  }

  private func append(
    _ record: RecordView, _ shard: ShardID, after before: Offset, closed: Filter?, _ isOverloaded: Bool, now: Instant,
    wallTime: WallTime
  ) {
    let isDeletion = record.isSilent
    for index in matched {
      guard let audience = audiences[Int(index)], audience.lastRecord != recordNumber else { continue }
      if isDeletion, !audience.format.followsValues { continue }
      audience.lastRecord = recordNumber
      let shardIndex = Int(audience.shardIndices[shard.index])
      if audience.hasParkedReaders { wakeParkedReaders(audience, shardIndex, before) }
      if audience.members.isEmpty, !audience.hasWaiters {
        // Discard what the last member left unsent. This message is not appended, so the stream would have a gap, and
        // the next member could not compute its cursor from it.
        if !audience.stream.isEmpty {
          audience.stream.trim(to: audience.stream.end, arena: &self[audience.format].arena)
        }
        if isOverloaded { burst.isFinished.withStored[Int(index)] = true }
        continue
      }
      let rendered = self[audience.format]
      if let closed, rendered.encoder.endsWithTopics, audience.has(closed) { audiencesToRecheck.append(audience) }
      guard selections.includes(record, in: audience) else { continue }
      if audience.format.selection != nil { noteEndOfSelection(at: record, shard, in: audience) }
      let shards = audience.shards
      if audience.stream.isEmpty {
        audience.stream.begin(shards: shards.count, arena: &rendered.arena) {
          $0 == shardIndex ? before : feeds[shards[$0].index].upTo
        }
      }
      rendered.append(
        record, shard, number: recordNumber, at: wallTime,
        cursor: { renderer.cursor(shards: shards.count) { Position(shards[$0], feeds[shards[$0].index].upTo) } },
        to: audience)
      audience.stream.mark(shard: shardIndex, offset: record.offset)
      noteAppended(record, to: audience, rendered)
      audience.lastSent = now
      if rendered.carriesCursor { recordAnnouncedCursor(of: audience, now: now) }
      markDirty(audience)
      if isOverloaded { cutOffAfterBurst(audience) }
    }
  }

  @inline(never) private func detachPublisher(of record: RecordView) { publishers[record.publisher]?.leaveStream() }

  /// Call this before any subscriber can join or park. A burst ends when no message waits.
  func pause(endsBurst: Bool) {
    burst.pause()
    guard endsBurst else { return }
    burst.end().forEach(wakeReaders)
    endSelecting()
  }

  @inline(never) private func removeMatches(that isFinished: inout [Bool]) {
    isFinished += repeatElement(false, count: audiences.count - isFinished.count)
    matched.removeAll { [isFinished] in isFinished[Int($0)] }
  }

  @inline(never) private func cutOffAfterBurst(_ audience: Audience) {
    let subscribers = audience.members.count + audience.waiters.count
    let appended = burst.add(messages: matched.count > limits.fewAudiences ? 1 : 0, to: audience)
    if max(appended, audience.stream.markCount) >= limits.burstPerSubscriber * subscribers { burst.cutOff(audience) }
  }

  /// Skips the audience for the remaining unstored messages of this burst, which its readers fetch themselves.
  func readersHaveCursors(in audience: Audience) {
    guard audience.members.isEmpty, !audience.hasWaiters, audience.index < burst.isFinished.withUnstored.count else {
      return
    }
    burst.isFinished.withUnstored[audience.index] = true
  }

  /// Renders an unstored message, and adds the matching audiences that have readers to `withReaders`.
  func deliver(unstored record: RecordView, _ shard: ShardID, withReaders: inout [Audience]) {
    if !publishers.isEmpty { detachPublisher(of: record) }
    matched.clear()
    trie.match(record.topic, into: &matched)
    recordNumber += 1
    let isOverloaded = burst.time.isUsedUp
    if isOverloaded { removeMatches(that: &burst.isFinished.withUnstored) }
    measuredIfCrowded { append(unstored: record, shard, isOverloaded, withReaders: &withReaders) }
  }

  private func append(
    unstored record: RecordView, _ shard: ShardID, _ isOverloaded: Bool, withReaders: inout [Audience]
  ) {
    for index in matched {
      guard let audience = audiences[Int(index)], audience.lastRecord != recordNumber else { continue }
      audience.lastRecord = recordNumber
      if audience.hasReaders { withReaders.append(audience) }
      if audience.members.isEmpty, !audience.hasWaiters {
        if isOverloaded, !audience.hasReaders { burst.isFinished.withUnstored[Int(index)] = true }
        continue
      }
      guard selections.includes(record, in: audience) else { continue }
      let rendered = self[audience.format]
      let shards = audience.shards
      if audience.stream.isEmpty {
        audience.stream.begin(shards: shards.count, arena: &rendered.arena) { feeds[shards[$0].index].upTo }
      }
      rendered.append(unstored: record, shard, number: recordNumber, to: audience)
      audience.stream.mark(shard: AudienceStream.unstored, offset: .zero)
      // Leave `lastSent` unchanged: unstored messages carry no cursor, so the members still need heartbeats.
      noteAppended(record, to: audience, rendered)
      markDirty(audience)
      if isOverloaded { cutOffAfterBurst(audience) }
    }
  }

  @inline(__always) private func noteAppended(_ record: RecordView, to audience: Audience, _ rendered: RenderedMessages)
  {
    answerWaitersSoon(of: audience)
    rendered.transport.deliveries += audience.members.count
    rendered.transport.payloadBytes += record.payload.count * audience.members.count
    if audience.stream.oldestUnsent == nil { audience.stream.oldestUnsent = record.time }
    if observer != nil { observe(record, in: audience) }
  }

  @inline(__always) private func answerWaitersSoon(of audience: Audience) {
    guard audience.hasWaiters, !audience.hasResponsesDue else { return }
    audience.hasResponsesDue = true
    audiencesToAnswer.append(audience.index)
  }

  /// Call this before the feed advances to the record.
  @inline(never) private func reportHiddenChange(by record: RecordView, _ shard: ShardID) {
    var found: [UInt32] = []
    trie.match(record.topic, into: &found)
    for index in found.distinct {
      guard let audience = audiences[Int(index)] else { continue }
      appendStale(to: audience, shard, at: record.offset) { $0.matches(record.topic) }
    }
  }

  /// A feed has missed a change, and its shard does not say of which topic.
  func reportHiddenChange(in shard: ShardID) {
    for case let audience? in audiences where audience.shardIndices[shard.index] >= 0 {
      appendStale(to: audience, shard, at: feeds[shard.index].upTo) { shardMap.overlaps($0, shard) }
    }
  }

  /// This is for the members and waiters. The audience's readers meet the change in the recent pushes, or in a page.
  private func appendStale(to audience: Audience, _ shard: ShardID, at offset: Offset, for isAffected: (Filter) -> Bool)
  {
    guard audience.format.followsValues, !audience.members.isEmpty || audience.hasWaiters else { return }
    let rendered = self[audience.format]
    let cursor = cursor(of: audience)
    if audience.stream.isEmpty { audience.stream.begin(shards: cursor.count, arena: &rendered.arena) { cursor[$0] } }
    scratch.removeAll()
    let filters = audience.own.map { Array($0.all) } ?? audience.filters
    rendered.encoder.appendStale(filters.filter(isAffected), into: &scratch)
    audience.stream.append(scratch.withUnsafeBytes { rendered.arena.store($0) }, arena: &rendered.arena)
    audience.stream.mark(shard: Int(audience.shardIndices[shard.index]), offset: offset)
    answerWaitersSoon(of: audience)
    markDirty(audience)
  }

  @inline(never) private func observe(_ record: RecordView, in audience: Audience) {
    if !audience.members.isEmpty {
      observer?.delivered(record, toStreamOf: audience.members.count) { $0.connection.audience === audience }
    }
  }

  /// Notes a closed topic in the private audiences that subscribe to it. When such a client has caught up, it checks
  /// only the noted topics.
  func noteClosed(_ topic: Filter) {
    var found: [UInt32] = []
    topic.bytes.withUnsafeBytes { trie.match($0, into: &found) }
    for index in found {
      if let own = audiences[Int(index)]?.own, own.countsRepetitions, own.contains(topic) {
        own.possiblyClosed.insert(topic)
      }
    }
  }

  /// Schedules a check of the subscribers of a closed topic whose closing message expired before it could be delivered.
  func recheckMembers(of topic: Filter) {
    for case let audience? in audiences
    where !audience.members.isEmpty && self[audience.format].encoder.endsWithTopics && audience.has(topic) {
      audiencesToRecheck.append(audience)
    }
  }

  /// Whether nothing can follow in a subscription, because its filters name only topics that are closed.
  func areClosed(_ filters: [Filter]) -> Bool {
    filters.allSatisfy { !$0.hasWildcard && feeds[shardMap.shard(of: $0.bytes).index].isClosed($0) }
  }

  func markDirty(_ audience: Audience) {
    audience.startPass()
    if !audience.isDirty {
      audience.isDirty = true
      dirty.append(audience.index)
    }
  }

  /// Parked readers have everything before this message, which is the first one that matches their filters.
  private func wakeParkedReaders(_ audience: Audience, _ shardIndex: Int, _ before: Offset) {
    if audience.parkedOffsets == nil {
      var cursor = cursor(of: audience)
      cursor[shardIndex] = before
      audience.parkedOffsets = cursor
    }
    wakeReaders(of: audience)
  }

  func wakeReaders(of audience: Audience) {
    if !exchange(&audience.isWakeScheduled, with: true) { audiencesToWake.append(audience) }
  }

  /// Appends a heartbeat to the audience's stream.
  func appendHeartbeat(to audience: Audience, now: Instant) {
    let rendered = self[audience.format]
    let cursor = cursor(of: audience)
    if audience.stream.isEmpty { audience.stream.begin(shards: cursor.count, arena: &rendered.arena) { cursor[$0] } }
    let isDue = !rendered.carriesCursor || now - audience.announcedAt >= limits.cursorRefresh
    let hasMoved = isDue && progress(of: audience) != audience.announcedProgress
    scratch.removeAll()
    rendered.encoder.appendHeartbeat(
      hasMoved ? zip(audience.shards, cursor).map { Position($0, $1) } : nil, into: &scratch)
    if hasMoved { recordAnnouncedCursor(of: audience, now: now) }
    audience.stream.append(scratch.withUnsafeBytes { rendered.arena.store($0) }, arena: &rendered.arena)
    audience.stream.mark(shard: AudienceStream.heartbeat, offset: .zero)
    audience.lastSent = now
    markDirty(audience)
  }
}

struct FanoutCounters {
  var writes = 0
  var bytes = 0
  /// Filters that were added to audiences, or removed from them.
  var filterChanges = 0
}

/// The placeholder encoder of `EventFormat.individual`, whose clients share no stream. It must never render a message.
private final class NoEventEncoder: EventEncoder {
  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    preconditionFailure("individually served clients have no shared stream")
  }
}

extension Fanout: PublisherCommands {
  func claim(_ number: UInt32, for client: Client) -> Bool {
    guard publishers[number] == nil else { return false }
    publishers[number] = client.connection
    return true
  }

  func release(_ number: UInt32) { publishers[number] = nil }
}
