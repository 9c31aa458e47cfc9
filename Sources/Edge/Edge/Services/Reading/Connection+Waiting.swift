internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// What a reader has collected for a client that wants only the newest messages.
final class NewestMessages {
  var queue = MessageQueue()
  /// The cursor before the first queued message. The reader's cursor is already past the queue, so the client must not
  /// get the reader's cursor before these messages.
  var positions: [Position]

  init(after positions: [Position]) { self.positions = positions }

  /// A message from before a split moves the cursor in both halves.
  func pass(_ offset: Offset, in shard: ShardID, _ map: ShardMap) {
    if let index = positions.firstIndex(where: { $0.shard == shard }) { positions[index] = Position(shard, offset) }
    guard map.hasInheritedEntries else { return }
    let passed = Cursor(cluster: .blank, positions: [map.position(shard, offset)])
    positions = positions.map { Position($0.shard, max($0.offset, map.offset(of: $0.shard, in: passed))) }
  }
}

/// Messages that wait in the edge while a client has a reader.
///
/// ```
///   log ─▶ Reader ──────────────────┬─▶ output
///   UnstoredBacklog, at their place ┴─▶ NewestMessages ─ caught up, or full ─▶ output
/// ```
///
/// A message is left out only if a later one of its topic follows. So each cursor that the client gets leads to the
/// last message of each topic.
extension Connection {
  /// Whether `deliverAmongWaiting` must see each stored message.
  var mayHaveWaiting: Bool { wantsNewest || unstoredBacklog != nil }
  var waitingBytes: Int { (unstoredBacklog?.byteCount ?? 0) + (reader?.newest?.queue.byteCount ?? 0) }

  func deliverAmongWaiting(_ record: RecordView, _ cursors: LogReader.AlignedCursors, _ reader: Reader) -> Bool {
    let shard = cursors.shard
    guard release(reader, { $0.first(before: record.offset, of: shard) }) else { return false }
    guard wantsNewest else { return deliverNow(record, cursors, reader) }
    let isReplaceable =
      record.flags.isDisjoint(with: [.close, .noMessage]) && reader.interest(in: record.topic) == .newest
    return collect(
      MessageQueue.Message(Bytes(copying: record.encoded), shard, offset: record.offset, isReplaceable: isReplaceable),
      reader)
  }

  /// The reader has caught up. Returns false if the client accepts no more, or no longer has this reader.
  func deliverWaiting(_ reader: Reader) -> Bool {
    guard release(reader, \.first) else { return false }
    // Drop the backlog with its cursor. Otherwise the cursor would repeat the messages that the client now gets live.
    if unstoredBacklog != nil { unstoredBacklog = nil }
    sendNewest(reader)
    return true
  }

  // MARK: Unstored messages

  /// Delivers the messages that `next` finds in the backlog. Returns false if the client accepts no more, or no longer
  /// has this reader.
  private func release(_ reader: Reader, _ next: (UnstoredBacklog) -> MessageQueue.Message?) -> Bool {
    var steps = 0
    while self.reader === reader, let backlog = unstoredBacklog, let message = next(backlog) {
      if backlog.cursor != nil, isFull || yieldsReader(after: &steps) { return false }
      // The subscriptions may have changed since it arrived.
      if message.withRecord({ reader.interest(in: $0.topic, onlyAnnounced: reader.hasSubscriptions) }) != .nothing {
        guard
          wantsNewest ? collect(message, reader) : message.withRecord({ deliver(unstored: $0, message.shard, reader) })
        else { return false }
      }
      backlog.remove(message)
      if backlog.isEmpty { unstoredBacklog = nil }
    }
    return self.reader === reader
  }

  /// Counts one message. Returns true if the time is used up, and the reader continues in a later turn.
  private func yieldsReader(after steps: inout Int) -> Bool {
    steps += 1
    guard steps > edge.settings.fanout.leastBacklogSteps, edge.turns.isUsedUp else { return false }
    edge.reading.scheduleReader(of: self)
    return true
  }

  /// Adds a message to the backlog, unless the client is too far behind.
  func keep(unstored record: RecordView, _ reader: Reader, as message: (_ isReplaceable: Bool) -> MessageQueue.Message)
  {
    let isReplaceable = wantsNewest && reader.interest(in: record.topic) == .newest
    if !isReplaceable, let backlog = unstoredBacklog, backlog.plainBytes > edge.settings.fanout.readerBuffer {
      dropUnstored()
    }
    guard isReplaceable || !dropsUnstored else { return edge.counters.unstoredDropped += 1 }
    if unstoredBacklog == nil { unstoredBacklog = UnstoredBacklog() }
    unstoredBacklog?.append(message(isReplaceable))
  }

  /// Copies a blocked client's unstored messages from the shared buffer into its own backlog. Otherwise the messages
  /// for other clients would evict them.
  func leaveRecentUnstoredIfStuck() {
    // Output that is not blocked leaves in this turn, and then the reader continues.
    guard let reader, let backlog = unstoredBacklog, let cursor = backlog.cursor, cursor.recent.isFilling,
      !isReaderScheduled, isBlocked || !isFull
    else { return }
    defer { countMemory() }
    var steps = 0
    while let message = cursor.first {
      if yieldsReader(after: &steps) { return }
      message.withRecord { record in
        guard reader.interest(in: record.topic) != .nothing else { return }
        keep(unstored: record, reader) {
          MessageQueue.Message(
            message.record, message.shard, offset: message.offset, number: message.number, isReplaceable: $0)
        }
      }
      cursor.pass(message)
    }
    backlog.cursor = nil
    if backlog.isEmpty { unstoredBacklog = nil }
  }

  /// Returns false if the protocol accepts no more now.
  func deliver(unstored record: RecordView, _ shard: ShardID, _ reader: Reader) -> Bool {
    if let poll = reader.poll { return edge.polls.add(record, shard, isCurrent: false, to: poll, reader, self) }
    guard let format = reader.format, !deliversItself else {
      return session.deliver(record, shard, isCurrent: false, self)
    }
    beginMessages(of: reader)
    append(unstored: record, shard, as: format)
    return true
  }

  private func append(unstored record: RecordView, _ shard: ShardID, as format: EventFormat) {
    guard format.includes(record) else { return }
    let rendered = edge.fanout[format]
    write { rendered.encoder.appendMessage(record.span, shard, at: record.time, isCurrent: false, into: &$0) }
    rendered.transport.deliveries += 1
    observeDelivery(of: record)
  }

  /// Drops the queued unstored messages of a client that is too far behind, and further ones until it has caught up.
  /// Messages of `wantsNewest` subscriptions are kept.
  func dropUnstored() {
    dropsUnstored = true
    guard let backlog = unstoredBacklog else { return }
    edge.counters.unstoredDropped += backlog.dropPlain()
    if backlog.isEmpty { unstoredBacklog = nil }
  }

  /// The last subscription of the client has ended.
  func forgetWaiting() {
    wantsNewest = false
    dropsUnstored = false
    if unstoredBacklog != nil { unstoredBacklog = nil }
  }

  // MARK: The newest messages

  /// Returns false if the response to a poll has no room for the message.
  private func collect(_ message: MessageQueue.Message, _ reader: Reader) -> Bool {
    if reader.poll == nil { beginMessages(of: reader) }
    let newest = reader.newest ?? NewestMessages(after: reader.positions)
    if let poll = reader.poll {
      let count = poll.result.count + newest.queue.count
      let isTooLarge =
        count > 0
        && poll.result.events.count + newest.queue.byteCount + message.record.count > RequestLimits.bytesPerResponse
      let isFull = isTooLarge || (count >= poll.limit && !newest.queue.replaces(message))
      reader.noteResponse(hasRoom: !isFull)
      guard !isFull else { return false }
    }
    reader.newest = newest
    newest.queue.append(message)
    if reader.poll == nil, newest.queue.byteCount > edge.settings.fanout.newestBytes { sendNewest(reader) }
    return true
  }

  /// Call this before the client gets anything else from the reader, and before another reader takes over its cursors.
  @inline(__always) func sendNewest(_ reader: Reader) { if let newest = reader.newest.take() { send(newest, reader) } }

  private func send(_ newest: NewestMessages, _ reader: Reader) {
    while let message = newest.queue.popFirst() {
      let shard = message.shard
      message.withRecord { record in
        if let poll = reader.poll { return edge.polls.append(record, shard, isCurrent: false, to: poll, self) }
        guard let format = reader.format, format.includes(record) else { return }
        if record.isUnstored { return append(unstored: record, shard, as: format) }
        let rendered = edge.fanout[format]
        if rendered.carriesCursor { newest.pass(record.offset, in: shard, edge.fanout.shardMap) }
        let cursor = rendered.carriesCursor ? edge.renderer.cursor(newest.positions) : nil
        rendered.append(record, shard, at: edge.time(of: record, shard), cursor: cursor, to: &output.own)
        rendered.transport.deliveries += 1
        observeDelivery(of: record)
        scheduleWrite()
      }
    }
  }
}
