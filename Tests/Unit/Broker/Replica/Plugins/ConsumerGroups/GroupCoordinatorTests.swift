import Core
import FeatureKit
import ShardAPI
import Testing

@testable import ConsumerGroups

/// Groups with the filters `jobs/0`, `jobs/1` and so on. Each has a free worker, and no messages.
private final class IdleGroups {
  var groups = GroupCoordinator()
  var table = GroupTable()

  static func name(_ number: Int) -> GroupName { GroupName(name: Bytes("g"), filter: try! Filter("jobs/\(number)")) }

  init(count: Int) {
    for number in 0..<count {
      let name = Self.name(number)
      _ = table.apply(.open(name), at: .zero, time: .blank)
      let progress = table[name]!
      let index = groups.add(name, progress, at: .zero, time: .blank)
      groups.start(index, progress, committed: .zero)
      let context = GroupAssignments.Context(now: .zero, progress: progress, inherited: .zero)
      groups[index].assignments.join(EdgeIdentity(1), GroupMembership(members: 1, credit: 1), context)
    }
    #expect(turn() == [])
  }

  /// The groups that want to read the log.
  func turn() -> [GroupName] {
    let due = groups.beginTurn(with: .largest, table, at: .zero)
    return due.map { groups[$0].group }
  }

  func commit(_ topic: String, at offset: UInt64) {
    var draft = ByteBuffer()
    RecordDraft().encode(topic: topic, payload: [1], into: &draft)
    draft.withUnsafeMutableBytes {
      RecordStamp(offset: Offset(offset), previous: .zero, time: WallTime(milliseconds: 1), term: 1).stamp(
        $0.baseAddress!)
    }
    groups.wake(for: draft.freeze(), upTo: Offset(offset))
  }
}

@Suite("The groups that a turn of a shard's leader visits") struct GroupCoordinatorTests {
  @Test("A commit wakes only the groups whose filters match it, and these do not read the entries before it")
  func wakesMatching() {
    let idle = IdleGroups(count: 200)
    for offset in 1...50 as ClosedRange<UInt64> { idle.commit("other", at: offset) }
    #expect(idle.groups.isResting(at: .zero))
    idle.commit("jobs/7", at: 51)
    #expect(idle.groups.awake == [7] && idle.turn() == [IdleGroups.name(7)])
    #expect(idle.groups[7].assignments.scanned == Offset(50))
  }

  @Test("A group that gets the index of a removed one is still woken by its own messages only")
  func removal() {
    let idle = IdleGroups(count: 3)
    idle.groups.remove(IdleGroups.name(0))
    idle.commit("jobs/0", at: 1)
    #expect(idle.turn() == [])
    idle.commit("jobs/2", at: 2)
    #expect(idle.turn() == [IdleGroups.name(2)])
  }

  @Test("Stored retries count once for their owner, with or without a worker, until the group is deleted")
  func quotaOfRetries() {
    let (idle, name) = (IdleGroups(count: 0), IdleGroups.name(0))
    let retries = (1...3000 as ClosedRange<UInt64>).map {
      StoredRetry(offset: Offset($0), due: WallTime(milliseconds: 60_000), attempt: 2, releases: 0, wasRetried: true)
    }
    _ = idle.table.apply(.open(name), at: .zero, time: .blank)
    _ = idle.table.apply(.storeRetries(name, retries), at: .zero, time: .blank)
    idle.groups.countJobsWithoutEntry(in: idle.table)
    #expect(idle.groups.memory.totalJobs == 3000)
    _ = idle.groups.add(name, idle.table[name], at: .zero, time: WallTime(milliseconds: 0))
    #expect(idle.turn() == [] && idle.groups.memory.totalJobs == 3000)
    #expect(idle.groups.isResting(at: .zero) && !idle.groups.isResting(at: Instant.zero + .seconds(60)))
    idle.groups.remove(name)
    #expect(idle.groups.memory.totalJobs == 0)
  }
}
