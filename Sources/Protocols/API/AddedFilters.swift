internal import Core
internal import EdgeKit
internal import Reading

/// The filters that a client adds to its subscription, with a start of their own.
///
/// A client has one cursor, which cannot say that one filter is further than another. So the node first brings all
/// filters to the same place, the *join*. Streams and polls take the same steps:
///
/// ```
///   kept filters    cursor ── missed messages ──▶ ┐
///                                                join ── an ordinary subscription to all filters ──▶
///   added filters   their last messages or values ┘
/// ```
///
/// The join is the end of the log in every shard, so the result does not depend on which filters share a shard. The
/// client gets the join only after the start of the added filters. If its connection breaks earlier, it asks again.
struct AddedFilters {
  /// The note in the cursors before the join. An `EventSource` repeats its URL with the last cursor that it has seen,
  /// and only this note shows whether the `added` in that URL has taken effect.
  static let cursorNote: StaticString = "~adding:1"

  /// Nil if all filters are new.
  let kept: ReadQuery?
  let added: ReadQuery

  /// The most bytes of messages in the start. `last` has its own limit, and retained messages have none.
  var maximumBytes: Int { if case .cursor = added.start { RequestLimits.bytesPerResponse } else { .max } }

  /// Whether the start has nothing to deliver.
  var startsWithNewMessages: Bool { added.start == .latest }

  /// Set if an earlier poll has found the join, and had no room for all retained messages.
  var earlierJoin: Cursor? { if case .remainingValues(let join, _) = added.start { join } else { nil } }

  /// Finds the join, after the kept filters have caught up to `keptEnd`.
  func findJoin(after keptEnd: [Position], for client: Client, then: @escaping (Result<Cursor, Problem>) -> Void) {
    let edge = client.context
    let map = edge.shardMap
    let covered = Set(map.shards(of: kept?.filters ?? []))
    func join(_ ends: Cursor) -> Cursor {
      let reached = Cursor(cluster: ends.cluster, positions: keptEnd)
      let offsets = covered.union(map.shards(of: added.filters)).sorted().map {
        Position($0, map.offset(of: $0, in: covered.contains($0) ? reached : ends))
      }
      return Cursor(cluster: ends.cluster, positions: map.cursorPositions(offsets))
    }
    let elsewhere = added.filters.filter { !covered.isSuperset(of: map.shards(of: $0)) }
    guard !elsewhere.isEmpty else { return then(.success(join(Cursor(cluster: edge.settings.cluster)))) }
    client.findStart(of: ReadQuery(filters: elsewhere, start: .latest)) { [unowned client] result in
      // A split can have moved further filters out of the covered shards.
      guard edge.shardMap.count == map.count else { return findJoin(after: keptEnd, for: client, then: then) }
      then(result.map { join($0.cursor) })
    }
  }

  /// The start of the added filters. Whatever is newer than the join comes with the ordinary subscription.
  func start(upTo join: Cursor, _ edge: EdgeContext) -> ReadQuery {
    var query = added
    // The join of an earlier poll is from another cluster after a restore.
    query.end = edge.translate(join, for: added.filters)
    return query
  }

  /// The gap with which a start ends if it has not reached the join: because of its size, or because a broker lacks the
  /// newest messages.
  func gap(from end: [Position], to join: Cursor, _ edge: EdgeContext) -> SubscriptionGap? {
    let map = edge.shardMap
    let lacking = end.filter { $0.offset < map.offset(of: $0.shard, in: join) }
    guard !lacking.isEmpty else { return nil }
    return SubscriptionGap(
      reason: .truncated, from: edge.renderer.text(of: end).text, to: join.description,
      filters: added.filters.filter { filter in lacking.contains { map.overlaps(filter, $0.shard) } })
  }
}
