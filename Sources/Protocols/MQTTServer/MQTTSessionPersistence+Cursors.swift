internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import Reading
internal import ShardAPI

extension MQTTSessionPersistence {
  /// Converts the cursors to their stored form. It omits QoS 0 subscriptions, and those that have not been announced to
  /// the client.
  func savedCursors(_ cursors: [SubscriptionCursor], of session: MQTTSession) -> [MQTTSessionProgress
    .SubscriptionCursor]
  {
    var wanted = Set<Filter>()
    for subscription in session.subscriptions.all where subscription.qos != .atMostOnce {
      wanted.insert(subscription.filter)
    }
    return cursors.compactMap { $0.isAnnounced ? savedCursor($0.withoutIndex, wanted) : nil }
  }

  /// Returns nil if nothing needs to be stored.
  private func savedCursor(_ cursor: SubscriptionCursor, _ wanted: Set<Filter>) -> MQTTSessionProgress
    .SubscriptionCursor?
  {
    let numbers = cursor.filters.compactMap { wanted.contains($0) ? filterNumbers[$0.bytes] : nil }
    guard !numbers.isEmpty else { return nil }
    var shardCursors: [MQTTSessionProgress.ShardCursor] = []
    for (shardCursor, began) in zip(cursor.shardCursors, cursor.startOffsets) {
      guard shardCursor.filters.contains(where: { wanted.contains($0) && filterNumbers[$0.bytes] != nil }) else {
        continue
      }
      let offset = max(shardCursor.offset, began)
      shardCursors.append(
        MQTTSessionProgress.ShardCursor(
          shard: shardCursor.shard.value, start: began.value, offset: offset.value,
          valuesAfter: shardCursor.values?.after.value))
    }
    return MQTTSessionProgress.SubscriptionCursor(
      subscriptions: numbers, shardCursors: shardCursors.sorted { $0.shard < $1.shard })
  }
}
