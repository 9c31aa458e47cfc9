import Core
import Reading
import Testing

@Suite("The shards of a client with many filters")
struct ShardCountsTests {
  @Test("A split looks at few filters, and a shard is still known to be unused when its last filter has gone")
  func split() throws {
    var filters = try (0..<200).map { try Filter("t/\($0)") }
    let (old, new) = (ShardMap(1), ShardMap(2))
    var counts = ShardCounts(old)
    for filter in filters { counts.add(filter, in: old) }
    var visited = 0
    let watched = AnySequence(filters).lazy.map { (filter: Filter) -> Filter in
      visited += 1
      return filter
    }
    counts.split(watched, in: new)
    #expect(counts.shards == new.all && visited < 20)
    while let last = filters.popLast() {
      counts.remove([last], in: new, leaving: filters)
      #expect(counts.shards == new.shards(of: filters))
    }
  }
}
