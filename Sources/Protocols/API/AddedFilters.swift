internal import Core
public import EdgeKit
public import Reading

/// The filters of a resuming client that its cursor was not made for.
///
/// A cursor names only the shards of its filters, and a missing shard means the beginning of that shard. A chat that
/// opens one more room would therefore get the room's whole history, if the room is in another shard. So the node extends
/// the cursor before the subscription starts:
///
/// ```
///   rooms/a in shard 0, kept    0.70 ──▶ 0.70
///   rooms/b in shard 0, added   0.70 ──▶ 0.70    the place that the subscription has reached
///   rooms/c in shard 3, added      ? ──▶ 3.912   the end of that shard
/// ```
public struct AddedFilters {
  private let query: ReadQuery
  private let cursor: Cursor
  private let kept, added: [Filter]

  /// Nil if the query has no cursor, so that all its filters are new anyway.
  init?(_ added: Set<Filter>, in query: ReadQuery) {
    guard let cursor = query.start.cursor else { return nil }
    self.query = query
    self.cursor = cursor
    self.added = query.filters.filter(added.contains)
    kept = query.filters.filter { !added.contains($0) }
  }

  /// Passes the query to `then`, with a cursor that covers all its filters.
  public func place(for client: Client, then: @escaping (Result<ReadQuery, Problem>) -> Void) {
    let edge = client.context
    // After a restore, only the kept filters say which shards the numbers in the cursor stand for.
    let old = kept.isEmpty ? Cursor(cluster: edge.settings.cluster) : edge.translate(cursor, for: kept)
    // With the cursor of another cluster, all filters get a gap and start again.
    guard old.cluster == edge.settings.cluster else { return then(.success(query(from: old))) }
    do { try edge.check(.cursor(old)) } catch { return then(.failure(error)) }
    guard !edge.isAwaited(old.newestShard) else {
      return client.awaitShard(old.newestShard) { [unowned client] result in
        if case .failure(let problem) = result { then(.failure(problem)) } else { place(for: client, then: then) }
      }
    }

    let map = edge.shardMap
    let covered = Set(map.shards(of: kept))
    let elsewhere = added.filter { !covered.isSuperset(of: map.shards(of: $0)) }
    guard !elsewhere.isEmpty else { return then(.success(query(from: old))) }
    client.findStart(of: ReadQuery(filters: elsewhere, start: .latest)) { [unowned client] result in
      // A split can have moved further filters out of the covered shards.
      guard client.context.shardMap.count == map.count else { return place(for: client, then: then) }
      then(result.map { query(from: extend(old, beyond: covered, to: $0.cursor, map)) })
    }
  }

  private func extend(_ old: Cursor, beyond covered: Set<ShardID>, to ends: Cursor, _ map: ShardMap) -> Cursor {
    let offsets = map.shards(of: query.filters).map {
      Position($0, map.offset(of: $0, in: covered.contains($0) ? old : ends))
    }
    var extended = Cursor(cluster: old.cluster, positions: map.cursorPositions(offsets))
    extended.seen = old.seen
    return extended
  }

  private func query(from cursor: Cursor) -> ReadQuery {
    var placed = query
    if case .remainingValues(_, let last) = query.start, cursor.cluster == self.cursor.cluster {
      placed.start = .remainingValues(cursor, after: last)
    } else if case .remainingValues = query.start {
      // The restored cluster can have other shards, so all retained messages come again.
      placed.start = .remainingValues(cursor, after: Position(ShardID(0), .zero))
    } else {
      placed.start = .cursor(cursor)
    }
    return placed
  }
}
