import Core
import Testing

@Suite("The shards of topics and filters")
struct ShardMapTests {
  typealias Split = ShardMap.Split

  @Test(
    "A filter involves only the shards that can have its topics",
    arguments: [
      ("orders/42", 1), ("users/ann/inbox/#", 1), ("users/ann/#", 2), ("users/+/log", 4), ("a/+", 4), ("$SYS/#", 1),
      ("@app/#", 1), ("users/+/inbox", 4), ("#", 8),
    ])
  func shards(filter: String, count: Int) throws {
    let halves = try ShardMap(4, together: [Filter("users/+")])
    let logs = try halves.all.map { Split($0, by: .filter(try Filter("users/+/log"))) }
    #expect(try ShardMap(splits: halves.splits + logs).shards(of: Filter(filter)).count == count)
  }

  @Test(
    "After random splits, all lookups agree, and a topic moves only from the parent to the child", arguments: 1...12)
  func randomSplits(seed: Int) throws {
    var random = SeededGenerator(seed: UInt64(seed))
    let levels = ["a", "b", "", "$s", "@a", "+", "#"]
    let pairs = levels.flatMap { first in levels.map { "\(first)/\($0)" } }
    let triples = pairs.flatMap { first in levels.map { "\(first)/\($0)" } }
    let filters = (levels + pairs + triples).compactMap { try? Filter($0) }
    let topics = filters.filter { !$0.hasWildcard }.map(\.bytes)
    let tests = try ["a/#", "+/b", "a/+/b", "+/a/#", "@a/b/#", "b", "#"].map { try Filter($0) }
    let prefixes = try ["+", "a/+", "+/+", "a/", "+/+/a"].map { try Filter($0) }
    var map = ShardMap(1)
    for child in 1...seed {
      let parent = ShardID(random.below(child))
      let together = prefixes.filter { _ in random.below(4) == 0 }
      let test: ShardMap.Test =
        random.below(2) == 0 ? .filter(tests[random.below(tests.count)]) : .hash(together: together)
      let grown = try map.adding(Split(parent, by: test, at: Offset(UInt64(child))))
      for topic in topics where grown.shard(of: topic) != map.shard(of: topic) {
        #expect(map.shard(of: topic) == parent && grown.shard(of: topic).index == child)
      }
      #expect(map.version < grown.version && grown.version < grown.completed().version)
      #expect(try ShardMap(decoding: grown.encoded()) == grown)
      map = grown.completed()
    }
    for filter in filters {
      let matching = topics.filter { $0.withUnsafeBytes(filter.matches) }
      let others = Set(topics).subtracting(matching)
      let shards = map.shards(of: filter)
      #expect(!shards.isEmpty && matching.allSatisfy { shards.contains(map.shard(of: $0)) }, "\(filter)")
      #expect(shards == map.all.filter { map.overlaps(filter, $0) }, "\(filter)")
      #expect(!others.contains { map.isWithin(filter, map.shard(of: $0)) }, "\(filter)")
    }
  }

  @Test("A position names the shard that has appended the entry", arguments: [(10, 0), (11, 1), (20, 1), (21, 2)])
  func positions(offset: Int, author: Int) throws {
    let half = ShardMap.Test.hash(together: [])
    let map = try ShardMap(splits: [
      Split(ShardID(0), by: half, at: Offset(10)), Split(ShardID(1), by: half, at: Offset(20)),
    ])
    #expect(map.position(ShardID(2), Offset(UInt64(offset))).shard == ShardID(author))
  }

  @Test("Shards that cannot exist are refused")
  func refused() throws {
    let half = Split(ShardID(0), by: .hash(together: []))
    let impossible: [[Split]] = [
      [Split(ShardID(1), by: half.test)], [Split(ShardID(0), by: half.test, slot: -1)],
      [Split(ShardID(0), by: .filter(try Filter("$SYS/#")))],
      [Split(ShardID(0), by: .hash(together: [try Filter("a/#")]))],
      Array(repeating: half, count: 65), ShardMap(ShardMap.maximumCount).splits + [half],
    ]
    for splits in impossible { #expect(throws: TopicError.self) { try ShardMap(splits: splits) } }
  }

  @Test("The largest map fits its limit")
  func largest() throws {
    let padding = String(repeating: "x", count: ShardMap.maximumFilterLength - 3)
    let splits = try (1..<ShardMap.maximumCount).map { child in
      let filter = try Filter("\(100 + child % ShardMap.maximumFilters)\(padding)")
      return Split(ShardID(child - 1), by: .filter(filter), at: Offset(1 << 46), slot: child)
    }
    #expect(try ShardMap(splits: splits).encoded().count <= ShardMap.maximumLength)
  }
}
