import Core
import ShardAPI
import Testing

@testable import Shard

@Suite struct SharedLimitTests {
  @Test("A split halves each size, unless one side gets all topics of the rule")
  func sizes() throws {
    var settings = ClusterSettings()
    settings.retention.bytes = 1600
    settings.rules = try ["users/ann/#", "audit/#"].map { ClusterSettings.Rule(try Filter($0), .init()) }
    let map = try ShardMap(splits: [
      .init(ShardID(0), by: .filter(Filter("audit/#"))), .init(ShardID(0), by: .hash(together: [Filter("users/+")])),
      .init(ShardID(1), by: .hash(together: [])),
    ])
    func sizes(_ shard: Int) -> [Int] { RetentionRules(settings, for: ShardID(shard), in: map).all.map(\.bytes) }
    #expect([0, 2].map(sizes) == [[1600, 800, 800], [1600, 800, 800]])
    #expect([1, 3].map { sizes($0)[1] } == [800, 800])
  }

  @Test("Each shard gets an equal part of the memory, but a nearly empty one accepts a large value")
  func memory() throws {
    let memory = ShardMemory(bytes: 512 << 20, shards: 128)
    #expect(memory.topics.bytes == 1 << 20)
    #expect(memory.topics.accepts(oneOf: 2 << 20, besides: 1000, for: .anonymous))
    #expect(!memory.topics.accepts(oneOf: 2 << 20, besides: 2 << 20, for: .anonymous))
    #expect(try ShardMemory(decoding: memory.encoded()) == memory)
  }
}
