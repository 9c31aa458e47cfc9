public import Core
public import ShardAPI

extension LogReader {
  /// Whether this is the number of a read whose page the reader waits for.
  public final func waits(forRead number: UInt32) -> Bool { pendingReads.contains { $0.number == number } }

  /// A read has failed. The client decides whether the reader continues.
  public final func abandonReads() { pendingReads.removeAll() }

  /// Handles the reply to a read.
  public final func receive(_ page: ReadReply.Page, forRead number: UInt32, _ client: any ReaderClient) {
    guard let index = pendingReads.firstIndex(where: { $0.number == number }) else { return }
    let (_, aligned, isProbe) = pendingReads.remove(at: index)
    let cursorIndex = aligned.cursorIndex
    let shardIndex = aligned.shardIndex
    cursors[cursorIndex].shardCursors[shardIndex].isLast = page.isLast
    if cursors[cursorIndex].shardCursors[shardIndex].due <= page.upTo {
      cursors[cursorIndex].shardCursors[shardIndex].due = page.lossAhead
    }
    if page.isCurrentValues { return receiveValues(page, cursorIndex, shardIndex, client) }
    if let start = cursors[cursorIndex].shardCursors[shardIndex].start {
      resolve(start, page, cursorIndex, shardIndex)
      if let foreign = cursors[cursorIndex].foreignCursor {
        cursors[cursorIndex].foreignCursor = nil
        client.report(
          SubscriptionGap(
            reason: .foreign, from: foreign,
            to: text(of: cursor(of: cursorIndex, in: client.cluster).positions, client),
            subscription: cursors[cursorIndex].subscriptionID))
      }
      if mustHold(page, for: start, cursorIndex, shardIndex) { return client.continueReading() }
    } else if let gap = page.gap, !aligned.isInherited {
      report(gap, aligned, client)
    }
    if aligned.isInherited {
      inheritedPages[aligned.shard] = page
      return client.continueReading()
    }
    if isProbe {
      cursors[cursorIndex].shardCursors[shardIndex].isAtEnd = true
      return client.continueReading()
    }
    _ = client.announceStart()
    if isReplaced { return }
    if aligned.isReadWithoutIndex { return deliverAmongPushes(page, aligned, client) }
    if mergesShards {
      cursors[cursorIndex].shardCursors[shardIndex].heldPage = page
      return client.continueReading()
    }
    deliver(page, aligned, client)
  }

  /// Delivers about `limit` bytes from the start of a page, and removes them from it. The reader still waits for the
  /// rest. Returns false, and delivers nothing, if the page must be passed to `receive`: it is small enough, or cannot
  /// be divided for this client.
  public final func receivePart(
    of page: inout ReadReply.Page, limit: Int, forRead number: UInt32, _ client: any ReaderClient
  ) -> Bool {
    guard let (_, aligned, isProbe) = pendingReads.first(where: { $0.number == number }), !isProbe, cursors.count == 1,
      !mergesShards,
      isResolved, page.gap == nil, !page.isCurrentValues, page.byteCount > limit
    else { return false }
    _ = client.announceStart()
    var delivered = 0
    var finished = 0
    while delivered < limit {
      let piece = page.pieces[finished]
      let length: Int? = piece.withUnsafeBytes { bytes in
        var records = RecordSequence(trusting: bytes)
        var length = 0
        while delivered + length < limit, let record = records.next() { length += record.length }
        return client.deliverAll(UnsafeRawBufferPointer(rebasing: bytes[..<length]), aligned) ? length : nil
      }
      guard let length else { break }
      delivered += length
      if length == piece.count { finished += 1 } else { page.pieces[finished] = piece.slice(length..<piece.count) }
    }
    page.pieces.removeFirst(finished)
    return delivered > 0
  }

  /// A page has arrived whose read had to find out the start.
  final func resolve(_ start: ReadStart, _ page: ReadReply.Page, _ cursorIndex: Int, _ shardIndex: Int) {
    let offset = cursors[cursorIndex].shardCursors[shardIndex].startOffset(with: page)
    cursors[cursorIndex].shardCursors[shardIndex].phase = .ready
    cursors[cursorIndex].shardCursors[shardIndex].offset = offset
    cursors[cursorIndex].shardCursors[shardIndex].known = page.committed
    // The last messages of each topic are not a contiguous range. Another subscription may want the messages in
    // between.
    if case .last = start {
      cursors[cursorIndex].startOffsets[shardIndex] = page.upTo
    } else {
      cursors[cursorIndex].startOffsets[shardIndex] = offset
    }
  }

  /// Returns whether a page must be held back because other shards do not know their start yet.
  private func mustHold(_ page: ReadReply.Page, for start: ReadStart, _ cursorIndex: Int, _ shardIndex: Int) -> Bool {
    guard hasSubscriptions || !hasKnownStarts else { return false }
    switch start {
    case .time: return true // The page is read again later instead of being kept.
    case .earliest: return hasSubscriptions
    case .last:
      // The last messages of each topic are not a contiguous range, so they cannot be read again by offset.
      cursors[cursorIndex].shardCursors[shardIndex].heldPage = page
      return true
    case .latest, .after, .current, .values, .topics, .state, .expiry: return false
    }
  }

  /// Delivers a page that was held back. The page belongs to one subscription alone; others at the same offset read on
  /// after it, and deliver what they want themselves.
  final func deliverHeldPage(_ cursorIndex: Int, _ shardIndex: Int, upTo ceiling: Offset?, _ client: any ReaderClient) {
    guard let page = cursors[cursorIndex].shardCursors[shardIndex].heldPage else { return }
    cursors[cursorIndex].shardCursors[shardIndex].heldPage = nil
    let shard = cursors[cursorIndex].shardCursors[shardIndex].shard
    deliver(
      page, AlignedCursors(shard: shard, cursorIndex: cursorIndex, shardIndex: shardIndex, ceiling: ceiling), client)
  }

  /// Delivers a page up to the limit of the cursors, and continues if the client accepted all of it. An MQTT client
  /// whose receive window is full continues with its next acknowledgement.
  private func deliver(_ page: ReadReply.Page, _ aligned: AlignedCursors, _ client: any ReaderClient) {
    let isDelivered = deliverRecords(of: page, aligned, client)
    setAtEnd(aligned, page.upTo >= page.committed && offset(of: aligned) >= page.upTo)
    if isDelivered || limitReached { client.continueReading() }
  }

  private func deliverRecords(of page: ReadReply.Page, _ aligned: AlignedCursors, _ client: any ReaderClient) -> Bool {
    for piece in page.pieces {
      let goesOn = piece.withUnsafeBytes { bytes in
        if cursors.count == 1, client.deliverAll(bytes, aligned) { return true }
        for record in RecordSequence(trusting: bytes) {
          if let ceiling = aligned.ceiling, record.offset > ceiling { break }
          guard deliver(record, aligned, client) else { return false }
          move(aligned, to: record.offset)
        }
        return true
      }
      if !goesOn { return false }
    }
    let end = min(page.upTo, aligned.ceiling ?? page.upTo)
    if offset(of: aligned) < end { move(aligned, to: end) }
    return true
  }

  // MARK: Gaps

  /// Moves the cursors past a gap, and reports the gap to each subscription that it concerns. The number of skipped
  /// messages is only known for all their filters together.
  final func report(_ gap: ReadGap, _ aligned: AlignedCursors, _ client: any ReaderClient) {
    let subscriptions = ([aligned.cursorIndex] + aligned.others.map(\.cursorIndex)).flatMap { at in
      let indexed = cursors[at].index?.subscriptions(in: aligned.shard) ?? []
      let hit = indexed.filter { gap.filters.isEmpty || $0.filters.contains(where: gap.filters.contains) }
      let all =
        indexed.isEmpty
        ? [(name: cursors[at].subscriptionID, shards: cursors[at].shardCursors.map(\.shard))]
        : hit.map { (name: $0.name, shards: $0.shards) }
      let position = cursor(of: at, in: client.cluster)
      return all.map { (name: $0.name, positions: $0.shards.map { Position($0, position[$0]) }) }
    }
    move(aligned, to: gap.to)
    for (name, positions) in subscriptions {
      let after = positions.map { $0.shard == aligned.shard ? Position($0.shard, gap.to) : $0 }
      let before = positions.map {
        $0.shard == aligned.shard && aligned.isInherited ? Position($0.shard, gap.from) : $0
      }
      client.report(
        SubscriptionGap(
          reason: SubscriptionGap.Reason(gap.reason), from: text(of: before, client), to: text(of: after, client),
          skipped: subscriptions.count == 1 ? gap.skipped : nil, subscription: name, shardGap: (gap, aligned.shard)))
    }
  }

  private func text(of offsets: [Position], _ client: any ReaderClient) -> String {
    Cursor(cluster: client.cluster, positions: client.feeds.shardMap.cursorPositions(offsets)).description
  }

  /// The position of one subscription.
  public final func cursor(of cursorIndex: Int, in cluster: ClusterID) -> Cursor {
    Cursor(cluster: cluster, positions: cursors[cursorIndex].shardCursors.map { Position($0.shard, $0.offset) })
  }
}
