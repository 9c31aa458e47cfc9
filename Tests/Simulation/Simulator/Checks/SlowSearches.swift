internal import Core
internal import ShardAPI

/// Counts the progress of reads that have not found a message yet.
///
/// Some seeds allow a page only one call to the disk, where a real node allows 1,024. Such a page passes a single record
/// that is hidden, or whose hash collides. A search from a distant edge then takes minutes, and delivers nothing on its
/// way. Each search counts an offset only once, and only in the log that existed at the start, so the steps end.
struct SlowSearches {
  private struct Search: Hashable {
    let shard: ShardID
    let edge: EdgeLoopID
    let filters: [Filter]
  }

  private let ends: [Offset]
  /// For lookups only.
  private var reached: [Search: Offset] = [:]
  private(set) var steps = 0

  init(_ ledger: Ledger) { ends = ledger.shards.map { Offset(UInt64($0.entries.count)) } }

  mutating func note(_ page: ReadReply.Page, of shard: ShardID, for filters: [Filter], at edge: EdgeLoopID) {
    let search = Search(shard: shard, edge: edge, filters: filters)
    guard page.pieces.isEmpty, shard.index < ends.count, page.upTo < ends[shard.index],
      page.upTo > reached[search] ?? .zero
    else { return }
    reached[search] = page.upTo
    steps += 1
  }
}
