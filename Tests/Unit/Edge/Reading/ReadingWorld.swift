import Core
import Reading
import ShardAPI

/// Some shards with their feeds, and one client that reads from them. The test decides how much the client accepts.
final class ReadingWorld: ReaderClient {
  let cluster = ClusterID(1)
  var readingLimits = ReadingLimits()
  let feeds: FeedClients
  private var logs: [[Bytes]]
  /// The messages up to this offset were deleted, by shard.
  private var expired: [Int]
  private var deleted: Set<Position> = []
  private var time = WallTime(milliseconds: 0)
  /// Messages in one page.
  var pageLength = 3

  /// How many more messages the client accepts.
  var space = Int.max
  var isPoll = false
  /// Shard and offset of each message, in the order of delivery.
  private(set) var delivered: [Position] = []
  private(set) var gaps: [ReadGapInShard] = []
  private(set) var pendingReads: [(number: UInt32, read: LogReader.Read)] = []
  private(set) var readCount = 0
  private var reader: LogReader?

  struct ReadGapInShard {
    let shard: ShardID
    let gap: ReadGap
  }

  init(shards: Int, cacheBytes: Int = 1 << 20) {
    feeds = FeedClients(shardMap: ShardMap(shards), cacheBytes: cacheBytes)
    logs = [[Bytes]](repeating: [], count: shards)
    expired = [Int](repeating: 0, count: shards)
  }

  // MARK: Shards

  /// From now on, the shards push the messages that match these filters.
  func subscribe(_ filters: [Filter]) {
    for index in logs.indices {
      for filter in filters { feeds.feeds[index].hold(filter) }
      guard let change = feeds.feeds[index].change(for: EdgeLoopID(0)) else { continue }
      _ = feeds.feeds[index].handle(
        InterestReply(shard: ShardID(index), ticket: change.ticket, liveFrom: committed(index)))
    }
  }

  @discardableResult func publish(_ topic: String, in shard: Int, isPushed: Bool = true) -> Position {
    time.milliseconds += 1
    var buffer = ByteBuffer()
    RecordDraft().encode(topic: topic, payload: [UInt8](repeating: 1, count: 20), into: &buffer)
    let offset = Offset(UInt64(logs[shard].count + 1))
    buffer.withUnsafeMutableBytes {
      RecordStamp(offset: offset, previous: .zero, time: time, term: 1).stamp($0.baseAddress.unsafelyUnwrapped)
    }
    let record = buffer.freeze()
    logs[shard].append(record)
    if isPushed { feeds.feeds[shard].append(FeedPush(shard: ShardID(shard), pieces: [record], upTo: offset)) }
    return Position(ShardID(shard), offset)
  }

  /// Commits several messages at once. Like a real shard, it pushes only those that match the filter, and says how far
  /// it has looked. Returns the positions of the matching messages.
  func publish(_ topics: [String], in shard: Int, pushing filter: Filter) -> [Position] {
    let matching = topics.map { ($0, publish($0, in: shard, isPushed: false)) }.filter { topic, _ in
      Bytes(topic).withUnsafeBytes { filter.matches($0) }
    }.map(\.1)
    let pieces = matching.map { logs[shard][Int($0.offset.value) - 1] }
    feeds.feeds[shard].append(FeedPush(shard: ShardID(shard), pieces: pieces, upTo: committed(shard)))
    return matching
  }

  func expire(_ count: Int, in shard: Int) { expired[shard] = max(expired[shard], min(count, logs[shard].count)) }

  /// Deletes a topic that has only this message.
  func delete(_ topic: String, endingAt last: Position) {
    deleted.insert(last)
    Bytes(topic).withUnsafeBytes { feeds.feeds[last.shard.index].deleteMessages(of: $0, upTo: last.offset) }
  }

  func committed(_ shard: Int) -> Offset { Offset(UInt64(logs[shard].count)) }

  /// Answers the oldest read. Returns false if there is none.
  func answerRead(of reader: LogReader) -> Bool {
    guard !pendingReads.isEmpty else { return false }
    let (number, read) = pendingReads.removeFirst()
    reader.receive(page(read), forRead: number, self)
    return true
  }

  private func page(_ read: LogReader.Read) -> ReadReply.Page {
    let shard = read.shard.index
    let end = committed(shard)
    var start: Int
    switch read.start {
    case .after(let offset): start = Int(offset.value)
    case .latest: return ReadReply.Page(pieces: [], upTo: end, committed: end)
    case .topics: preconditionFailure("a reader lists no topics")
    case .earliest: start = expired[shard]
    case .time, .last, .current, .values, .state, .expiry, .entries:
      preconditionFailure("no test reads from this start")
    }
    var gap: ReadGap?
    if start < expired[shard] {
      gap = ReadGap(reason: .expired, from: Offset(UInt64(start)), to: Offset(UInt64(expired[shard])))
      start = expired[shard]
    }
    let last = min(logs[shard].count, start + pageLength)
    let found = logs[shard][start..<last].filter { record in
      record.withUnsafeBytes { bytes in
        let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
        return read.filters.contains { $0.matches(view.topic) } && !deleted.contains(Position(read.shard, view.offset))
      }
    }
    return ReadReply.Page(pieces: Array(found), upTo: Offset(UInt64(last)), committed: end, gap: gap)
  }

  /// Lets the reader continue until it has everything, or waits for the client. Returns whether it has everything.
  func run(_ reader: LogReader) -> Bool {
    self.reader = reader
    if reader.feedState == .opening { reader.feedState = .live }
    for _ in 0..<100_000 {
      if case .caughtUp = reader.advance(for: self) { return true }
      if !answerRead(of: reader), isFull { return false }
    }
    preconditionFailure("the reader does not come to an end")
  }

  // MARK: ReaderClient

  var isFull: Bool { space == 0 }
  var acceptsGap: Bool { !isPoll || delivered.isEmpty }
  func time(of record: RecordView, _ shard: ShardID) -> WallTime { time }

  func send(_ read: LogReader.Read) -> UInt32 {
    readCount += 1
    pendingReads.append((UInt32(readCount), read))
    return UInt32(readCount)
  }

  func deliver(_ record: RecordView, _ cursors: LogReader.AlignedCursors) -> Bool {
    guard space > 0 else { return false }
    space -= 1
    delivered.append(Position(cursors.shard, record.offset))
    return true
  }

  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: LogReader.AlignedCursors) -> Bool { false }
  func deliverCurrent(_ record: RecordView, _ shard: ShardID) -> Bool { true }
  func report(_ gap: SubscriptionGap) {
    if let part = gap.shardGap { gaps.append(ReadGapInShard(shard: part.shard, gap: part.gap)) }
  }
  func reportHiddenChange(under isAffected: (Filter) -> Bool) {}

  func announceStart() -> Bool { reader?.hasSubscriptions == true && reader?.announceStarts() != [] }
  func continueReading() {}
}
