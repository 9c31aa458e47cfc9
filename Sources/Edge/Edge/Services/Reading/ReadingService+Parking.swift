internal import Core
internal import EdgeKit
internal import Reading

/// Readers of individually served clients that have everything. They are parked until a message arrives that matches
/// their filters.
extension ReadingService {
  func park(_ reader: Reader, _ connection: Connection) {
    guard let audience = reader.audience, !reader.isParked else { return }
    if reader.cursors.count > 1 { reader.cursors = [SubscriptionCursor(merging: reader.cursors)] }
    switch reader.place {
    case .catchingUp, .wokenForFeed: audience.remove(reader: connection.key)
    case .alone, .joining, .parked, .woken: break
    }
    if !reader.isInParkedList { audience.parkedReaders.append(connection.key) }
    reader.place = .parked
  }

  /// Updates the reader's own cursor when it stops being parked.
  func unpark(_ reader: Reader) {
    guard reader.isParked, let audience = reader.audience else { return }
    reader.place = .woken
    reader.cursors[0].advance(toAtLeast: parkedOffsets(of: audience), of: audience)
  }

  /// The offsets up to which the parked readers of an audience have everything.
  func parkedOffsets(of audience: Audience) -> [Offset] { audience.parkedOffsets ?? fanout.cursor(of: audience) }

  /// Resumes all parked readers. Readers that are already active are skipped.
  func unpark(_ audience: Audience) {
    for key in audience.parkedReaders {
      guard let reader = connections[key]?.reader, reader.isParked else { continue }
      unpark(reader)
      edge.visits.request(Int(key.index))
      readersToAdvance.append(key)
    }
    audience.parkedOffsets = nil
  }

  /// The reader waits for the feed, not for its client, so it must be notified when the feed advances.
  func waitForFeed(_ reader: Reader, _ connection: Connection) {
    guard case .woken = reader.place, !reader.isWaitingForPages, let audience = reader.audience else { return }
    reader.place = .wokenForFeed
    fanout.addReader(to: audience, connection.key)
  }
}

extension SubscriptionCursor {
  /// Merges several cursors that have all caught up.
  init(merging cursors: [SubscriptionCursor]) {
    self = cursors[0]
    guard cursors.count > 1 else { return }
    for cursor in cursors.dropFirst() {
      filters += cursor.filters
      for (index, shardCursor) in cursor.shardCursors.enumerated() {
        if let known = shardCursors.firstIndex(where: { $0.shard == shardCursor.shard }) {
          shardCursors[known].filters = (shardCursors[known].filters + shardCursor.filters).distinct
          shardCursors[known].offset = max(shardCursors[known].offset, shardCursor.offset)
          shardCursors[known].known = min(shardCursors[known].known, shardCursor.known)
        } else {
          shardCursors.append(shardCursor)
          startOffsets.append(cursor.startOffsets[index])
        }
      }
    }
    filters = filters.distinct
    let order = shardCursors.indices.sorted { shardCursors[$0].shard < shardCursors[$1].shard }
    shardCursors = order.map { shardCursors[$0] }
    // Earlier messages belong to none of the merged subscriptions. A subscription that is added later and starts
    // further back delivers everything that it wants.
    startOffsets = shardCursors.map(\.offset)
  }

  mutating func advance(toAtLeast offsets: [Offset], of audience: Audience) {
    for index in shardCursors.indices {
      shardCursors[index].offset = max(
        shardCursors[index].offset, offsets[Int(audience.shardIndices[shardCursors[index].shard.index])])
      shardCursors[index].phase = .ready
      shardCursors[index].isAtEnd = false
    }
    startOffsets = shardCursors.map(\.offset)
  }
}
