internal import Core
internal import ShardAPI

/// Reads the messages that shards had before their last split. They come first, in the order of their offsets.
///
/// ```
///   shard 0   0.6       0.8       │ 0.11  0.12      Clients build cursors from positions. One that got 0.8 or 0.11
///   shard 1        0.7       0.9  │ 1.11  1.12      first, and then lost its connection, would never get 0.7.
/// ```
///
/// A gap waits for its turn like a message. Otherwise the other half would hold the client's cursor back, and the client
/// would get the gap again with each request.
extension LogReader {
  /// The part of a page that some cursors have not passed.
  private struct Source {
    let aligned: AlignedCursors
    let filters: [Filter]
    var pieces: ArraySlice<Bytes>
    /// The bytes of the first piece that were passed.
    var passed = 0
    let upTo: Offset
    /// It comes before the records.
    var gap: ReadGap?

    /// The offset of the gap or of the record that is next.
    var next: Offset? { gap.map { $0.to <= upTo ? $0.to : nil } ?? record?.offset }

    /// Its memory belongs to `pieces`.
    var record: RecordView? {
      guard let piece = pieces.first else { return nil }
      let record = RecordView(trusting: piece.readPointer + passed)
      return record.offset <= upTo ? record : nil
    }

    var rest: [Bytes] { pieces.prefix(1).map { $0.slice(passed..<$0.count) } + pieces.dropFirst() }

    mutating func pass(_ record: RecordView) {
      passed += record.length
      guard passed == pieces.first?.count else { return }
      pieces.removeFirst()
      passed = 0
    }
  }

  /// Returns nil when no such messages remain, or when all are in one shard.
  final func advanceInherited(_ client: any ReaderClient) -> Outcome? {
    let feeds = client.feeds
    while isBeforeSplit(feeds), shards.count > 1, hasSubscriptions || isResolved {
      if limitReached { return .responseFull }
      if isFeedLive { startAtFeeds(feeds) }
      guard advanceInheritedOnce(client), !isReplaced else { return limitReached ? .responseFull : .waiting }
    }
    return nil
  }

  private func isBeforeSplit(_ feeds: FeedClients) -> Bool {
    cursors.contains { $0.shardCursors.contains { $0.offset < feeds[$0.shard].lastSharedOffset && $0.phase == .ready } }
  }

  private func startAtFeeds(_ feeds: FeedClients) {
    for index in cursors.indices {
      for (shardIndex, part) in cursors[index].shardCursors.enumerated() where part.phase == .awaitsLive {
        cursors[index].start(shardIndex, at: feeds[part.shard].upTo)
      }
    }
  }

  /// Returns false if the reader must wait.
  private func advanceInheritedOnce(_ client: any ReaderClient) -> Bool {
    let feeds = client.feeds
    let unfinished = shards.compactMap(leastAdvancedCursors).filter {
      offset(of: $0) < feeds[$0.shard].lastSharedOffset
    }
    // All stop at the start of a subscription that was not announced.
    let barrier = unfinished.compactMap(unannounced).min { $0.offset < $1.offset }
    let readable: [AlignedCursors] = unfinished.compactMap { aligned in
      let end = feeds[aligned.shard].lastSharedOffset
      let ceiling = min(end, aligned.ceiling ?? end, barrier?.offset ?? end)
      var limited = aligned
      limited.ceiling = ceiling
      limited.isInherited = true
      return offset(of: aligned) < ceiling ? limited : nil
    }
    if readable.isEmpty, let barrier {
      cursors[barrier.cursorIndex].blocksOthers = isResolved
      return client.announceStart()
    }
    if let (cursorIndex, shardIndex) = readable.compactMap(firstWithValues).first {
      deliverValues(cursorIndex, shardIndex, client)
      return false
    }
    let limits = client.readingLimits
    let size = max(limits.pageBytes / readable.count, limits.smallestPageBytes)
    var sources: [Source] = []
    for aligned in readable {
      if let source = source(for: aligned) {
        sources.append(source)
      } else {
        request(aligned, .after(offset(of: aligned)), maximumBytes: size, client)
      }
    }
    guard sources.count == readable.count else { return false }
    defer { for source in sources { keepRest(of: source) } }
    return deliver(&sources, client)
  }

  private func unannounced(among aligned: AlignedCursors) -> (cursorIndex: Int, offset: Offset)? {
    guard hasSubscriptions, let found = aligned.first(where: { !cursors[$0.cursorIndex].isAnnounced }) else {
      return nil
    }
    return (found.cursorIndex, offset(of: aligned))
  }

  private func source(for aligned: AlignedCursors) -> Source? {
    // The page of one subscription lacks the messages of the others.
    if !aligned.others.isEmpty {
      cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].heldPage = nil
      for (cursorIndex, shardIndex) in aligned.others { cursors[cursorIndex].shardCursors[shardIndex].heldPage = nil }
    }
    let held = cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].heldPage
    guard let page = held ?? inheritedPages[aligned.shard] else { return nil }
    return Source(
      aligned: aligned, filters: filters(of: aligned), pieces: ArraySlice(page.pieces.filter { !$0.isEmpty }),
      upTo: min(page.upTo, aligned.ceiling ?? page.upTo), gap: held == nil ? page.gap : nil)
  }

  private func keepRest(of source: Source) {
    let aligned = source.aligned
    if var page = cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].heldPage {
      page.pieces = source.rest
      cursors[aligned.cursorIndex].shardCursors[aligned.shardIndex].heldPage =
        offset(of: aligned) < page.upTo ? page : nil
    } else if source.next == nil {
      inheritedPages[aligned.shard] = nil
    } else {
      inheritedPages[aligned.shard]?.pieces = source.rest
      inheritedPages[aligned.shard]?.gap = source.gap
    }
  }

  /// Delivers until one source ends. Returns false if the client accepts no more.
  private func deliver(_ sources: inout [Source], _ client: any ReaderClient) -> Bool {
    for source in sources { moveToNextRecord(of: source) }
    while let index = Self.next(among: sources) {
      guard !client.isFull, !isReplaced else { return false }
      let aligned = sources[index].aligned
      guard sources[index].gap == nil, let record = sources[index].record else {
        reportGap(of: index, among: &sources, client)
        continue
      }
      if isWanted(record, aligned.shard, sources[index].filters, cursors[aligned.cursorIndex].index, client) {
        guard deliver(record, aligned, client) else { return false }
      }
      sources[index].pass(record)
      moveToNextRecord(of: sources[index])
    }
    return true
  }

  /// The heirs of a log have inherited its losses too. A single subscription is told of each only once.
  private func reportGap(of index: Int, among sources: inout [Source], _ client: any ReaderClient) {
    guard var gap = sources[index].gap.take() else { return }
    let isSingle = cursors.count == 1 && cursors[0].index == nil
    for other in sources.indices where isSingle && sources[other].gap?.to == gap.to && sources[other].next != nil {
      if sources[other].gap.take()?.filters != gap.filters { gap.filters = [] }
      moveToNextRecord(of: sources[other])
    }
    report(gap, sources[index].aligned, client)
    moveToNextRecord(of: sources[index])
  }

  /// A cursor that stayed further back would hold back the one that is sent with a message of another shard.
  private func moveToNextRecord(of source: Source) {
    let next = source.next.map { Offset($0.value - 1) } ?? source.upTo
    move(source.aligned, to: max(next, offset(of: source.aligned)))
  }

  private static func next(among sources: [Source]) -> Int? {
    var lowest: (index: Int, offset: Offset)?
    for index in sources.indices {
      guard let offset = sources[index].next else { return nil }
      if offset < lowest?.offset ?? Offset(.max) { lowest = (index, offset) }
    }
    return lowest?.index
  }
}
