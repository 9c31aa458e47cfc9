internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Advances the stored cursors that are acknowledged automatically. A message counts as acknowledged when it has been
/// written to the socket.
final class StoredCursorService: EdgeService {
  unowned let edge: EdgeLoop
  /// The members of audiences that have such a cursor.
  private var members: [SlotKey] = []
  /// The connections in `members`, and those that the running job has yet to visit. For lookups only.
  private var watched: Set<SlotKey> = []

  init(_ edge: EdgeLoop) { self.edge = edge }

  func watch(_ connection: Connection) { if watched.insert(connection.key).inserted { members.append(connection.key) } }

  /// Runs once a second.
  func acknowledgeAll() {
    edge.jobs.forEach(exchange(&members, with: [])) { [self] key in
      if connections[key].map(acknowledgeWritten) == true { members.append(key) } else { watched.remove(key) }
    }
  }

  /// Acknowledges what a member of an audience was sent. Returns false if it has no stored cursor.
  @discardableResult func acknowledgeWritten(_ connection: Connection) -> Bool {
    guard let audience = connection.audience else { return false }
    var subscriptions = connection.subscriptionSet?.resting ?? []
    guard connection.storedCursor != nil || subscriptions.contains(where: { $0.storedCursor != nil }) else {
      return false
    }
    // Output that still waits for the socket has not been sent.
    guard connection.output.isEmpty else { return true }
    let offsets = edge.reading.offsets(ofMember: connection, in: audience)
    acknowledge(&connection.storedCursor, at: zip(audience.shards, offsets).map { Position($0, $1) }, for: connection)
    for index in subscriptions.indices where subscriptions[index].storedCursor != nil {
      let positions = subscriptions[index].shardCursors.map {
        Position($0.shard, offsets[Int(audience.shardIndices[$0.shard.index])])
      }
      acknowledge(&subscriptions[index].storedCursor, at: positions, for: connection)
    }
    if !subscriptions.isEmpty { connection.subscriptionSet?.resting = subscriptions }
    return true
  }

  func acknowledge(_ stored: inout StoredCursor?, at positions: [Position], for connection: Connection) {
    guard let known = stored, known.acknowledgesAutomatically else { return }
    let cursor = Cursor(cluster: settings.cluster, positions: edge.shardMap.cursorPositions(positions))
    guard known.acknowledged != cursor else { return }
    stored?.acknowledged = cursor
    edge.registry.storeCursor?(known.name, cursor, connection.account)
  }
}
