internal import Core
internal import EdgeKit
internal import ShardAPI

/// Brings some rows into the log.
///
/// ```
///   read the log from the stored cursor ─▶ publish the rows that it lacks ─▶ read on to its end ─▶ Outcome
/// ```
///
/// The cursor passes only what was read, and the rows of all that was read are deleted with it. So a row that is still in
/// the table can only be after the cursor, and the next round finds it there, however much later that is. Idempotency keys
/// are only needed for the seconds in which two nodes have the same rows.
final class Round {
  /// Older rows are not published: another node may have stored them so long ago that their keys are forgotten.
  private static let longestAge = TimeSpan.seconds(10)
  private static let pageBytes = 256 << 10
  /// After a restore of the database, the log can have very many messages after the cursor.
  private static let mostFound = 2000

  private let client: Client
  private let authority: any NodeAuthority
  private let filters: [Filter]
  private let reply: Exchange.Reply
  private let requestedAt: Instant
  private let map: ShardMap
  private var then: ((Result<Exchange.Outcome, Problem>) -> Void)?
  /// By shard, how far it has read. Nil if the stored cursor is not of this cluster.
  private var offsets: [Offset?]
  private var stored: [Exchange.Outcome.Message] = []
  /// For lookups only.
  private var storedStamps: Set<Bytes> = []
  private var refused: [(stamp: Bytes, reason: String)] = []
  /// By the number of the publish. For lookups only.
  private var unanswered: [UInt32: Exchange.Row] = [:]
  private var newest: [Position] = []
  private(set) var publishedCount = 0
  /// Why some rows must wait for another round.
  private(set) var hindrance: Problem?

  init(
    _ reply: Exchange.Reply, requestedAt: Instant, _ filters: [Filter], _ client: Client, _ authority: any NodeAuthority
  ) throws(Problem) {
    let edge = client.context
    let cursor = reply.position.cursor.flatMap { try? Cursor(parsing: $0) }.flatMap {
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
      guard hasCursor, stored.count < Self.mostFound, client.context.now - requestedAt < Self.longestAge else {
        return finish()
      }
      publishRows()
    }
  }

  private func fail(_ problem: Problem) { then.take()?(.failure(problem)) }

  private func finish() {
    let positions = map.all.map { Position($0, offsets[$0.index] ?? .zero) }
    guard client.context.shardMap.count == map.count else { return fail(Problem(.split)) }
    // A leader that was replaced can have answered the read.
    guard newest.allSatisfy({ $0.offset <= positions[$0.shard.index].offset }) else { return fail(Problem(.electing)) }
    let cursor = Cursor(cluster: client.context.settings.cluster, positions: map.cursorPositions(positions))
    then.take()?(.success(Exchange.Outcome(position: reply.position, cursor: cursor, stored: stored, refused: refused)))
  }

  private func noteStored(_ stamp: Bytes, _ topic: Bytes, isRetained: Bool) {
    guard storedStamps.insert(stamp).inserted else { return }
    stored.append(Exchange.Outcome.Message(stamp: stamp, topic: topic, isRetained: isRetained))
  }

  // MARK: Reading

  /// It reads all shards, because the cursor must be valid for any filter.
  private func readLog(mayStop: Bool, then: @escaping () -> Void) {
    var remaining = map.count
    for shard in map.all {
      read(shard, upTo: nil, mayStop: mayStop) {
        remaining -= 1
        if remaining == 0 { then() }
      }
    }
  }

  private func read(_ shard: ShardID, upTo end: Offset?, mayStop: Bool, then: @escaping () -> Void) {
    let start = offsets[shard.index].map(ReadStart.after) ?? .latest
    let request = ReadRequest(filters: filters, start: start, maximumBytes: Self.pageBytes, known: Offset(.max))
    client.read(request, from: shard) { [self] result in
      guard self.then != nil else { return }
      switch result {
      case .failure(let problem): fail(problem)
      case .success(let page) where page.isBehind: fail(Problem(.electing))
      case .success(let page):
        page.pieces.forEach(examine)
        offsets[shard.index] = page.upTo
        let end = min(end ?? page.committed, page.committed)
        // Before a split, a cursor cannot be at different offsets in the two halves.
        let isEnough = mayStop && stored.count >= Self.mostFound && page.upTo >= map.lastSharedOffset(of: shard)
        if page.upTo >= end || isEnough { then() } else { read(shard, upTo: end, mayStop: mayStop, then: then) }
      }
    }
  }

  private func examine(_ piece: Bytes) {
    piece.withUnsafeBytes { bytes in
      for record in RecordSequence(trusting: bytes) where MessageProperties.areIn(record) {
        guard let stamp = MessageProperties(record)[DatabaseSnapshot.Stamp.property],
          let source = DatabaseSnapshot.Stamp(stamp)?.source, Exchange.database(of: source) == reply.source
        else { continue }
        noteStored(stamp, Bytes(copying: record.topic), isRetained: record.flags.contains(.retain))
      }
    }
  }

  // MARK: Publishing

  /// The rows of a shard go into one batch. A refusal that can pass concerns all of it, so no row overtakes another.
  private func publishRows() {
    let edge = client.context
    guard edge.shardMap.count == map.count else { return fail(Problem(.split)) }
    var (begun, full) = (Set<ShardID>(), Set<ShardID>())
    for row in reply.rows where !storedStamps.contains(row.stamp) {
      let shard = edge.shard(of: row.topic)
      let fits = edge.hasRoom(for: row.data.count + RecordLayout.longestProperties + 4096, in: shard)
      guard !full.contains(shard), fits || !begun.contains(shard) else {
        full.insert(shard)
        continue
      }
      begun.insert(shard)
      do { try publish(row) } catch { refused.append((row.stamp, error.detail)) }
    }
    if unanswered.isEmpty { finish() }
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
    let (topic, type, key, data) = (row.topic, row.type, row.stamp, row.data)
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
      case .headMoved, .topicClosed, .invalid, .memoryFull, .ownerFull, .quotaExceeded, .feature:
        refused.append((row.stamp, Problem(error).detail))
      default: hindrance = Problem(error)
      }
    }
    guard unanswered.isEmpty else { return }
    // It may have been refused here, and stored by another node.
    readLog(mayStop: false) { [self] in
      refused.removeAll { storedStamps.contains($0.stamp) }
      finish()
    }
  }
}
