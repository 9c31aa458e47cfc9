import Core
import ShardAPI
import ConsumerGroups
import Streams
import Testing

@testable import Shard

@Suite struct SplitTests {
  private var log = LogWriter()
  private var parent = ShardState(tables: .ofFeatures)

  private func command(at offset: Offset) throws -> ShardCommand {
    let map = try ShardMap(1).adding(ShardMap.Split(ShardID(0), by: .filter(Filter("c/#")), at: offset))
    return .split(ShardSplit(map: map))
  }

  /// Returns the child, which has `c/#`, as it comes from its snapshot.
  private mutating func split() throws -> ShardState {
    let entry = log.command([try command(at: log.nextOffset)])
    let child = try parent.child(applying: entry.recordView)
    try parent.apply(entry)
    return try ShardState(snapshot: child.snapshot(), tables: .ofFeatures)
  }

  @Test("Each half keeps its topics and their keys, and together they count the memory that the parent did")
  mutating func halves() throws {
    for topic in ["p/1", "c/1", "c/2"] { try parent.apply(log.record(topic, key: "k", flags: .retain)) }
    try parent.apply(log.record("c/2", flags: .noMessage, change: StreamChange(.delete)))
    let memory = parent.topicMemory
    let child = try split()
    #expect(parent.newest("p/1") == 1 && parent.topics.count == 1)
    #expect(child.newest("c/1") == 2 && child.topics.count == 1 && child.retained("c/1") != nil)
    #expect(parent.topicMemory + child.topicMemory == memory)
    #expect(parent.keys.count == 2 && child.keys.count == 2, "only the key of the deleted topic is in both")
    #expect(!child.needsOnDisk(log.entries[2].recordView), "the deletion was forgotten")
    #expect(try child.messages(matching: [Filter("#")], after: .zero, upTo: Offset(2)) == nil)
  }

  @Test("The other half is hidden at once, and only a command that reaches the split makes it erasable")
  mutating func otherHalf() throws {
    for topic in ["p/1", "c/1"] { try parent.apply(log.record(topic)) }
    var child = try split()
    let other = log.entries[0].recordView
    let own = log.entries[1].recordView
    #expect(child.visibility.isOfOtherShard(other) && !child.visibility.isOfOtherShard(own))
    try child.apply(log.command([.eraseDeleted(upTo: Offset(2), bytes: 0)]))
    #expect(child.needsOnDisk(other))
    try child.apply(log.command([.eraseDeleted(upTo: Offset(3), bytes: 0)]))
    #expect(!child.needsOnDisk(other) && child.needsOnDisk(own))
    #expect(child.deletions.erasable == Offset(1)...Offset(3))
  }

  @Test("Groups at their limit can be joined in both halves, even if no memory is left for a new one")
  mutating func fullTable() throws {
    let filter = try Filter("#")
    let joins = (0..<GroupLimits.perShard).map {
      ShardCommand.openGroup(GroupName(name: Bytes("\($0)"), filter: filter))
    }
    for join in joins { try parent.apply(log.command([join])) }
    let child = try split()
    let entries = ([ShardCommand.limitMemory(ShardMemory(bytes: 0))] + joins).map { log.command([$0]) }
    for var half in [parent, child] {
      for entry in entries { #expect(try half.apply(entry) == [.done]) }
    }
  }

  @Test("A split that cannot be decoded creates no child, and stops the parent")
  mutating func truncated() throws {
    let body = try encoded([command(at: log.nextOffset)])
    let entry = log.nonMessage(.command, Array(body.dropLast()))
    var state = parent
    #expect(ShardSplit(in: entry.recordView) == nil)
    #expect(throws: ShardStateError.self) { try state.apply(entry) }
  }

  @Test("A split that names another offset is not applied")
  mutating func misplaced() throws {
    let entry = log.command([try command(at: Offset(2))])
    var state = parent
    #expect(throws: ShardStateError.misplacedSplit) { try state.apply(entry) }
  }
}
