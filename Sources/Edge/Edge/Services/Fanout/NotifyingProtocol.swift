internal import Core
internal import Feeds
internal import Reading
internal import Security

/// A protocol whose stream can also contain notices for one client: about presence, and about its access.
protocol NotifyingProtocol: StreamingProtocol {
  /// Sends a JSON object with these members that is not a message of a topic.
  func sendNotice(_ name: StaticString, _ members: Bytes, _ connection: Connection)
}

extension NotifyingProtocol {
  func sendPresence(_ members: Bytes, _ connection: Connection) { sendNotice("presence", members, connection) }

  // MARK: Access

  func send(_ notice: AccessNotice, _ connection: Connection) { sendNotice(notice.name, notice.members, connection) }

  func accessExpires(at time: WallTime, _ connection: Connection) { send(.expires(at: time), connection) }

  func continueWithAllowedTopics(_ connection: Connection) -> Bool {
    let edge = connection.edge
    edge.reading.readIndividually(connection)
    guard let old = connection.reader, case .subscribe = old.goal else { return false }
    old.dropPages()
    let lost = old.filters.filter { !connection.allows(.subscribe, $0.bytes) }
    for cursor in old.cursors where cursor.filters.contains(where: lost.contains) {
      // A consumer would acknowledge what it has not received. A page that cannot be read again may contain the lost topics.
      guard (cursor.consumer ?? old.consumer) == nil, cursor.shardCursors.allSatisfy({ $0.heldPage == nil }) else { return false }
    }
    let reader = Reader(goal: old.goal, cursors: old.cursors.compactMap { $0.removing(lost) })
    guard !reader.cursors.isEmpty else { return false }
    (reader.hasAnnouncedStart, reader.consumer) = (old.hasAnnouncedStart, old.consumer)
    subscriptionCursors = reader.cursors
    edge.reading.release(old, of: connection)
    edge.reading.start(reader, on: connection, format: format)
    let left = connection.forbiddenPresenceTopics
    for topic in left { _ = (edge.presence.leave(topic, connection), edge.presence.unwatch(topic, connection)) }
    send(.revoked(lost.map(\.bytes) + left.map(\.bytes)), connection)
    return true
  }
}
