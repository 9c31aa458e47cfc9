import Core
import Testing

@Suite("The shards of topics and filters")
struct ShardMapTests {
  @Test(
    "A filter involves only the shards that can have its topics",
    arguments: [
      ("orders/42", 1), ("users/ann/inbox/#", 1), ("room/{7}/#", 1), ("users/ann/#", 2), ("chat/#", 4),
      ("users/+/log", 2), ("a/+", 16),
      ("$SYS/#", 16), ("@app/#", 1), ("@app/+/{7}", 1),
      ("users/+/inbox", 16), ("+/{7}", 20), ("#", 22),
    ])
  func shards(filter: String, count: Int) throws {
    #expect(try ShardMap(text: "16\tby=users/+\t4=chat/#\t2=users/+/log").shards(of: Filter(filter)).count == count)
  }

  @Test(
    "Every topic that a filter matches is in one of the filter's shards",
    arguments: ["7", "7\tby=+", "7\tby=+/+/a\tby=a/+", "7\tby=a/\t3=a/+\t2=+/a/#", "7\tby=+/+\t3=a/#\t5=#"])
  func complete(text: String) throws {
    let map = try ShardMap(text: text)
    let levels = ["a", "", "{t}", "{", "}", "$s", "@a", "+", "#"]
    let pairs = levels.flatMap { first in levels.map { "\(first)/\($0)" } }
    let filters = (levels + pairs + pairs.flatMap { first in levels.map { "\(first)/\($0)" } }).compactMap {
      try? Filter($0)
    }
    let topics = filters.filter { !$0.hasWildcard }.map(\.bytes)
    for filter in filters {
      let needed = Set(topics.filter { $0.withUnsafeBytes(filter.matches) }.map(map.shard(of:)))
      let shards = map.shards(of: filter)
      #expect(needed.isSubset(of: shards), "\(filter)")
      #expect(
        shards == (0..<map.count).map { ShardID($0) }.filter { map.filters([filter], in: $0) == [filter] }, "\(filter)")
    }
  }

  @Test(
    "Shards that cannot exist are refused",
    arguments: [
      "", "0", "1025", "1024\t1=a", "4\t0=a", "4\t9223372036854775807=a", "4\t", "4\t=", "4\tby=a/#", "4\t1=$SYS/#",
      "4\t1=a/#\t1=a/b",
    ])
  func refused(text: String) { #expect(throws: TopicError.self) { try ShardMap(text: text) } }
}
