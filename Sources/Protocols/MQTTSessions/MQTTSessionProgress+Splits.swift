public import Core
public import MQTT

/// A split does not rewrite stored sessions, so they refer to the shards that their last edge knew.
extension MQTTSessionProgress {
  /// An edge can resume the session if it knows at least this many shards.
  public var shardsNeeded: Int {
    let ofCursors = cursors.flatMap(\.shardCursors).map { Int($0.shard) }
    let tokens = backlog + inFlight.filter { !$0.isReceived }.map(\.token)
    let ofMessages = tokens.compactMap { MQTTDeliveryToken.position(of: $0)?.shard.index }
    return ((ofCursors + ofMessages).max() ?? 0) + 1
  }
}

extension MQTTSessionProgress.SubscriptionCursor {
  /// A shard that is newer than the session's last save continues where its parent was.
  public func cursor(of shard: ShardID, in map: ShardMap) -> MQTTSessionProgress.ShardCursor? {
    if let own = shardCursors.first(where: { $0.shard == shard.value }) { return own }
    guard let split = map.origin(of: shard), split.offset > .zero, let parent = cursor(of: split.parent, in: map)
    else { return nil }
    let last = split.offset.value
    return MQTTSessionProgress.ShardCursor(
      shard: shard.value, start: min(parent.start, last), offset: min(parent.offset, last),
      valuesAfter: parent.valuesAfter.map { min($0, last) })
  }
}
