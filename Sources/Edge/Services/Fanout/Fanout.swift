internal import Clocks
internal import Core
internal import Feeds
internal import HTTP
internal import Reading

/// Delivers the messages that shards push to all subscribers on this reactor.
///
/// ```
///  push ──▶ FeedClient (cache) ──▶ trie ──▶ audiences ──▶ render once per format ──▶ streams
///                                                                                     │
///  sockets ◀── one send per subscriber, with all new messages ◀── flush per turn ◀────┘
/// ```
///
/// A delivery to a member that keeps up costs one system call and two written words. Nothing is copied, counted or
/// allocated. It is confined to its reactor.
final class Fanout {
  let host: EdgeSockets
  let edge: EdgeReactorID
  let shardCount: Int
  let limits: FanoutLimits
  let renderer: EventRenderer
  let feedClients: FeedClients
  /// The clock of each shard.
  private var clocks: [ShardClock]
  var audiences: [Audience?] = []
  private var vacantAudiences: [Int] = []
  private var audienceByKey: [Audience.Key: Int] = [:]
  private var audiencesOfSeveralShards = 0
  private var trie = FilterTrie()
  private var matched: [UInt32] = []
  /// One arena per format, so that consecutive messages of an audience are adjacent in memory.
  var arenas: [RenderArena]
  private var rendered: [RenderedRecord]
  private let singleShards: [Audience.ShardList]
  /// The cursor of the audience that is receiving a message.
  private var offsets: [Offset] = []
  private var recordNumber: UInt64 = 0
  private var scratch = ByteBuffer(capacity: 4096)
  private var id = ByteBuffer(capacity: 256)
  let vectors = UnsafeMutableBufferPointer<OutputPart>.allocate(capacity: FanoutLimits.partsPerWrite)

  var dirty: [Int] = []
  /// Audiences whose long-polls can be answered.
  var audiencesToAnswer: [Int] = []
  /// Audiences whose readers can continue.
  var audiencesToWake: [Audience] = []
  /// Audiences whose members may have received the last message of a subscription.
  var audiencesToRecheck: [Audience] = []
  /// Whether messages were deleted that the edge may have kept.
  var hasDeletions = false
  /// Audiences with readers that have not joined yet.
  private var audiencesWithReaders: [Int] = []
  var counters = FanoutCounters()
  /// The time from the acceptance of a message by its shard's leader until it was written, by format.
  var latencies: [LatencyHistogram]

  /// A record that was rendered in one format. It is valid while the record is being delivered.
  private struct RenderedRecord {
    var number: UInt64 = 0
    var body = RenderArena.Piece(start: UnsafeRawPointer(bitPattern: 1)!, count: 0, chunk: 0)
    /// The body with the ID for an audience of a single shard in front. Only for formats that contain cursors.
    var whole: RenderArena.Piece?
  }

  init(host: EdgeSockets, edge: EdgeReactorID, cluster: ClusterID, shardCount: Int, limits: FanoutLimits) {
    self.host = host
    self.edge = edge
    self.shardCount = shardCount
    self.limits = limits
    renderer = EventRenderer(cluster: cluster)
    feedClients = FeedClients(shardCount: shardCount, cacheBytes: limits.recentCacheBytes)
    clocks = (0..<shardCount).map { _ in ShardClock(at: .zero) }
    singleShards = (0..<shardCount).map { Audience.ShardList([ShardID($0)], among: shardCount) }
    arenas = EventFormat.allCases.map { _ in RenderArena() }
    rendered = EventFormat.allCases.map { _ in RenderedRecord() }
    latencies = EventFormat.allCases.map { _ in LatencyHistogram() }
  }

  var feeds: [FeedClient] {
    _read { yield feedClients.feeds }
    _modify { yield &feedClients.feeds }
  }

  deinit {
    vectors.deallocate()
    for index in arenas.indices { arenas[index].freeAll() }
  }

  // MARK: Audiences

  /// Returns the audience for `key`. If it does not exist, it is created and its filters are registered.
  func audience(_ key: Audience.Key, now: Instant) -> Audience {
    if let index = audienceByKey[key], let audience = audiences[index] { return audience }
    let index = vacantAudiences.popLast() ?? audiences.count
    let shards = ShardID.shards(of: key.filters, among: shardCount)
    let list = shards.count == 1 ? singleShards[shards[0].index] : Audience.ShardList(shards, among: shardCount)
    let audience = Audience(key: key, index: index, shards: list, now: now)
    if index == audiences.count { audiences.append(audience) } else { audiences[index] = audience }
    audienceByKey[key] = index
    if shards.count > 1 { audiencesOfSeveralShards += 1 }
    for filter in key.filters {
      trie.insert(filter, UInt32(index))
      forEachShard(of: filter) { feeds[$0].hold(filter) }
    }
    return audience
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
      guard let audience = audiences[audiencesWithReaders[index]], audience.isListedWithReaders, !audience.readers.isEmpty else {
        audiences[audiencesWithReaders[index]]?.isListedWithReaders = false
        audiencesWithReaders.swapAt(index, audiencesWithReaders.count - 1)
        audiencesWithReaders.removeLast()
        continue
      }
      body(audience)
      index += 1
    }
  }

  func forEachShard(of filter: Filter, _ body: (Int) -> Void) {
    if let shard = filter.shard(among: shardCount) { return body(shard.index) }
    for index in 0..<shardCount { body(index) }
  }

  /// Removes an audience without subscribers, and its filters.
  func removeAudience(_ audience: Audience) {
    precondition(audience.isEmpty, "the audience still has subscribers")
    audience.stream.trim(to: audience.stream.end, arena: &arenas[Int(audience.key.format.rawValue)])
    for filter in audience.key.filters {
      trie.remove(filter, UInt32(audience.index))
      forEachShard(of: filter) { feeds[$0].release(filter) }
    }
    audienceByKey[audience.key] = nil
    if audience.shards.count > 1 { audiencesOfSeveralShards -= 1 }
    audiences[audience.index] = nil
    dirty.removeAll { $0 == audience.index }
    vacantAudiences.append(audience.index)
  }

  // MARK: Delivering

  /// Whether the order of messages in different shards matters to a subscriber.
  var hasSubscribersOfSeveralShards: Bool { audiencesOfSeveralShards > 0 }

  /// The current time by the clock of the record's shard. It decides whether the record has expired.
  func time(of record: RecordView, _ shard: ShardID, now: Instant, wallTime: WallTime) -> WallTime {
    clocks[shard.index].observe(record.time, at: now)
    return clocks[shard.index].read(at: now, nodeTime: wallTime)
  }

  /// Renders the messages of one shard into the streams of the matching audiences.
  func deliver(_ push: FeedPush, now: Instant, wallTime: WallTime) {
    push.forEachRecord { deliver($0, push.shard, now: now, wallTime: wallTime) }
    feeds[push.shard.index].append(push)
  }

  /// Renders one message. The caller must add it to the shard's feed after the last one.
  func deliver(_ record: RecordView, _ shard: ShardID, now: Instant, wallTime: WallTime) {
    let wallTime = time(of: record, shard, now: now, wallTime: wallTime)
    if record.isSilent {
      if StreamChange(record)?.deletesMessages == true {
        feeds[shard.index].deleteMessages(of: record.topic, upTo: record.offset)
        hasDeletions = true
      }
      return feeds[shard.index].advance(to: record.offset)
    }
    let closed = record.flags.contains(.close) ? Filter(Topic(trusting: Bytes(copying: record.topic))) : nil
    if let closed { feeds[shard.index].close(closed) } else if record.previous == .zero { feeds[shard.index].topicBegins(record.topic) }
    // The message expired on its way.
    if record.isExpired(at: wallTime) {
      if let closed { recheckMembers(of: closed) }
      return feeds[shard.index].advance(to: record.offset)
    }
    matched.clear()
    trie.match(record.topic, into: &matched)
    recordNumber += 1
    let before = feeds[shard.index].upTo
    feeds[shard.index].advance(to: record.offset)
    for index in matched {
      guard let audience = audiences[Int(index)], audience.lastRecord != recordNumber else { continue }
      audience.lastRecord = recordNumber
      let shardIndex = Int(audience.shardIndices[shard.index])
      if !audience.parkedReaders.isEmpty { wakeParkedReaders(audience, shardIndex, before) }
      if audience.members.isEmpty, audience.waiters.isEmpty { continue }
      if audience.stream.isEmpty || audience.key.format.carriesCursor {
        offsets.clear()
        for shard in audience.shards { offsets.append(feeds[shard.index].upTo) }
      }
      if audience.stream.isEmpty {
        let current = exchange(&offsets[shardIndex], with: before)
        audience.stream.begin(at: offsets, arena: &arenas[Int(audience.key.format.rawValue)])
        offsets[shardIndex] = current
      }
      append(record, shard, to: audience, wallTime)
      audience.stream.mark(shard: shardIndex, offset: record.offset)
      if !audience.waiters.isEmpty, !audience.hasResponsesDue {
        audience.hasResponsesDue = true
        audiencesToAnswer.append(audience.index)
      }
      counters.deliveries[Int(audience.key.format.rawValue)] += audience.members.count
      counters.payloadBytes[audience.key.format.transport.rawValue] += record.payload.count * audience.members.count
      if audience.oldestUnsent == nil { audience.oldestUnsent = record.time }
      audience.lastSent = now
      if audience.key.format.carriesCursor { recordAnnouncedCursor(of: audience, now: now) }
      markDirty(audience)
      if let closed, audience.key.format.endsWithTopics, audience.key.filters.contains(closed) { audiencesToRecheck.append(audience) }
    }
  }

  /// The topic is closed, but its last message cannot be delivered, because it has expired.
  func recheckMembers(of topic: Filter) {
    for case let audience? in audiences
    where !audience.members.isEmpty && audience.key.format.endsWithTopics && audience.key.filters.contains(topic) {
      audiencesToRecheck.append(audience)
    }
  }

  /// Whether nothing can follow in a subscription, because its filters name only topics that are closed.
  func areClosed(_ filters: [Filter]) -> Bool {
    filters.allSatisfy { filter in filter.shard(among: shardCount).map { feeds[$0.index].isClosed(filter) } ?? false }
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
    if !audience.isWakeScheduled {
      audience.isWakeScheduled = true
      audiencesToWake.append(audience)
    }
  }

  private func append(_ record: RecordView, _ shard: ShardID, to audience: Audience, _ wallTime: WallTime) {
    let format = audience.key.format
    let slot = Int(format.rawValue)
    if rendered[slot].number != recordNumber {
      rendered[slot] = RenderedRecord(number: recordNumber, body: rendered[slot].body, whole: nil)
    } else if !format.carriesCursor {
      audience.stream.append(rendered[slot].body, arena: &arenas[slot])
      return
    } else if audience.shards.count == 1, let whole = rendered[slot].whole {
      audience.stream.append(whole, arena: &arenas[slot])
      return
    } else if audience.shards.count > 1 {
      // The ID differs for each audience; the rest is shared. Both are in one chunk, so the chunk size differs as well.
      id.removeAll()
      renderer.appendID(audience.shards, offsets, into: &id)
      scratch.removeAll()
      if format.isChunked {
        HTTPChunkEncoder.chunkStart(count: id.count + rendered[slot].body.count - HTTPChunkEncoder.chunkEnd.utf8CodeUnitCount, into: &scratch)
      }
      scratch.append(id.bytes)
      let head = scratch.withUnsafeBytes { arenas[slot].store($0) }
      audience.stream.append(head, arena: &arenas[slot])
      audience.stream.append(rendered[slot].body, arena: &arenas[slot])
      return
    }
    scratch.removeAll()
    if format.carriesCursor { renderer.appendID(audience.shards, offsets, into: &scratch) }
    var own = scratch.count
    renderer.appendBody(record, shard, as: format, wall: wallTime, into: &scratch)
    if format.isChunked {
      let line = HTTPChunkEncoder.chunk(from: 0, in: &scratch)
      // Without a cursor the whole chunk is identical for all audiences.
      if format.carriesCursor { own += line }
    }
    counters.renderings += 1
    let whole = scratch.withUnsafeBytes { arenas[slot].store($0) }
    rendered[slot].body = RenderArena.Piece(start: whole.start + own, count: whole.count - own, chunk: whole.chunk)
    rendered[slot].whole = audience.shards.count == 1 ? whole : nil
    audience.stream.append(whole, arena: &arenas[slot])
  }

  /// Appends a heartbeat to the audience's stream.
  func appendHeartbeat(to audience: Audience, now: Instant) {
    let cursor = cursor(of: audience)
    if audience.stream.isEmpty { audience.stream.begin(at: cursor, arena: &arenas[Int(audience.key.format.rawValue)]) }
    let isDue = !audience.key.format.carriesCursor || now - audience.announcedAt >= limits.cursorRefresh
    let moved = isDue && progress(of: audience) != audience.announcedProgress
    scratch.removeAll()
    renderer.appendHeartbeat(audience.key.format, shards: audience.shards, offsets: cursor, moved: moved, into: &scratch)
    if audience.key.format.isChunked { HTTPChunkEncoder.chunk(from: 0, in: &scratch) }
    if moved { recordAnnouncedCursor(of: audience, now: now) }
    let slot = Int(audience.key.format.rawValue)
    let piece = scratch.withUnsafeBytes { arenas[slot].store($0) }
    audience.stream.append(piece, arena: &arenas[slot])
    audience.stream.mark(shard: -1, offset: .zero)
    audience.lastSent = now
    markDirty(audience)
  }

}
