internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Delivers the unstored messages that shards push, each at its place among the stored ones of its shard.
///
/// ```
///   push ─▶ after the earlier stored messages ─┬─▶ members, long-polls: the stream of their audience
///                                              ├─▶ parked readers: at once
///                                              ├─▶ other readers: their UnstoredBacklog
///                                              └─▶ the rest of a burst that is too large: RecentUnstored
/// ```
final class UnstoredService: EdgeService {
  /// See `FanoutLimits.messagesBesideBurst`.
  private static let bytesPerMessageBesideBurst = 16 << 10

  private enum Way { case atOnce, backlog, cursor }

  unowned(unsafe) let edge: EdgeLoop
  private var withReaders: [Audience] = []
  private var lastNumber: UInt64 = 0
  /// It exists for as long as a client has a cursor into it.
  private weak var recent: RecentUnstored?
  /// By the index of an audience, its messages in this round of a burst that is too large. For lookups only.
  private var besideBurst: [Int: Int] = [:]
  private var roundStart: UInt64 = 0

  init(_ edge: EdgeLoop) { self.edge = edge }

  /// Continues with a newer map.
  func use(_ map: ShardMap) { recent?.use(map) }

  func deliver(_ record: RecordView, _ shard: ShardID) {
    lastNumber += 1
    fanout.deliver(unstored: record, shard, withReaders: &withReaders)
    // All backlogs share one copy.
    var copy: Bytes?
    if !withReaders.isEmpty { fanout.burst.time.measure { offerToReaders(record, shard, &copy) } }
    recent?.append(message(record, shard, &copy, isReplaceable: false))
  }

  private func offerToReaders(_ record: RecordView, _ shard: ShardID, _ copy: inout Bytes?) {
    while let audience = withReaders.popLast() {
      let way = way(of: record, to: audience)
      for key in audience.parkedReaders { offer(record, shard, &copy, to: key, way, isFromParkedList: true) }
      for key in audience.readers { offer(record, shard, &copy, to: key, way, isFromParkedList: false) }
      if way == .cursor { fanout.readersHaveCursors(in: audience) }
      // They have caught up, and wait only for the end of the burst.
      if audience.isBarred { fanout.wakeReaders(of: audience) }
    }
  }

  private func way(of record: RecordView, to audience: Audience) -> Way {
    guard fanout.burst.time.isUsedUp else { return .atOnce }
    let count = besideBurst[audience.index, default: 0] + 1 + record.length / Self.bytesPerMessageBesideBurst
    besideBurst[audience.index] = count
    return count <= settings.fanout.messagesBesideBurst ? .backlog : .cursor
  }

  private func message(_ record: RecordView, _ shard: ShardID, _ copy: inout Bytes?, isReplaceable: Bool)
    -> MessageQueue.Message
  {
    let bytes = copy ?? Bytes(copying: record.encoded)
    copy = bytes
    return MessageQueue.Message(
      bytes, shard, offset: fanout.feeds[shard.index].upTo, number: lastNumber, isReplaceable: isReplaceable)
  }

  /// A reader can be in both lists of its audience.
  private func offer(
    _ record: RecordView, _ shard: ShardID, _ copy: inout Bytes?, to key: SlotKey, _ way: Way, isFromParkedList: Bool
  ) {
    guard let connection = connections[key], let reader = connection.reader, reader.isInParkedList == isFromParkedList,
      reader.receivesUnstored
    else { return }
    guard connection.unstoredBacklog?.cursor == nil else { return }
    if way == .cursor { return leaveRest(to: connection, reader) }
    if reader.isParked {
      // Much output in one turn does not show that the client is behind. Only its socket does.
      let hasTime = way == .atOnce && !fanout.burst.time.isUsedUp
      let hasRoom = hasTime && (!connection.isFull || (!connection.isBlocked && edge.sendQueued(connection)))
      if connection.isClosed { return }
      if hasRoom, reader.audience?.parkedOffsets == nil, connection.deliver(unstored: record, shard, reader) { return }
      guard connection.reader === reader else { return }
      edge.reading.unpark(reader)
      edge.reading.scheduleReader(of: connection)
    }
    connection.keep(unstored: record, reader) { message(record, shard, &copy, isReplaceable: $0) }
    connection.countMemory()
  }

  /// The reader finds this message and the later ones itself, in the turns of its user.
  private func leaveRest(to connection: Connection, _ reader: Reader) {
    let recent = recent ?? RecentUnstored(from: lastNumber)
    self.recent = recent
    recent.readers.append((connection.key, lastNumber))
    if connection.unstoredBacklog == nil { connection.unstoredBacklog = UnstoredBacklog() }
    connection.unstoredBacklog?.cursor = RecentUnstored.Cursor(in: recent, from: lastNumber)
    edge.reading.unpark(reader)
    edge.reading.scheduleReader(of: connection)
  }

  /// Call this before other work. It frees the messages that all cursors have passed, and those beyond the limit.
  func pause() {
    if !fanout.burst.time.isUsedUp || lastNumber - roundStart >= settings.fanout.messagesPerRound {
      roundStart = lastNumber
      if !besideBurst.isEmpty { besideBurst.removeAll() }
    }
    guard let recent else { return }
    recent.trim(toBytes: settings.fanout.recentUnstoredBytes)
    var least = lastNumber + 1
    var readers: [(connection: SlotKey, start: UInt64)] = []
    for each in recent.readers {
      guard let connection = connections[each.connection], let cursor = connection.unstoredBacklog?.cursor,
        cursor.start == each.start
      else { continue }
      if cursor.skipTrimmed() {
        // Nobody knows any more how many of them were for this client.
        counters.unstoredDropped += 1
        // Such a client relies on the last message of each topic for as long as it is connected.
        if connection.wantsNewest { edge.memory.disconnect(connection) }
      }
      least = min(least, cursor.next)
      readers.append(each)
    }
    recent.readers = readers
    recent.trim(before: least)
    recent.isFilling = recent.byteCount > settings.fanout.recentUnstoredBytes / 4
    guard recent.isFilling else { return }
    for each in readers {
      if let connection = connections[each.connection] { edge.reading.scheduleReader(of: connection) }
    }
  }
}

/// The unstored messages for a client outside of a shared stream. They wait until its reader has reached their place.
///
/// Replaceable messages are never dropped. Their memory counts for the budget of the user.
final class UnstoredBacklog {
  /// The order of the table never matters.
  private var queues: [ShardID: MessageQueue] = [:]
  /// The size of the records that are not replaceable.
  private(set) var plainBytes = 0
  /// Where the messages continue after those in the queues.
  var cursor: RecentUnstored.Cursor?

  var isEmpty: Bool { queues.isEmpty && cursor?.first == nil }
  var byteCount: Int { queues.values.reduce(0) { $0 + $1.byteCount } }

  func append(_ message: MessageQueue.Message) {
    queues[message.shard, default: MessageQueue()].append(message)
    if !message.isReplaceable { plainBytes += message.record.count }
  }

  func split(_ parent: ShardID, _ child: ShardID, in map: ShardMap) {
    cursor?.split(parent, child)
    var undivided = queues.removeValue(forKey: parent)
    while let message = undivided?.popFirst()?.placed(by: map) {
      queues[message.shard, default: MessageQueue()].append(message)
    }
  }

  /// The oldest message of all.
  var first: MessageQueue.Message? { queues.values.compactMap(\.first).min { $0.number < $1.number } ?? cursor?.first }

  /// The oldest message of a shard, if it precedes the stored message at this offset.
  func first(before offset: Offset, of shard: ShardID) -> MessageQueue.Message? {
    (queues[shard]?.first ?? cursor?.first(of: shard)).flatMap { $0.offset < offset ? $0 : nil }
  }

  /// The message must be the oldest of its shard.
  func remove(_ oldest: MessageQueue.Message) {
    let shard = oldest.shard
    guard let message = queues[shard]?.popFirst() else { return cursor?.pass(oldest) ?? () }
    if queues[shard]?.count == 0 { queues[shard] = nil }
    if !message.isReplaceable { plainBytes -= message.record.count }
  }

  /// Removes the messages that are not replaceable, and returns their number.
  func dropPlain() -> Int {
    guard exchange(&plainBytes, with: 0) > 0 else { return 0 }
    var dropped = 0
    queues = queues.compactMapValues { queue in
      var rest = queue
      rest.keep(\.isReplaceable)
      dropped += queue.count - rest.count
      return rest.count > 0 ? rest : nil
    }
    return dropped
  }
}
