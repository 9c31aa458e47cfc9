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
  func send(_ notice: AccessNotice, _ connection: Connection) { sendNotice(notice.name, notice.members, connection) }

  /// For a client with a single subscription. See `Subscriptions.continueWithAllowedTopics`.
  func continueWithAllowedTopics(_ connection: Connection) -> Bool {
    let edge = connection.edge
    edge.reading.readIndividually(connection)
    guard let old = connection.reader, case .subscribe = old.goal else { return false }
    let lost = old.filters.filter { !connection.allows(.subscribe, $0.bytes) }
    guard old.consumer == nil || lost.isEmpty, old.cursors.canContinue(without: lost) else { return false }
    let reader = Reader(goal: old.goal, cursors: old.cursors)
    reader.dropPages()
    reader.cursors.remove(lost)
    guard !reader.cursors.isEmpty else { return false }
    (reader.hasAnnouncedStart, reader.consumer) = (old.hasAnnouncedStart, old.consumer)
    edge.reading.release(old, of: connection)
    edge.reading.start(reader, on: connection, format: format)
    send(.revoked(lost.map(\.bytes) + connection.leaveForbiddenPresenceTopics().map(\.bytes)), connection)
    return true
  }
}
