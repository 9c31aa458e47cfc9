internal import Core
internal import EdgeKit
internal import Reading
internal import Security
internal import ShardAPI

/// Prefetches for the subscriptions that a client sends together, so that they share their round trips to the shards.
/// It opens the feeds for subscriptions that still wait for their turn, and holds the budget for
/// `LogReader.requestMoreStarts`.
///
/// It keeps no pages, and changes neither answers nor their order. So it can simply stop at its limit. Under load,
/// subscriptions then begin one after the other, and do not fill the queues of the router.
final class HeadStarts: EdgeService {
  unowned let edge: EdgeLoop
  /// The filters that the feeds hold for subscriptions that wait, since this second and since the previous one.
  private var newer: [Filter] = []
  private var older: [Filter] = []
  /// How many filters and reads were sent early in this second.
  var used = 0

  init(_ edge: EdgeLoop) { self.edge = edge }

  var remaining: Int { settings.reading.headStartsPerSecond - used }

  /// For a subscription that waits until the earlier ones of its client have caught up.
  func expect(_ filters: [Filter], from connection: Connection) {
    // A new shape of wildcards makes matching slower in each shard, so it must pass the client's budget first.
    for filter in filters where remaining > 0 && FilterLoad([filter]).shapes.isEmpty {
      let shards = fanout.shardMap.shards(of: filter)
      used += max(shards.count, filter.weight / Filter.leastWeight)
      guard remaining >= 0, connection.allows(.subscribe, filter.bytes) else { continue }
      newer.append(filter)
      for shard in shards { fanout.feedClients.changeFilters(of: shard) { $0.hold(filter) } }
    }
  }

  func beginSecond() {
    used = 0
    for filter in exchange(&older, with: exchange(&newer, with: [])) {
      for shard in fanout.shardMap.shards(of: filter) {
        fanout.feedClients.changeFilters(of: shard) { $0.release(filter) }
      }
    }
  }
}
