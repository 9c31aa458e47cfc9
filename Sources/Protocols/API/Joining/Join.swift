internal import Core
internal import EdgeKit
internal import Reading

/// The two halves of a request that adds filters to a subscription. Each has its own start.
struct AddedFilters {
  /// Nil if all filters are new.
  var kept: ReadQuery?
  var added: ReadQuery
}

/// The stream or the poll that a `Join` writes to.
protocol JoinResponse {
  var client: Client { get }

  /// These two send as much as the response has room for.
  func sendMissed(_ query: ReadQuery, then: @escaping (ReadProgress) -> Void) throws(Problem)
  func sendStart(_ query: ReadQuery, then: @escaping (ReadProgress) -> Void) throws(Problem)
  /// Called once, before the first `sendStart`.
  func beginStart()
  /// The join is not complete: the kept filters are at `cursor`, and the added ones continue at `next`. Returns false if
  /// the response ends here, so that the client must ask again.
  func pause(at cursor: Cursor, lastValue: Position?, next: ClientCursor?) -> Bool
  /// `knownEnd` is how far the start has seen the log; see `ReadQuery.knownEnd`.
  func finish(at join: Cursor, knownEnd: Cursor?) throws(Problem)
  func fail(_ problem: Problem)
}

/// Adds filters to a client's subscription.
///
/// A client has one cursor, which cannot say that one filter is further than another. So the node first brings all
/// filters to the same place, the *join*:
///
/// ```
///   kept filters    cursor ── missed messages ──────────────────────────▶ ┐
///                                                                        join ── all filters, as usual ──▶
///   added filters   last messages, values, or all after `addedCursor` ──▶ ┘
/// ```
///
/// The join is the end of the log in every shard, so the result does not depend on which filters share a shard. It always
/// comes from the shards, and never from the client. If the client asks again, it gets a new join.
///
/// While a shard has no leader, each read can reach another broker, and some of them lack the newest messages. A read
/// that ends early for that reason has lost nothing. The join waits for a broker that has the messages, and continues.
struct Join {
  private var filters: AddedFilters
  private let response: any JoinResponse

  init(_ filters: AddedFilters, _ response: any JoinResponse) {
    self.filters = filters
    self.response = response
  }

  private var client: Client { response.client }
  private var edge: EdgeContext { client.context }

  /// Throws what the later steps would refuse, while the response can still be an error.
  func check() throws(Problem) {
    try edge.check(filters.added.start)
    if let kept = filters.kept { try edge.check(kept.start) }
  }

  // MARK: The kept filters

  func begin() {
    guard let kept = filters.kept else { return findJoin(after: []) }
    attempt { () throws(Problem) in
      try response.sendMissed(kept) { progress in
        let cursor = cursor(at: progress.positions, known: progress.known, of: kept)
        var next = self
        next.filters.kept?.start = .resume(ClientCursor(cursor, lastValue: progress.lastValue))
        if progress.hasCaughtUp {
          next.findJoin(after: progress.positions)
        } else {
          next.beginAgain(at: cursor, lastValue: progress.lastValue)
        }
      }
    }
  }

  private func beginAgain(at cursor: Cursor, lastValue: Position?) {
    if response.pause(at: cursor, lastValue: lastValue, next: filters.added.start.clientCursor) { begin() }
  }

  // MARK: The join

  private func findJoin(after keptEnd: [Position]) {
    let map = edge.shardMap
    let covered = Set(map.shards(of: filters.kept?.filters ?? []))
    let reached = Cursor(cluster: edge.settings.cluster, positions: keptEnd)
    func join(_ ends: Cursor) -> Cursor {
      let offsets = covered.union(map.shards(of: filters.added.filters)).sorted().map {
        Position($0, map.offset(of: $0, in: covered.contains($0) ? reached : ends))
      }
      return Cursor(cluster: reached.cluster, positions: map.cursorPositions(offsets))
    }
    let elsewhere = filters.added.filters.filter { !covered.isSuperset(of: map.shards(of: $0)) }
    guard !elsewhere.isEmpty else { return useIfRecent(join(reached)) }
    client.findStart(of: ReadQuery(filters: elsewhere, start: .latest)) { result in
      // A split can have moved further filters out of the covered shards.
      guard edge.shardMap.count == map.count else { return findJoin(after: keptEnd) }
      attempt { () throws(Problem) in useIfRecent(join(try result.get().cursor)) }
    }
  }

  /// A broker that is behind can report an end of the log that the added filters have already passed. From that join,
  /// they would get messages twice.
  private func useIfRecent(_ join: Cursor) {
    func beginStart() {
      response.beginStart()
      if filters.added.start == .latest { finish(at: join, knownEnd: nil) } else { sendStart(upTo: join) }
    }
    guard let own = filters.added.start.clientCursor, own.cluster == join.cluster, isAhead(own, of: join) else {
      return beginStart()
    }
    awaitLog(upTo: own) { exists in if exists { beginAgain(at: join, lastValue: nil) } else { beginStart() } }
  }

  // MARK: The added filters

  /// Whatever is newer than the join comes with the ordinary subscription.
  private func sendStart(upTo join: Cursor) {
    var query = filters.added
    query.end = join
    attempt { () throws(Problem) in
      try response.sendStart(query) { progress in continueStart(after: progress, upTo: join) }
    }
  }

  private func continueStart(after progress: ReadProgress, upTo join: Cursor) {
    let map = edge.shardMap
    let end = Cursor(cluster: join.cluster, positions: progress.positions)
    guard progress.lastValue != nil || isAhead(ClientCursor(join), of: end) else {
      return finish(at: join, knownEnd: end)
    }
    // The reader has passed the messages after the join without sending them.
    let sent = progress.positions.map { Position($0.shard, min($0.offset, map.offset(of: $0.shard, in: join))) }
    let rest = ClientCursor(cursor(at: sent, known: progress.known, of: filters.added), lastValue: progress.lastValue)
    func proceed() {
      var next = self
      next.filters.added.start = .resume(rest)
      if response.pause(at: join, lastValue: nil, next: rest) { next.sendStart(upTo: join) }
    }
    guard progress.hasCaughtUp else { return proceed() }
    // If the log has lost its end, the ordinary subscription reports that as a gap.
    awaitLog(upTo: ClientCursor(join)) { exists in if exists { proceed() } else { finish(at: join, knownEnd: nil) } }
  }

  private func finish(at join: Cursor, knownEnd: Cursor?) {
    attempt { () throws(Problem) in try response.finish(at: join, knownEnd: knownEnd) }
  }

  // MARK: Cursors

  /// Whether the first cursor is further than the second in a shard of the added filters.
  private func isAhead(_ cursor: ClientCursor, of other: Cursor) -> Bool {
    let map = edge.shardMap
    return map.isOlder(than: cursor)
      || map.shards(of: filters.added.filters).contains {
        map.offset(of: $0, in: cursor) > map.offset(of: $0, in: other)
      }
  }

  /// A broker that is behind refuses a read beyond its log, and the router then asks the others. So this waits until a
  /// broker has the cursor, or until a leader says that the cursor does not exist.
  private func awaitLog(upTo cursor: ClientCursor, then: @escaping (_ exists: Bool) -> Void) {
    client.findStart(of: ReadQuery(filters: filters.added.filters, start: .resume(cursor))) { result in
      attempt { () throws(Problem) in then(!isAhead(cursor, of: try result.get().cursor)) }
    }
  }

  private func cursor(at offsets: [Position], known: [Position], of query: ReadQuery) -> Cursor {
    var cursor = Cursor(cluster: edge.settings.cluster, positions: edge.shardMap.cursorPositions(offsets))
    cursor.setKnown(known, for: query.filters)
    cursor.seen = query.start.seen
    return cursor
  }

  private func attempt(_ step: () throws(Problem) -> Void) {
    guard !client.isClosed else { return }
    do { try step() } catch { response.fail(error) }
  }
}
