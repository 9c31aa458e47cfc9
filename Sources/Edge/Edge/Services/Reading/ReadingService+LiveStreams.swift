internal import Clocks
internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

extension ReadingService {
  // MARK: Live subscribers

  /// The reader has caught up with the feeds. From now on the connection receives the audience's stream.
  func joinAudience(_ reader: Reader, _ connection: Connection) {
    guard let audience = reader.audience else { preconditionFailure("a live subscriber has no audience") }
    audience.remove(reader: connection.key)
    connection.reader = nil
    connection.audience = audience
    requestVisit(of: audience)
    if audience.members.isEmpty, fanout[audience.format].carriesCursor {
      fanout.recordAnnouncedCursor(of: audience, now: now)
    }
    let isHeld = !connection.output.isEmpty
    connection.memberIndex = audience.join(connection.key, socket: connection.socket, stalled: isHeld)
    if let stored = reader.storedCursor {
      connection.storedCursor = stored
      if stored.acknowledgesAutomatically { edge.storedCursors.watch(connection) }
    }
    if isHeld { edge.scheduleWrite(connection) }
  }

  func leaveAudience(_ connection: Connection) {
    guard let audience = connection.audience else { return }
    if !connection.isClosed, !connection.closesWhenSent {
      counters.unstoredDropped += audience.stream.unstoredMessages(
        from: audience.members[connection.memberIndex].position)
    }
    connection.audience = nil
    requestVisit(of: audience)
    audience.leave(at: connection.memberIndex) { key, index in connections[key]?.memberIndex = index }
    if audience.stream.byteCount > 0 { fanout.markDirty(audience) }
    if connection.subscriber != nil { connection.report(.leftStream) }
  }

  /// The member is about to leave, and no reader can find unstored messages again. If it lacks any, it takes the rest
  /// of the stream along.
  func keepUnstored(_ connection: Connection) {
    guard let audience = connection.audience else { return }
    let position = audience.members[connection.memberIndex].position
    let end = audience.stream.end
    guard audience.stream.unstoredMessages(from: position) > 0 else { return }
    connection.write { output in
      audience.stream.forEachPiece(in: position..<end) {
        output.append(UnsafeRawBufferPointer(start: $0.start, count: $0.count))
      }
    }
    audience.members[connection.memberIndex].position = end
    connection.countMemory()
  }

  /// The member's socket accepted only part of a message. The rest of that message becomes the connection's own output,
  /// and the stream waits.
  func stall(_ audience: Audience, _ index: Int) {
    guard let connection = connections[audience.members[index].connection] else { return }
    edge.markBlocked(connection)
    audience.members[index].isStalled = true
    let position = audience.members[index].position
    let end = audience.stream.messageEnd(at: position)
    if end > position {
      audience.stream.forEachPiece(in: position..<end) { piece in
        fanout[audience.format].arena.retain(piece.chunk)
        connection.output.sharedSegments.append(
          OutputQueue.SharedSegment(
            start: piece.start, count: piece.count, owner: .arena(audience.format, chunk: piece.chunk)))
      }
      audience.members[index].position = end
    }
    if connection.wantsNewest { fallBehind(connection) }
  }

  /// The socket is writable again.
  func resumeMember(_ connection: Connection) {
    guard let audience = connection.audience else { return }
    let member = audience.members[connection.memberIndex]
    guard member.isStalled else { return }
    audience.members[connection.memberIndex].isStalled = false
    // The next flush handles this member together with all others, and frees the memory that it held.
    fanout.markDirty(audience)
    host.requestImmediateTurn()
  }

  /// The member has more unread output than allowed. It reads again when its socket drains.
  func fallBehind(_ connection: Connection) {
    counters.fellBehind += 1
    connection.dropsUnstored = !connection.wantsNewest
    readIndividually(connection)
  }

  /// Some members may have received the last message of a subscription. When their readers have caught up, their
  /// protocols decide.
  func recheckAudiences() {
    for audience in fanout.audiencesToRecheck where !audience.isDirty {
      edge.jobs.forEach(audience.members.map(\.connection)) { [self] key in connections[key]?.leaveStream() }
    }
    fanout.audiencesToRecheck.removeAll { !$0.isDirty }
  }

  /// The member leaves the stream, and keeps only a cursor.
  func readIndividually(_ connection: Connection) {
    guard let audience = connection.audience else { return }
    if connection.wantsNewest { keepUnstored(connection) }
    let cursor = offsets(ofMember: connection, in: audience)
    var cursors: [SubscriptionCursor]
    if let subscriptions = connection.subscriptionSet {
      cursors = subscriptions.resting
      subscriptions.resting = []
      for index in cursors.indices { cursors[index].move(to: cursor, of: audience, edge.shardMap) }
    } else {
      let shardCursors = audience.shards.indices.map { index in
        let shard = audience.shards[index]
        return Reader.ShardCursor(
          shard: shard, filters: edge.shardMap.filters(audience.filters, in: shard), offset: cursor[index])
      }
      cursors = [SubscriptionCursor(filters: audience.filters, subscriptionID: "", shardCursors: shardCursors)]
      cursors[0].wantsNewest = connection.wantsNewest
    }
    for index in cursors.indices { cursors[index].isAnnounced = true }
    // A member that is behind reads earlier messages again, and still needs the selection for those.
    let hasWholeStream = audience.members[connection.memberIndex].position == audience.stream.end
    let format = hasWholeStream && audience.hasSelectionEnded ? audience.format.withoutSelection : audience.format
    let reader = Reader(goal: .subscribe(format), cursors: cursors)
    reader.hasAnnouncedStart = true
    reader.hasOutput = true
    leaveAudience(connection)
    reader.storedCursor = exchange(&connection.storedCursor, with: nil)
    start(reader, on: connection, format: format)
  }

  /// What a member has received, in the order of the audience's shards.
  func offsets(ofMember connection: Connection, in audience: Audience) -> [Offset] {
    let position = audience.members[connection.memberIndex].position
    return audience.stream.isEmpty || position == audience.stream.end
      ? fanout.cursor(of: audience) : audience.stream.cursor(at: position)
  }

  /// Returns the cursors of a connection, advanced to what it has received from its audience's stream.
  func cursorsInAudience(_ cursors: [SubscriptionCursor], _ connection: Connection) -> [SubscriptionCursor] {
    guard let audience = connection.audience else { return cursors }
    let offsets = offsets(ofMember: connection, in: audience)
    var cursors = cursors
    for index in cursors.indices where cursors[index].isAnnounced {
      cursors[index].move(to: offsets, of: audience, edge.shardMap)
    }
    return cursors
  }

  // MARK: Maintenance

  /// Call this when a member has joined, or any subscriber has left.
  func requestVisit(of audience: Audience?) { if let audience { edge.visits.request(audience.index) } }

  /// Sends a heartbeat if the audience is idle, removes it if it has no subscribers, and requests its next visit.
  func maintain(_ audience: Audience) {
    if audience.isEmpty {
      if let since = audience.emptySince {
        let isOver = now - since >= settings.audienceLinger || audience.filters.count > settings.fanout.sharedFilters
        if isOver || edge.memory.isCharged(audience) || fanout.areClosed(audience.filters) { return remove(audience) }
      } else {
        audience.emptySince = now
      }
      return requestVisit(of: audience)
    }
    if audience.emptySince != nil { audience.emptySince = nil }
    guard !audience.members.isEmpty, fanout[audience.format].encoder.hasHeartbeats else { return }
    if now - audience.lastSent >= settings.heartbeat { fanout.appendHeartbeat(to: audience, now: now) }
    edge.visits.request(audience.index, at: audience.lastSent + settings.heartbeat)
  }

  /// Runs once a second.
  func runMaintenance() {
    sharedReads.removeExpired(at: now)
    for index in fanout.feeds.indices { fanout.feeds[index].forgetOldNames(at: now) }
    dropUnusedPages()
    resumeSplitWaiters()
    headStarts.beginSecond()
  }
}

extension SubscriptionCursor {
  /// What a subscription must keep while its client is a member of an audience, which knows the offsets. `move`
  /// restores the rest.
  func reduced(for audience: Audience?) -> Self {
    guard let audience, isAnnounced, storedCursor == nil, index == nil else { return self }
    var cursor = self
    cursor.shardCursors = []
    // Equal filters share their memory.
    if filters == audience.filters { cursor.filters = audience.filters }
    return cursor
  }

  /// Moves the cursor to the offsets of the audience.
  mutating func move(to offsets: [Offset], of audience: Audience, _ shardMap: ShardMap) {
    shardCursors = (index == nil ? shardMap.shards(of: filters) : shardCursors.map(\.shard)).map { shard in
      LogReader.ShardCursor(
        shard: shard, filters: shardMap.filters(filters, in: shard),
        offset: offsets[Int(audience.shardIndices[shard.index])])
    }
  }
}
