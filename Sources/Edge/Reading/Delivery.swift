internal import Core
internal import ShardAPI

/// Hands messages and gaps to the client, and moves the cursors past those that it accepts. It sends no read.
///
/// The methods that return a `Bool` return false if the client accepts no more.
struct Delivery {
  private let reader: LogReader
  private let client: any ReaderClient

  init(from reader: LogReader, to client: any ReaderClient) {
    self.reader = reader
    self.client = client
  }

  // MARK: One message

  /// Delivers a record that the cursors want, and moves them to it.
  private func deliver(_ record: RecordView, _ aligned: AlignedCursors) -> Bool {
    assert(record.offset >= reader.cursors.offset(of: aligned), "the cursors have passed this message")
    assert(aligned.limit(record.offset) == record.offset, "the cursors would overtake another subscription")
    assert(
      reader.cursors.firstUnannounced(among: aligned) == nil, "a message must follow the start of its subscription")
    let isLeftToOthers = reader.cursors.count > 1 && reader.cursors.isDeliveredByOthers(record, aligned)
    guard isLeftToOthers || client.deliver(record, aligned) else { return false }
    reader.cursors.move(aligned, to: record.offset)
    return true
  }

  /// Delivers or skips a record that has waited in the edge. Recent pushes also contain messages for other subscribers
  /// and records that nobody may see, and a message can have expired since it arrived.
  private func offer(_ record: RecordView, _ aligned: AlignedCursors, _ filters: [Filter]) -> Bool {
    if client.isFull { return false }
    let matches =
      reader.cursors.index(of: aligned)?.matches(record.topic) == true || filters.contains { $0.matches(record.topic) }
    if matches {
      let time = client.time(of: record, aligned.shard)
      if record.isSilent ? record.isDeletion : !record.isExpired(at: time) { return deliver(record, aligned) }
      if record.hidesChange(at: time) { client.reportHiddenChange { $0.matches(record.topic) } }
    }
    reader.cursors.move(aligned, to: record.offset)
    return true
  }

  // MARK: One shard

  func deliverPushes(_ aligned: AlignedCursors) -> Bool {
    reader.cacheReads += 1
    let feeds = client.feeds
    let end = aligned.limit(feeds[aligned.shard].upTo)
    let filters = reader.cursors.filters(of: aligned)
    var isAccepted = true
    // This is a copy, because the client can change the filters of the feed while it gets a message.
    let cache = feeds[aligned.shard].cache
    cache.forEach(after: reader.cursors.offset(of: aligned)) { record in
      if record.offset > end { return false }
      isAccepted = offer(record, aligned, filters)
      return isAccepted
    }
    if isAccepted { reader.cursors.advance(aligned, to: end) }
    return isAccepted
  }

  /// Delivers a page up to the ceiling, and continues if the client accepted all of it. An MQTT client whose receive
  /// window is full continues with its next acknowledgement.
  func deliver(_ page: ReadReply.Page, _ aligned: AlignedCursors) {
    let isAccepted = page.pieces.allSatisfy { piece in
      piece.withUnsafeBytes { bytes in
        if reader.cursors.count == 1, client.deliverAll(bytes, aligned) { return true }
        for record in RecordSequence(trusting: bytes) {
          if let ceiling = aligned.ceiling, record.offset > ceiling { break }
          guard deliver(record, aligned) else { return false }
        }
        return true
      }
    }
    if isAccepted { reader.cursors.advance(aligned, to: aligned.limit(page.upTo)) }
    let isAtEnd = page.upTo >= page.committed && reader.cursors.offset(of: aligned) >= page.upTo
    for slot in aligned { reader.cursors[slot].isAtEnd = isAtEnd }
    if isAccepted || reader.limitReached { client.continueReading() }
  }

  /// The page was read with the filters of one subscription, so it moves only that cursor. Others at the same offset
  /// would skip their own messages.
  ///
  /// The last messages of a subscription can fill many pages. They are delivered a page at a time, so that the turn can
  /// end in between.
  func deliverHeldPage(at slot: CursorSlot, upTo ceiling: Offset?) {
    guard var page = reader.cursors[slot].heldPage.take() else { return }
    let rest = page.split(after: client.readingLimits.pageBytes)
    deliver(page, reader.cursors.alone(slot).stopping(at: ceiling))
    // A cursor that has stopped within the first part continues by offset, which leaves out no message.
    if let rest, !reader.isRetired, reader.cursors[slot].offset == page.upTo { reader.cursors[slot].heldPage = rest }
  }

  /// See `LogReader.receivePart`.
  func deliverPart(of page: inout ReadReply.Page, limit: Int, _ aligned: AlignedCursors) -> Bool {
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

  /// Delivers a page that was read for the new subscriptions alone. The messages of the index in between come from the
  /// recent pushes.
  func deliverAmongPushes(_ page: ReadReply.Page, _ aligned: AlignedCursors) {
    // The cache may have dropped those pushes while the page was on its way. The next read then has all filters.
    guard let start = reader.cursors.index(of: aligned)?.coverage(in: aligned.shard, client.feeds),
      start <= reader.cursors.offset(of: aligned)
    else { return client.continueReading() }
    let end = aligned.limit(min(page.upTo, client.feeds[aligned.shard].upTo))
    let isAccepted = page.pieces.allRecordsSatisfy { record in
      guard record.offset > reader.cursors.offset(of: aligned), record.offset <= end else { return true }
      return deliverPushes(aligned.stopping(at: Offset(record.offset.value - 1))) && deliver(record, aligned)
    }
    if isAccepted, deliverPushes(aligned.stopping(at: end)) { client.continueReading() }
  }

  func deliverValues(at slot: CursorSlot) {
    guard var values = reader.cursors[slot].values else { return }
    let shard = reader.cursors[slot].shard
    let isAccepted = values.deliver { !client.isFull && client.deliverCurrent($0, shard) }
    reader.cursors[slot].values = values.isFinished ? nil : values
    if isAccepted { client.continueReading() }
  }

  // MARK: Several shards

  /// Delivers pages and recent pushes in the order in which they were published, until one shard needs more.
  func deliverMerged(_ shards: [AlignedCursors]) -> Bool {
    var merge = ShardMerge()
    let limits = client.readingLimits
    let size = max(limits.window / shards.count, limits.smallestPageBytes)
    for aligned in shards {
      assert(aligned.count == 1 && aligned.ceiling == nil, "only the shards of one cursor are merged by time")
      let shard = aligned.shard
      if let page = reader.cursors[aligned.first].heldPage {
        merge.add(page.pieces, of: shard, isComplete: page.upTo >= page.committed)
      } else {
        reader.cacheReads += 1
        let recent = client.feeds[shard].cache.records(after: reader.cursors.offset(of: aligned), maximumBytes: size)
        if recent.pieces.isEmpty, recent.isComplete { reader.move(aligned, to: client.feeds[shard].upTo) }
        merge.add(recent.pieces, of: shard, isComplete: recent.isComplete)
      }
    }
    let end = merge.forEach { shard, record in
      guard let index = shards.indices.first(where: { shards[$0].shard == shard }) else { return false }
      let filters = reader.cursors.filters(of: shards[index])
      return offer(record, shards[index], filters)
    }
    for aligned in shards where reader.cursors[aligned.first].heldPage != nil {
      reader.cursors[aligned.first].heldPage?.pieces = merge.unvisited(of: aligned.shard)
    }
    return end != .stopped
  }

  /// Delivers messages from before a split, until one shard needs more.
  func deliver(_ merge: inout InheritedMerge) -> Bool {
    while let (record, aligned, filters) = merge.next() {
      guard !reader.isRetired, offer(record, aligned, filters) else { return false }
      merge.pass(&reader.cursors)
    }
    return true
  }

  // MARK: Gaps

  /// Reports the gap of a page to each subscription that it concerns, with the filters of that subscription.
  func report(_ gap: ReadGap, _ aligned: AlignedCursors, _ purpose: PagePurpose) {
    let shard = aligned.shard
    let lost = gap.lostFilters.map(Set.init)
    let subscriptions = aligned.flatMap { slot in
      let foreignCursor = reader.cursors[slot.cursor].foreignCursor.take()
      return reader.cursors[slot.cursor].subscriptions(
        in: shard, part: slot.part, withIndex: purpose != .withoutIndex, client.feeds.shardMap
      ) { lost?.contains($0) ?? true }.map { ($0, foreignCursor) }
    }
    // The client moves its one cursor to the end of the gap. That must not take it past the messages of subscriptions
    // that this page was not read for, or past those of the other half of a split.
    var told = gap
    if gap.reason != .future { told.to = purpose == .messages ? aligned.limit(gap.to) : gap.from }
    // The number of skipped messages is only known for all filters together.
    if subscriptions.count > 1 || told.to != gap.to { told.skipped = nil }
    reader.cursors.move(aligned, to: told.to)
    for ((name, filters, positions), foreignCursor) in subscriptions {
      let before = positions.map { $0.shard == shard ? Position(shard, told.from) : $0 }
      let after = positions.map { $0.shard == shard ? Position(shard, told.to) : $0 }
      client.report(
        SubscriptionGap(
          reason: SubscriptionGap.Reason(told.reason), from: foreignCursor ?? text(of: before), to: text(of: after),
          skipped: told.skipped, filters: filters, subscription: name, shardGap: (told, shard)))
    }
  }

  /// Reports, once, that a subscription came with the cursor of another cluster.
  func reportForeignCursor(of index: Int) {
    guard let foreign = reader.cursors[index].foreignCursor.take() else { return }
    let cursor = reader.cursors[index]
    client.report(
      SubscriptionGap(
        reason: .foreign, from: foreign, to: text(of: cursor.position.positions), filters: cursor.filters,
        subscription: cursor.subscriptionID))
  }

  /// Call this after each first page. When the last shard has answered, it reports whether any has left out some of its
  /// last messages. Before that, the cursor in the gap would lack a shard.
  func reportTruncation(of index: Int) {
    let cursor = reader.cursors[index]
    guard cursor.shardCursors.allSatisfy({ $0.phase == .ready }) else { return }
    let filters = cursor.shardCursors.filter { $0.heldPage?.isTruncated == true }.flatMap(\.filters).distinct
    guard !filters.isEmpty else { return }
    let start = text(of: cursor.position.positions)
    client.report(
      SubscriptionGap(reason: .truncated, from: start, to: start, filters: filters, subscription: cursor.subscriptionID)
    )
  }

  private func text(of offsets: [Position]) -> String {
    Cursor(cluster: client.cluster, positions: client.feeds.shardMap.cursorPositions(offsets)).description
  }
}

extension ReadReply.Page {
  /// Keeps the records up to the one that reaches this size. Returns the others as a page, or nil if there are none.
  fileprivate mutating func split(after size: Int) -> Self? {
    guard byteCount > size else { return nil }
    var records = RecordQueue(pieces)
    var (length, last) = (0, upTo)
    while length < size, let record = records.first {
      (length, last) = (length + record.length, record.offset)
      records.removeFirst()
    }
    guard records.first != nil else { return nil }
    var rest = self
    rest.pieces = records.rest
    pieces = records.passed
    upTo = last
    return rest
  }
}

extension [Bytes] {
  func allRecordsSatisfy(_ condition: (RecordView) -> Bool) -> Bool {
    allSatisfy { piece in piece.withUnsafeBytes { RecordSequence(trusting: $0).allSatisfy(condition) } }
  }
}
