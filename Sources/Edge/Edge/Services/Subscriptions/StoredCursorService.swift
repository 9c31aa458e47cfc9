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
  private var watched: [SlotKey: AcknowledgementPace] = [:]

  init(_ edge: EdgeLoop) { self.edge = edge }

  func watch(_ connection: Connection) {
    if watched.updateValue(AcknowledgementPace(at: now), forKey: connection.key) == nil {
      members.append(connection.key)
    }
  }

  /// Runs once a second.
  func acknowledgeAll() {
    edge.jobs.forEach(exchange(&members, with: [])) { [self] key in
      if let connection = connections[key], !isDue(connection) || acknowledgeWritten(connection) {
        members.append(key)
      } else {
        watched[key] = nil
      }
    }
  }

  private func isDue(_ connection: Connection) -> Bool {
    guard let audience = connection.audience else { return true }
    let (offsets, now) = (fanout.cursor(of: audience), now)
    let hasSentAll = connection.output.isEmpty && audience.stream.isEmpty
    return watched[connection.key]?.isDue(at: offsets, after: audience.lastRecord, hasSentAll: hasSentAll, now) ?? true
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

/// Decides in which seconds the stored cursors of a connection are acknowledged.
///
/// An acknowledgement is an entry in the log, so it moves the cursors that read this log. If each move were
/// acknowledged, every connected consumer of an idle cluster would write once a second for ever. But the cursor of an
/// idle consumer must move now and then. Otherwise retention would pass it, and the consumer would be told of a gap.
private struct AcknowledgementPace {
  /// A consumer is idle after this time without a message. Until then, an acknowledgement that a failover has lost is
  /// soon followed by another.
  private static let idleAfter = TimeSpan.seconds(10)
  /// An idle consumer is acknowledged after this time, or when a shard has this many new entries.
  private static let idleStep = (time: TimeSpan.seconds(60), entries: UInt64(100))

  /// The `Audience.lastRecord` up to which the client has been sent everything.
  private var sentRecord: UInt64?
  private var activeAt: Instant
  private var last: (time: Instant, offsets: [Offset])

  init(at now: Instant) { (activeAt, last) = (now, (now, [])) }

  /// `offsets` are the ends of the audience's shards, and `record` is its `lastRecord`.
  mutating func isDue(at offsets: [Offset], after record: UInt64, hasSentAll: Bool, _ now: Instant) -> Bool {
    if record != sentRecord { activeAt = now }
    if hasSentAll { sentRecord = record }
    let isFarBehind = zip(last.offsets, offsets).contains { $1.value >= $0.value + Self.idleStep.entries }
    guard now - activeAt < Self.idleAfter || now - last.time >= Self.idleStep.time || isFarBehind else { return false }
    last = (now, offsets)
    return true
  }
}
