internal import Core
internal import EdgeKit
internal import Reading
internal import Security
internal import ShardAPI

/// What happens to subscriptions without a command.
extension Subscriptions {
  /// The reader has delivered everything that exists.
  func caughtUp(_ reader: Reader) {
    guard reader.format != .individual else { return edge.reading.park(reader, connection) }
    // Subscriptions with stored cursors end when their messages have been sent and acknowledged.
    let mustBeSent = reader.cursors.contains {
      $0.storedCursor?.acknowledgesAutomatically == true && edge.fanout.areClosed($0.filters)
    }
    if mustBeSent, !connection.output.isEmpty { return }
    edge.reading.joinAudience(reader, connection)
    let cursors = subscriber.namesSubscriptions ? reader.cursors : [SubscriptionCursor(merging: reader.cursors)]
    resting = cursors.map { $0.reduced(for: connection.audience) }
    connection.report(.joinedStream(connection.audience?.filters ?? []))
    if cursors.contains(where: { $0.storedCursor?.acknowledgesAutomatically == true }) {
      edge.storedCursors.watch(connection)
    }
    if subscriber.namesSubscriptions { endClosed(among: cursors) }
    if connection.reader == nil { connection.report(.caughtUp) }
  }

  /// Ends the subscriptions whose topics are all closed, and continues with the others.
  private func endClosed(among cursors: Cursors) {
    var candidates = cursors.filter { $0.index == nil }.map { (name: $0.subscriptionID, filters: $0.filters) }
    if let own = connection.ownAudience?.own {
      let closed = exchange(&own.possiblyClosed, with: []).filter { edge.fanout.areClosed([$0]) }
      for topic in closed.sorted(by: { $0.bytes.precedes($1.bytes) }) {
        candidates += cursors.first?.index?.subscriptions(with: topic) ?? []
      }
    }
    let ended = candidates.filter { edge.fanout.areClosed($0.filters) }.map(\.name).distinct
      .filter { !subscriber.outlastsClosedTopics($0) }
    guard !ended.isEmpty else { return }
    edge.storedCursors.acknowledgeWritten(connection)
    remove(ended)
    for name in ended { connection.report(.closed(name)) }
  }

  // MARK: Access

  /// O(subscriptions).
  var filters: [Filter] { cursors.flatMap(\.allFilters) + subscriber.otherFilters }

  /// Ends what the client may no longer receive, and tells it. Returns false if nothing remains, or if the rest cannot
  /// continue alone.
  func continueWithAllowedTopics(evenWithNone: Bool) -> Bool {
    let all = filters.distinct
    let lost = all.filter { !connection.allows(.subscribe, $0.bytes) }
    if evenWithNone, subscriber.namesSubscriptions { endStoredCursors(within: Set(lost)) }
    guard evenWithNone || lost.count < all.count, cursors.canContinue(without: lost) else { return false }
    unsubscribe(from: lost)
    // The topics that remain of a subscription may all be closed.
    if let own = connection.ownAudience?.own, own.countsRepetitions { own.possiblyClosed = Set(own.all) }
    connection.reportRevoked(lost)
    return true
  }

  /// A stored cursor cannot continue with some of its topics. If it loses all, it ends alone, and the other
  /// subscriptions continue.
  private func endStoredCursors(within lost: Set<Filter>) {
    let names = cursors.filter { $0.storedCursor != nil && $0.filters.allSatisfy(lost.contains) }.map(\.subscriptionID)
    guard !names.isEmpty else { return }
    edge.storedCursors.acknowledgeWritten(connection)
    remove(names)
  }
}

extension [SubscriptionCursor] {
  /// A stored cursor would pass what the client has not received. A page that cannot be read again may contain the lost
  /// topics.
  func canContinue(without lost: [Filter]) -> Bool {
    let lost = Set(lost)
    return allSatisfy { cursor in
      guard cursor.filters.contains(where: lost.contains) else { return true }
      var cursor = cursor
      cursor.dropPages()
      return cursor.storedCursor == nil && cursor.shardCursors.allSatisfy { $0.heldPage == nil }
    }
  }
}
