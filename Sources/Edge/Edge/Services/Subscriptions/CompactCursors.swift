internal import Core
internal import Reading

/// The subscriptions of a client. Most idle clients have one, in one shard, whose offset their audience knows. That needs no memory of its own.
enum CompactCursors {
  case single(id: String, filters: [Filter], start: Offset)
  case list([Reader.SubscriptionCursor])

  init(_ cursors: [Reader.SubscriptionCursor] = []) {
    // Only `reduced(for:)` removes the cursors of the shards.
    let isSingle = cursors.count == 1 && cursors[0].shardCursors.isEmpty && cursors[0].startOffsets.count == 1
    self = isSingle ? .single(id: cursors[0].subscriptionID, filters: cursors[0].filters, start: cursors[0].startOffsets[0]) : .list(cursors)
  }

  var all: [Reader.SubscriptionCursor] {
    get {
      switch self {
      case .list(let cursors): return cursors
      case .single(let id, let filters, let start):
        var cursor = Reader.SubscriptionCursor(filters: filters, subscriptionID: id, shardCursors: [])
        (cursor.startOffsets, cursor.isAnnounced) = ([start], true)
        return [cursor]
      }
    }
    set { self = CompactCursors(newValue) }
  }
}
