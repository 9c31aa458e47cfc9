import Core
import Reading
import ShardAPI

/// Shards that split, their feeds, and one client that keeps its cursor in two ways.
final class SplittingWorld: ReaderClient {
  struct Message {
    let topic: Bytes
    let position: Position
    let record: Bytes
  }

  let cluster = ClusterID(1)
  let readingLimits = ReadingLimits()
  let feeds = FeedClients(shardMap: ShardMap(1), cacheBytes: 500)
  var chance: SeededGenerator
  var map: ShardMap { feeds.shardMap }
  private(set) var messages: [Message] = []
  private var committed = [Offset.zero]
  var expired: [ShardID: Offset] = [:]
  /// The last lost message of the filters that gaps name.
  var losses: [Filter: Offset] = [:]

  private var reader = LogReader(cursors: [])
  private(set) var reads: [(number: UInt32, read: LogReader.Read)] = []
  private var readCount: UInt32 = 0
  /// How many more messages the client accepts.
  var space = Int.max
  private(set) var delivered: [Position] = []
  private(set) var gaps: [SubscriptionGap] = []
  /// The cursor of the last message, as in an event stream.
  private(set) var sentCursor = Cursor(cluster: ClusterID(1))
  /// Made of positions, as by the client of a WebSocket.
  private(set) var builtCursor = Cursor(cluster: ClusterID(1))

  init(seed: UInt64, filters: [Filter]) {
    chance = SeededGenerator(seed: seed)
    for filter in filters { feeds.feeds[0].hold(filter) }
    openFeeds()
  }

  private func openFeeds() {
    for shard in map.all {
      guard let change = feeds[shard].change(for: EdgeLoopID(0)) else { continue }
      _ = feeds[shard].handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: committed[shard.index]))
      _ = feeds[shard].finishCatchUp()
    }
  }

  func publish(_ topic: String) {
    let shard = map.shard(of: Bytes(topic))
    let offset = committed[shard.index].next
    committed[shard.index] = offset
    var buffer = ByteBuffer()
    RecordDraft().encode(topic: topic, payload: [1], into: &buffer)
    let time = WallTime(milliseconds: Int64(messages.count))
    buffer.withUnsafeMutableBytes {
      RecordStamp(offset: offset, previous: .zero, time: time, term: 1).stamp($0.baseAddress.unsafelyUnwrapped)
    }
    let record = buffer.freeze()
    messages.append(Message(topic: Bytes(topic), position: Position(shard, offset), record: record))
    feeds[shard].append(FeedPush(shard: shard, pieces: [record], upTo: offset))
  }

  func split(_ parent: ShardID, by test: ShardMap.Test) throws {
    let offset = committed[parent.index].next
    committed[parent.index] = offset
    committed.append(offset)
    let new = try map.adding(ShardMap.Split(parent, by: test, at: offset))
    reader.split(from: map, to: new)
    feeds.split(parent, ShardID(map.count), in: new, cacheBytes: 500)
    openFeeds()
  }

  /// With several queries, the subscriptions have names.
  func connect(_ queries: [ReadQuery], followsFeeds: Bool = true) {
    reader = LogReader(
      cursors: queries.indices.map {
        LogReader.SubscriptionCursor(
          queries[$0], subscriptionID: queries.count > 1 ? "\($0)" : "", in: cluster, shardMap: map)
      })
    reader.feedState = followsFeeds ? .live : .unused
  }

  /// The cursor of a poll that ends now.
  var cursor: Cursor { cursor(after: nil) }

  private func cursor(after message: Position?) -> Cursor {
    let positions = zip(reader.shards, reader.offsets(of: reader.shards)).map { Position($0, $1) }
    var cursor = Cursor(cluster: cluster, positions: positions)
    if let message { cursor[message.shard] = message.offset }
    return Cursor(cluster: cluster, positions: map.cursorPositions(cursor.positions))
  }

  func dropPages() { reader.dropPages() }
  func indexSubscriptions() { if reader.hasSubscriptions { reader.indexLevelCursors(keepingNames: true, feeds) } }

  /// Answers one read, and lets the reader continue. Returns whether it has everything.
  @discardableResult func step() -> Bool {
    if !reads.isEmpty {
      let (number, read) = reads.remove(at: chance.below(reads.count))
      reader.receive(page(read), forRead: number, self)
    }
    return reader.advance(for: self) == .caughtUp
  }

  func finish() -> Bool {
    space = .max
    return (0..<10_000).contains { _ in step() }
  }

  private func page(_ read: LogReader.Read) -> ReadReply.Page {
    let end = committed[read.shard.index]
    let own = messages.filter { map.shard(of: $0.topic) == read.shard && read.filters.match($0.topic) }
    var start = expired[read.shard] ?? .zero
    var gap: ReadGap?
    switch read.start {
    case .after(let offset):
      let named = read.filters.filter { losses[$0, default: .zero] > offset }
      if offset < start, read.known < end { gap = ReadGap(reason: .expired, from: offset, to: start, filters: named) }
      start = max(start, offset)
    case .last(1):
      let last = own.filter { message in own.last { $0.topic == message.topic }?.position == message.position }
      return ReadReply.Page(pieces: last.map(\.record), upTo: end, committed: end)
    default: precondition(read.start == .earliest, "no test reads from this start")
    }
    let upTo = min(end, Offset(start.value + 1 + UInt64(chance.below(12))))
    var records = ByteBuffer()
    for message in own where message.position.offset > start && message.position.offset <= upTo {
      records.append(message.record)
    }
    var page = ReadReply.Page(pieces: [records.freeze()], upTo: upTo, committed: end, gap: gap)
    page.known = end
    return page
  }

  // MARK: ReaderClient

  var isFull: Bool { space == 0 }
  let acceptsGap = true
  func time(of record: RecordView, _ shard: ShardID) -> WallTime { record.time }

  func send(_ read: LogReader.Read) -> UInt32 {
    readCount += 1
    reads.append((readCount, read))
    return readCount
  }

  func deliver(_ record: RecordView, _ cursors: LogReader.AlignedCursors) -> Bool {
    guard space > 0 else { return false }
    space -= 1
    let position = map.position(cursors.shard, record.offset)
    delivered.append(position)
    builtCursor[position.shard] = position.offset
    sentCursor = cursor(after: Position(cursors.shard, record.offset))
    return true
  }

  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: LogReader.AlignedCursors) -> Bool { false }
  func deliverCurrent(_ record: RecordView, _ shard: ShardID) -> Bool { true }
  func report(_ gap: SubscriptionGap) { gaps.append(gap) }
  func reportHiddenChange(under isAffected: (Filter) -> Bool) {}

  func announceStart() -> Bool { reader.hasSubscriptions && !reader.announceStarts().isEmpty }
  func continueReading() {}
}

extension [Filter] {
  func match(_ topic: Bytes) -> Bool { topic.withUnsafeBytes { topic in contains { $0.matches(topic) } } }
}
