internal import Core
internal import EdgeKit
internal import ShardAPI

/// Resolves a subscriber's `Last-Event-ID` to an offset in the log.
///
/// An ID that contains no cursor is looked up in the index: a fixed number of topics, chosen by the hash of the ID.
/// Each record points to the previous one of its topic, so the search reads only records with the same hash, newest
/// first. The index is replicated and expires like the updates, and its memory does not grow with the history.
struct Resumption {
  /// Gets nil if the update is unknown. The subscriber then starts with the oldest.
  typealias Completion = (Result<Offset?, Problem>) -> Void

  private static let indexPage = 16
  /// If an ID was repeated, the first update counts, as in Mercure's hub: a duplicate is better than a loss. The search
  /// for an earlier one ends after this many other entries, so that its cost does not grow with the history.
  private static let lookBack = 32
  private static let pageBytes = 16 << 10
  /// How long after its index record an update's records can appear. They follow immediately, or when their edge has
  /// resent them to a new leader. Records that are still missing after this time were lost with their edge.
  private static let longestRepetition = TimeSpan.seconds(600)

  let client: Client
  let topics: HubTopics
  let interest: UpdateFilter
  let then: Completion

  func find(_ id: Bytes) {
    let cursor = EventID.cursor(in: id).map { client.context.translate($0, for: interest.filters) }
    if let cursor, cursor.cluster == client.context.settings.cluster {
      return client.awaitShard(cursor.newestShard) { then($0.flatMap { offset(in: cursor) }) }
    }
    if EventID.isOfPublisher(id.bytes) { searchIndex(Search(id: id)) } else { then(.success(nil)) }
  }

  private func offset(in cursor: ClientCursor) -> Result<Offset?, Problem> {
    let map = client.context.shardMap
    guard !map.isOlder(than: cursor) else { return .failure(Problem(.split)) }
    return .success(map.offset(of: topics.shard(in: map), in: cursor))
  }

  private struct Search {
    let id: Bytes
    var before: Offset?
    var found: Entry?
    var entriesSinceFound = 0
  }

  private func searchIndex(_ search: Search) {
    let request = HistoryRequest(topic: topics.index(of: search.id), before: search.before, limit: Self.indexPage)
    client.ask(topics.shard(in: client.context.shardMap), .history(request)) { result in
      switch result {
      case .success(.history(let reply)): examine(reply, for: search)
      case .success: then(.failure(Problem(.unknownOutcome)))
      case .failure(let problem): then(.failure(problem))
      }
    }
  }

  private func examine(_ reply: HistoryReply, for search: Search) {
    switch reply.result {
    case .failure(.positionGone): finish(search, isBehind: false)
    case .failure(let error): then(.failure(Problem(error)))
    case .success(let records):
      var next = search
      forEachRecord(in: records) { record in
        next.before = record.offset
        if record.has(id: search.id) {
          next.found = entry(record, search.id)
          next.entriesSinceFound = 0
        } else if next.found != nil {
          next.entriesSinceFound += 1
        }
      }
      let isOver = next.before == search.before || next.entriesSinceFound >= Self.lookBack
      if isOver { finish(next, isBehind: reply.isBehind) } else { searchIndex(next) }
    }
  }

  private func finish(_ search: Search, isBehind: Bool) {
    if let found = search.found { return findUpdate(found, after: found.offset) }
    // A broker that is cut off may lack the update, and the subscriber would get the whole history again.
    then(isBehind ? .failure(Problem(.noQuorum)) : .success(nil))
  }

  private struct Entry {
    let id: Bytes
    let offset: Offset
    let time: WallTime
    /// Whether the subscriber receives this update.
    let isWanted: Bool
  }

  private func entry(_ record: RecordView, _ id: Bytes) -> Entry {
    Entry(id: id, offset: record.offset, time: record.time, isWanted: interest.wants(indexed: record))
  }

  /// Finds the exact record that the subscriber received, because other updates can lie between the records of one
  /// update.
  private func findUpdate(_ entry: Entry, after offset: Offset) {
    guard entry.isWanted else { return then(.success(entry.offset)) }
    read(after: offset) { page in
      var found: Offset?
      var isOver = page.upTo >= page.committed
      forEachRecord(in: page.pieces) { record in
        if found == nil, record.has(id: entry.id), interest.accepts(record) { found = record.offset }
        if record.time.milliseconds - entry.time.milliseconds > Self.longestRepetition.milliseconds { isOver = true }
      }
      if let found { return then(.success(found)) }
      guard isOver else { return findUpdate(entry, after: page.upTo) }
      then(page.isBehind ? .failure(Problem(.noQuorum)) : .success(entry.offset))
    }
  }

  private func read(after offset: Offset, _ use: @escaping (ReadReply.Page) -> Void) {
    let query = PageQuery.messages(interest.filters, after: offset, maximumBytes: Self.pageBytes)
    client.read(query, at: topics.shard) { result in
      switch result {
      case .success(let page): use(page)
      case .failure(let problem): then(.failure(problem))
      }
    }
  }

  private func forEachRecord(in pieces: [Bytes], _ body: (RecordView) -> Void) {
    for piece in pieces { piece.withUnsafeBytes { for record in RecordSequence(trusting: $0) { body(record) } } }
  }
}
