internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// When a shard splits, the feeds of both halves continue at the split, as after an interruption.
extension ReadingService {
  /// Call this before the map changes.
  func prepareForSplit(of parent: ShardID, at offset: Offset) {
    pushes.deliverAll()
    guard fanout.feeds[parent.index].upTo.next < offset else { return }
    // The feed has missed messages. Only readers can get them from both halves in one order.
    for case let audience? in fanout.audiences where audience.shardIndices[parent.index] >= 0 {
      unpark(audience)
      detachWithUnstored(from: audience)
      for key in audience.waiters.map(\.connection) {
        if let connection = connections[key] { edge.polls.finishWaiting(connection) }
      }
      audience.stream.trim(to: audience.stream.end, arena: &fanout[audience.format].arena)
    }
  }

  /// Call this when the map has grown by the child. O(connections + filters).
  func shardSplit(_ parent: ShardID, _ child: ShardID) {
    let old = fanout.shardMap
    let new = edge.shardMap
    for slot in 0..<connections.slotCount { connections[slot: slot]?.split(parent, child, from: old, to: new) }
    edge.renderer.shardMap = new
    fanout.split(parent, child, in: new)
    unstored.use(new)
    sharedReads = SharedReads(settings.reading)
    host.requestImmediateTurn()
  }
}

extension Connection {
  fileprivate func split(_ parent: ShardID, _ child: ShardID, from old: ShardMap, to new: ShardMap) {
    if let reader { sendNewest(reader) }
    (reader ?? waitingPoll)?.split(from: old, to: new)
    subscriptionSet?.resting.split(from: old, to: new)
    unstoredBacklog?.split(parent, child, in: new)
    continueReading()
  }
}
