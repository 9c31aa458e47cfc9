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
  /// What a message for one reader costs, in appends to a stream. The reader gets a copy, so the size matters too.
  private static let appendsPerOffer = 4
  private static let bytesPerAppend = 256
  /// In a burst that is too large, each reader still gets this many messages into its backlog, or fewer large ones. So
  /// only the receivers of the burst must search it, and not those of other messages in the same turn.
  private static let messagesBesideBurst = 8
  private static let bytesPerMessageBesideBurst = 16 << 10

  private enum Way { case atOnce, backlog, cursor }

  unowned(unsafe) let edge: EdgeReactor
  /// The pushes of each shard that were not delivered yet, and the shards that may have some.
  private var pushes: [Queue<FeedPush>]
  private var waitingShards: [ShardID] = []
  private var withReaders: [Audience] = []
  private var lastNumber: UInt64 = 0
  /// It exists for as long as a client has a cursor into it.
  private weak var recent: RecentUnstored?
  /// By the index of an audience, its messages since the burst became too large. For lookups only.
  private var besideBurst: [Int: Int] = [:]

  init(_ edge: EdgeReactor) {
    self.edge = edge
    pushes = Array(repeating: Queue(), count: edge.shardMap.count)
  }

  /// Continues with a newer map. All pushes must have been delivered.
  func use(_ map: ShardMap) {
    pushes = Array(repeating: Queue(), count: map.count)
    recent?.use(map)
  }

  func add(_ push: FeedPush) {
    if pushes[push.shard.index].isEmpty, !waitingShards.contains(push.shard) { waitingShards.append(push.shard) }
    pushes[push.shard.index].append(push)
  }

  /// Delivers what the leader has pushed before the stored message at this offset.
  func deliver(before offset: Offset, of shard: ShardID) {
    while let first = pushes[shard.index].first, first.upTo < offset {
      pushes[shard.index].removeFirst().forEachRecord { deliver($0, shard) }
    }
  }

  /// Delivers everything, except in the shards whose stored messages still wait. Returns whether something remains.
  func deliverAll(unlessHeld isHeld: (ShardID) -> Bool) -> Bool {
    let merges = waitingShards.count > 1 && fanout.hasSubscribersOfSeveralShards
    var merge = ShardMerge()
    for shard in waitingShards where !isHeld(shard) {
      var pieces: [Bytes] = []
      while !pushes[shard.index].isEmpty {
        let push = pushes[shard.index].removeFirst()
        if merges { pieces += push.pieces } else { push.forEachRecord { deliver($0, shard) } }
      }
      if merges { merge.add(pieces, of: shard) }
    }
    _ = merge.forEach { shard, record in
      deliver(record, shard)
      return true
    }
    waitingShards.removeAll { pushes[$0.index].isEmpty }
    return !waitingShards.isEmpty
  }

  private func deliver(_ record: RecordView, _ shard: ShardID) {
    lastNumber += 1
    fanout.deliver(unstored: record, shard, withReaders: &withReaders)
    // All backlogs share one copy.
    var copy: Bytes?
    while let audience = withReaders.popLast() {
      let way = way(of: record, to: audience)
      for key in audience.parkedReaders { offer(record, shard, &copy, to: key, way, isFromParkedList: true) }
      for key in audience.readers { offer(record, shard, &copy, to: key, way, isFromParkedList: false) }
      if way == .cursor { fanout.readersHaveCursors(in: audience) }
    }
    recent?.append(message(record, shard, &copy, isReplaceable: false))
    // These have the message from their streams, so they must not become readers earlier.
    if !fanout.cutOffAudiences.isEmpty { edge.reading.detachCutOffSubscribers() }
  }

  private func way(of record: RecordView, to audience: Audience) -> Way {
    let readers = audience.parkedReaders.count + audience.readers.count
    guard fanout.spend(appends: readers * (Self.appendsPerOffer + record.length / Self.bytesPerAppend)) else {
      return .atOnce
    }
    let count = besideBurst[audience.index, default: 0] + 1 + record.length / Self.bytesPerMessageBesideBurst
    besideBurst[audience.index] = count
    return count <= Self.messagesBesideBurst ? .backlog : .cursor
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
      let hasRoom = way == .atOnce && (!connection.isFull || (!connection.isBlocked && edge.sendQueued(connection)))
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

  /// Frees the messages that all cursors have passed, and those beyond the limit.
  func endBurst() {
    if !besideBurst.isEmpty { besideBurst.removeAll() }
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
