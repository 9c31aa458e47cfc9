internal import Core
internal import EdgeKit
internal import Feeds
internal import Reading

/// Delivers the unstored messages that shards push, each at its place among the stored ones of its shard.
///
/// ```
///   push ─▶ after the earlier stored messages ─┬─▶ members, long-polls: the stream of their audience
///                                              ├─▶ parked readers: at once
///                                              └─▶ other readers: their UnstoredBacklog
/// ```
final class UnstoredService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  /// The pushes of each shard that were not delivered yet, and the shards that may have some.
  private var pushes: [Queue<FeedPush>]
  private var waitingShards: [ShardID] = []
  private var withReaders: [Audience] = []
  private var lastNumber: UInt64 = 0

  init(_ edge: EdgeReactor) {
    self.edge = edge
    pushes = Array(repeating: Queue(), count: edge.settings.shardCount)
  }

  func add(_ push: FeedPush) {
    if pushes[push.shard.index].isEmpty, !waitingShards.contains(push.shard) { waitingShards.append(push.shard) }
    pushes[push.shard.index].append(push)
  }

  /// Delivers what the leader has pushed before the stored message at this offset.
  func deliver(before offset: Offset, of shard: ShardID) {
    while let first = pushes[shard.index].first, first.upTo < offset { pushes[shard.index].removeFirst().forEachRecord { deliver($0, shard) } }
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
    fanout.deliver(unstored: record, shard, withReaders: &withReaders)
    guard !withReaders.isEmpty else { return }
    lastNumber += 1
    // All backlogs share one copy.
    var copy: Bytes?
    while let audience = withReaders.popLast() {
      for key in audience.parkedReaders { offer(record, shard, &copy, to: key, isFromParkedList: true) }
      for key in audience.readers { offer(record, shard, &copy, to: key, isFromParkedList: false) }
    }
  }

  /// A reader can be in both lists of its audience.
  private func offer(_ record: RecordView, _ shard: ShardID, _ copy: inout Bytes?, to key: SlotKey, isFromParkedList: Bool) {
    guard let connection = connections[key], let reader = connection.reader, reader.isInParkedList == isFromParkedList, reader.receivesUnstored
    else { return }
    if reader.isParked {
      // Much output in one turn does not show that the client is behind. Only its socket does.
      let hasRoom = !connection.isFull || (!connection.isBlocked && edge.sendQueued(connection))
      if connection.isClosed { return }
      if hasRoom, reader.audience?.parkedOffsets == nil, connection.deliver(unstored: record, shard, reader) { return }
      guard connection.reader === reader else { return }
      edge.reading.unpark(reader)
      edge.reading.scheduleReader(of: connection)
    }
    let isReplaceable = connection.wantsNewest && reader.interest(in: record.topic) == .newest
    if !isReplaceable, let backlog = connection.unstoredBacklog, backlog.plainBytes > settings.fanout.readerBuffer {
      connection.dropUnstored()
    }
    guard isReplaceable || !connection.dropsUnstored else { return counters.unstoredDropped += 1 }
    let bytes = copy ?? Bytes(copying: record.encoded)
    copy = bytes
    if connection.unstoredBacklog == nil { connection.unstoredBacklog = UnstoredBacklog() }
    connection.unstoredBacklog?.append(
      MessageQueue.Message(bytes, shard, offset: fanout.feeds[shard.index].upTo, number: lastNumber, isReplaceable: isReplaceable))
    connection.countMemory()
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

  var isEmpty: Bool { queues.isEmpty }
  var byteCount: Int { queues.values.reduce(0) { $0 + $1.byteCount } }

  func append(_ message: MessageQueue.Message) {
    queues[message.shard, default: MessageQueue()].append(message)
    if !message.isReplaceable { plainBytes += message.record.count }
  }

  /// The oldest message of all.
  var first: MessageQueue.Message? { queues.values.compactMap(\.first).min { $0.number < $1.number } }

  /// The oldest message of a shard, if it precedes the stored message at this offset.
  func first(before offset: Offset, of shard: ShardID) -> MessageQueue.Message? { queues[shard]?.first.flatMap { $0.offset < offset ? $0 : nil } }

  func removeFirst(of shard: ShardID) {
    guard let message = queues[shard]?.popFirst() else { return }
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
