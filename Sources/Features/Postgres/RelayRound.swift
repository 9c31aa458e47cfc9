internal import Core
internal import EdgeKit
internal import ShardAPI

/// Publishes one batch of outbox rows to the log, without duplicates.
///
/// ```
///   read the log from the stored cursor ─▶ mark gaps ─▶ publish the rows that it lacks ─▶ read on to its end ─▶ Outcome
/// ```
///
/// The database advances its cursor only over messages that a round has read, and deletes their rows in the same
/// transaction. So if a row is still in the table, its message can only be after the cursor, where the next round finds
/// it, however much later that is. Idempotency keys cover only the seconds in which two nodes work on the same rows.
final class RelayRound {
  /// Rows that were fetched longer ago are not published: another node may have stored them, and their idempotency keys
  /// may have expired since.
  private static let longestAge = TimeSpan.seconds(10)
  private static let pageBytes = 256 << 10
  /// A round stops reading after finding this many messages. After a restore of the database, the log can have very
  /// many after the cursor.
  private static let mostFound = 2000

  private let client: Client
  private let authority: any NodeAuthority
  private let filters: [Filter]
  private let reply: Exchange.Reply
  private let requestedAt: Instant
  private let map: ShardMap
  private var then: ((Result<Exchange.Outcome, Problem>) -> Void)?
  /// How far this round has read in each shard. Nil if the database has no cursor of this cluster.
  private var offsets: [Offset?]
  private var stored: [Exchange.Outcome.Message] = []
  /// For lookups only.
  private var storedStamps: Set<Bytes> = []
  private var refused: [(stamp: Bytes, reason: String)] = []
  /// By the number of the publish. For lookups only.
  private var unanswered: [UInt32: Exchange.Row] = [:]
  private var unansweredMarks: Set<UInt32> = []
  private var markedGaps: [String] = []
  private var hasMissedMessages = false
  private var hasReadToEnd = false
  private var newest: [Position] = []
  private(set) var publishedCount = 0
  /// Why some rows must wait for another round.
  private(set) var reasonToWait: Problem?

  init(
    _ reply: Exchange.Reply, requestedAt: Instant, _ filters: [Filter], _ client: Client, _ authority: any NodeAuthority
  ) throws(Problem) {
    let edge = client.context
    let cursor = reply.position.cursor.flatMap { try? ClientCursor(parsingAfterValues: $0) }.flatMap {
      $0.cluster == edge.settings.cluster ? $0 : nil
    }
    let map = edge.shardMap
    if let cursor, map.isOlder(than: cursor) { throw Problem(.split) }
    offsets = map.all.map { shard in cursor.map { map.offset(of: shard, in: $0) } }
    self.map = map
    self.reply = reply
    self.requestedAt = requestedAt
    self.filters = filters
    self.client = client
    self.authority = authority
  }

  func start(then: @escaping (Result<Exchange.Outcome, Problem>) -> Void) {
    self.then = then
    // Nothing is published before the database has a cursor that precedes it.
    let hasCursor = offsets[0] != nil
    readLog(mayStop: true) { [self] in
      hasReadToEnd = stored.count < Self.mostFound
      guard hasCursor, hasReadToEnd else { return finish() }
      markGaps()
    }
  }

  /// Fails the round if gap marks are in flight, because they get no result after a split.
  func shardSplit() { if !unansweredMarks.isEmpty { fail(Problem(.split)) } }

  private func fail(_ problem: Problem) { then.take()?(.failure(problem)) }

  private func finish() {
    let positions = map.all.map { Position($0, offsets[$0.index] ?? .zero) }
    guard client.context.shardMap.count == map.count else { return fail(Problem(.split)) }
    // The read missed our own messages, so it may have been answered by a deposed leader.
    guard newest.allSatisfy({ $0.offset <= positions[$0.shard.index].offset }) else { return fail(Problem(.electing)) }
    let cursor = Cursor(cluster: client.context.settings.cluster, positions: map.cursorPositions(positions))
    let outcome = Exchange.Outcome(
      position: reply.position, cursor: cursor, stored: stored, refused: refused, markedGaps: markedGaps,
      hasMissedMessages: hasMissedMessages, checkedRun: hasReadToEnd ? reply.uncheckedRun : nil)
    then.take()?(.success(outcome))
  }

  private func noteStored(_ stamp: Bytes, _ topic: Bytes, isRetained: Bool) {
    guard storedStamps.insert(stamp).inserted else { return }
    stored.append(Exchange.Outcome.Message(stamp: stamp, topic: topic, isRetained: isRetained))
  }

  // MARK: Reading

  /// Reads all shards, because the cursor must be valid for any filter.
  private func readLog(mayStop: Bool, then: @escaping () -> Void) {
    var remaining = map.count
    for shard in map.all {
      read(shard, upTo: nil, mayStop: mayStop) {
        remaining -= 1
        if remaining == 0 { then() }
      }
    }
  }

  private func nextPage(of shard: ShardID) -> PageQuery {
    guard let offset = offsets[shard.index] else { return .end(filters) }
    // Gaps matter only when the database may have lost rows, which takes a restart or a failover (an unchecked run).
    // They also do not matter for this round's own messages, and its own gap marks are not a loss.
    return reply.uncheckedRun == nil || hasReadToEnd
      ? .keptMessages(filters, after: offset, maximumBytes: Self.pageBytes)
      : .messages(filters, after: offset, maximumBytes: Self.pageBytes)
  }

  private func read(_ shard: ShardID, upTo end: Offset?, mayStop: Bool, then: @escaping () -> Void) {
    read(nextPage(of: shard), in: shard) { [self] page in
      let end = min(end ?? page.committed, page.committed)
      // Before a split, a cursor cannot be at different offsets in the two halves.
      let earliestStop = mayStop ? map.lastSharedOffset(of: shard) : Offset(.max)
      readValues(missingIn: page, of: shard, earliestStop: earliestStop) { [self] values, upTo in
        // The order matters: the database takes the last retained message of a topic as the topic's value.
        for piece in page.pieces + values { examine(piece, upTo: upTo) }
        offsets[shard.index] = upTo
        let isEnough = stored.count >= Self.mostFound && upTo >= earliestStop
        if upTo >= end || isEnough { then() } else { read(shard, upTo: end, mayStop: mayStop, then: then) }
      }
    }
  }

  /// Reads the retained messages in a page's gap. They outlive the log, and the database may have lost their rows too.
  /// `then` gets the retained messages that were set within the page, and the offset up to which they are complete.
  private func readValues(
    missingIn page: ReadReply.Page, of shard: ShardID, earliestStop: Offset, then: @escaping ([Bytes], Offset) -> Void
  ) {
    guard let gap = page.gap else { return then([], page.upTo) }
    hasMissedMessages = true
    func readMore(after start: Offset, besides found: [Bytes], count: Int) {
      guard start < page.upTo else { return then(found, page.upTo) }
      guard count < Self.mostFound || start < earliestStop else { return then(found, start) }
      read(.values(filters, after: start, upTo: page.upTo), in: shard) { values in
        let offsets = values.pieces.flatMap { $0.withUnsafeBytes { RecordSequence(trusting: $0).map(\.offset) } }
        let next = values.hasMoreValues ? offsets.last ?? page.upTo : page.upTo
        readMore(after: next, besides: found + values.pieces, count: count + offsets.count)
      }
    }
    readMore(after: gap.from, besides: [], count: 0)
  }

  private func read(_ query: PageQuery, in shard: ShardID, then: @escaping (ReadReply.Page) -> Void) {
    client.read(query, from: shard) { [self] result in
      guard self.then != nil else { return }
      switch result {
      case .failure(let problem): fail(problem)
      case .success(let page) where page.isBehind: fail(Problem(.electing))
      case .success(let page): then(page)
      }
    }
  }

  private func examine(_ piece: Bytes, upTo end: Offset) {
    piece.withUnsafeBytes { bytes in
      for record in RecordSequence(trusting: bytes) where record.offset <= end && MessageProperties.areIn(record) {
        guard let stamp = MessageProperties(record)[DatabaseSnapshot.Stamp.property],
          let source = DatabaseSnapshot.Stamp(stamp)?.source, Exchange.database(of: source) == reply.source
        else { continue }
        noteStored(stamp, Bytes(copying: record.topic), isRetained: record.flags.contains(.retain))
      }
    }
  }

  // MARK: Marking gaps

  /// Marks the gaps in the log. The marks come after all messages that the database has lost, so a subscriber that has
  /// reloaded in the meantime and received those messages is notified too.
  private func markGaps() {
    guard client.context.shardMap.count == map.count else { return fail(Problem(.split)) }
    for text in reply.gaps {
      for filter in filters(ofGap: text) {
        for shard in map.shards(of: filter) {
          unansweredMarks.insert(authority.markGap(for: filter, in: shard, by: client))
        }
      }
    }
    if unansweredMarks.isEmpty { finishMarking() }
  }

  /// The filters to mark for an entry of `Reply.gaps`. A row may have been refused for an invalid topic; only
  /// subscribers with a wildcard can be waiting for such a row.
  private func filters(ofGap text: String) -> [Filter] {
    if text.utf8.first == UInt8(ascii: "#") { return filters }
    do throws(TopicError) { return [Filter(try Topic(text))] } catch {
      return filters.filter { Bytes(text).withUnsafeBytes($0.matches) }
    }
  }

  private func markFinished(_ shard: ShardID, _ outcome: PublishResult.Outcome) {
    switch outcome {
    case .refused(let error): return fail(Problem(error))
    case .accepted(let offset, _), .duplicate(let offset, _): newest.append(Position(shard, offset))
    }
    if unansweredMarks.isEmpty { finishMarking() }
  }

  private func finishMarking() {
    markedGaps = reply.gaps
    publishRows()
  }

  // MARK: Publishing

  /// Publishes the rows that are not in the log yet. The rows of a shard go into one batch, and a temporary refusal
  /// applies to the whole batch, so no row overtakes another.
  private func publishRows() {
    let edge = client.context
    guard edge.shardMap.count == map.count else { return fail(Problem(.split)) }
    let rows = edge.now - requestedAt < Self.longestAge ? reply.rows : []
    var begun = Set<ShardID>()
    var full = Set<ShardID>()
    for row in rows where !storedStamps.contains(row.stamp) {
      let shard = edge.shard(of: row.topic)
      let fits = edge.hasRoom(for: row.data.count + RecordLayout.longestProperties + 4096, in: shard)
      guard !full.contains(shard), fits || !begun.contains(shard) else {
        full.insert(shard)
        continue
      }
      begun.insert(shard)
      do { try publish(row) } catch { refused.append((row.stamp, error.detail)) }
    }
    guard unanswered.isEmpty else { return }
    if markedGaps.isEmpty { finish() } else { readToEnd() }
  }

  private func publish(_ row: Exchange.Row) throws(Problem) {
    guard row.topic.withUnsafeBytes({ topic in filters.contains { $0.matches(topic) } }) else {
      throw Problem(.forbidden, "The topic matches no filter of --postgres-topics.")
    }
    guard !row.topic.withUnsafeBytes(client.context.clusterSettings.isUnstored) else {
      throw Problem(needsStorage: "A message from a database")
    }
    var properties = MessageProperties()
    for (name, value) in row.properties { try properties.add(name, value) }
    properties.pairs.append((Bytes(DatabaseSnapshot.Stamp.property.description), row.stamp))
    try properties.validate()
    let topic = row.topic
    let type = row.type
    let key = row.stamp
    let data = row.data
    let contentType = Bytes(data.isEmpty ? "" : "application/json")
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, key: key.bytes, payload: data.bytes)
    message.draft.flags = RecordFlags(payload: data.bytes, isJSON: true)
    if row.isRetained { message.draft.flags.insert(data.isEmpty ? .clear : .retain) }
    let number = client.context.requestNumbers.next()
    message.number = number
    authority.attribute(&message, to: .implicit)
    try client.publish(&message, with: properties)
    unanswered[number] = row
  }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome) {
    if unansweredMarks.remove(number) != nil { return markFinished(shard, outcome) }
    guard let row = unanswered.removeValue(forKey: number) else { return }
    switch outcome {
    case .accepted(let offset, _), .duplicate(let offset, _):
      // The read does not find it if it has expired or was deleted.
      noteStored(row.stamp, row.topic, isRetained: row.isRetained)
      newest.append(Position(shard, offset))
      if case .accepted = outcome { publishedCount += 1 }
    case .refused(let error):
      switch error {
      // These concern one message, so a later one of its topic may be stored already.
      case .headMoved, .topicClosed, .invalid, .memoryFull, .userLimitReached, .quotaExceeded, .feature:
        refused.append((row.stamp, Problem(error).detail))
      default: reasonToWait = Problem(error)
      }
    }
    if unanswered.isEmpty { readToEnd() }
  }

  private func readToEnd() {
    readLog(mayStop: false) { [self] in
      // A row may have been refused here, and stored by another node.
      refused.removeAll { storedStamps.contains($0.stamp) }
      finish()
    }
  }
}
