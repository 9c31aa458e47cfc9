import Core
import Journal
import ShardAPI
import Testing

@testable import Replica

@Suite struct SharedLimitTests {
  /// A leader of `ShardMap(2)` that has 100 bytes from each of these times.
  private func report(_ times: [Int64], epoch: Int = 1, version: UInt64 = 1) -> ShardUsage {
    var usage = ShardUsage()
    usage.epoch = epoch
    usage.settingsVersion = version
    usage.log = times.map { ShardUsage.Stretch(time: WallTime(milliseconds: $0), bytes: 100) }
    return usage
  }

  @Test("The oldest messages of all shards give way, and a report of another epoch or other settings displaces nothing")
  func size() {
    var settings = ClusterSettings()
    settings.retention.bytes = 400
    func start(with other: ShardUsage) -> Int64? {
      let reports = [(ShardID(0), report([1, 3, 5])), (ShardID(1), other), (ShardID(1), report([], version: 0))]
      return ClusterUsage(memoryBytes: 0, reports: reports, settings, ShardMap(2)).groups[nil]?.displacedBefore?
        .milliseconds
    }
    #expect(start(with: report([2, 4, 6])) == 3)
    #expect(start(with: report([])) == nil)
    #expect(start(with: report([2, 4, 6], epoch: 0)) == nil)
    #expect(start(with: report([2, 4, 6], version: 2)) == nil)
  }

  @Test("The bytes of a user are added up over the shards")
  func writers() throws {
    var usage = report([1])
    usage.writers = [ShardUsage.Writer(owner: Bytes("ann"), bytes: 7)]
    let reports = [(ShardID(0), usage), (ShardID(1), try ShardUsage(decoding: usage.encoded()))]
    let cluster = ClusterUsage(memoryBytes: 0, reports: reports, ClusterSettings(), ShardMap(2))
    #expect(cluster.groups[nil]?.bytesByOwner == [Bytes("ann"): 14])
  }

  @Test("A shard gets the memory that it uses and its part of the rest, and an owner's whole share can be in one")
  func memory() throws {
    var use = MemoryUse()
    use[.topics] = 128 << 20
    let busy = ShardMemory(bytes: 1 << 30, shards: 4, using: use, of: use)
    let idle = ShardMemory(bytes: 1 << 30, shards: 4, using: MemoryUse(), of: use)
    #expect(busy.topics.bytes == 160 << 20)
    #expect(idle.topics.bytes == 32 << 20)
    #expect(busy.topics.share(used: 128 << 20, for: .anonymous) == 128 << 20)
    #expect(idle.topics.share(used: 0, for: .anonymous) == 32 << 20)
    #expect(busy == ShardMemory(bytes: 1 << 30, shards: 4, using: use, of: MemoryUse()))
    #expect(try ShardMemory(decoding: idle.encoded()) == idle)
  }

  @Test("Without rules, the size also limits inherited segments that are not divided yet")
  func inheritedSegments() throws {
    let store = try Harness().replica.store
    store.updateRetention(undivided: Offset(1)...Offset(9), disk: .ample)
    #expect(store.retention.uncounted == nil)
  }

  @Test("Until a rule has its shard, the parent keeps what the rule would")
  func plannedRule() throws {
    let filter = try Filter("audit/#")
    var settings = ClusterSettings()
    settings.version = 2
    settings.retention.age = .seconds(1)
    settings.rules = [ClusterSettings.Rule(filter, .init(age: .seconds(1000)))]
    let harness = try Harness()
    let splits = harness.settings.shardMap.splits + [ShardMap.Split(harness.settings.shard, by: .filter(filter))]
    settings.plannedMap = try ShardMap(splits: splits)
    harness.replica.learn(settings)
    #expect(harness.replica.store.retention.ageMilliseconds == 1_000_000)
    #expect(harness.replica.store.retention.bytes == .max)
  }
}
