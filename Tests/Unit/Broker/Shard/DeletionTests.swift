import Core
import FeatureKit
import ShardAPI
import Streams
import Testing

@testable import Shard

@Suite struct DeletionTests {
  private func isNeeded(_ entry: Bytes, _ state: ShardState) -> Bool {
    entry.withUnsafeBytes { state.needsOnDisk(RecordView(trusting: $0.baseAddress!)) }
  }

  private func change(_ log: inout LogWriter, _ topic: String, _ action: StreamChange.Action) -> Bytes {
    log.record(topic, flags: .noMessage, change: StreamChange(action))
  }

  @Test("The disk needs all messages that were not deleted, and none of a deleted stream that has forks")
  func needed() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let old = log.record("a")
    let other = log.record("b")
    let command = log.command([.forgetTopics(before: Offset(1))])
    for entry in [old, other, command] { try state.apply(entry) }
    #expect(isNeeded(old, state) && isNeeded(other, state) && !isNeeded(command, state))
    #expect(isNeeded(log.nonMessage(.membership, []), state), "a new replica needs the members")
    log.entries.removeLast()

    try state.apply(change(&log, "a", .delete))
    let new = log.record("a")
    try state.apply(new)
    #expect(!isNeeded(old, state) && isNeeded(other, state) && isNeeded(new, state))

    let properties = StreamProperties(contentType: Bytes("text/plain"), timeToLive: nil)
    try state.apply(change(&log, "s", .create(properties)))
    let source = log.record("s")
    try state.apply(source)
    try state.apply(change(&log, "s", .fork(into: Bytes("f"))))
    #expect(isNeeded(source, state))
    try state.apply(change(&log, "s", .delete))
    #expect(!isNeeded(source, state))
  }

  @Test("Once its messages can be erased, a snapshot has no name of a deleted topic, and the messages stay deleted")
  func names() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let topic = "users/ann"
    let old = log.record(topic, key: "k")
    try state.apply(old)
    try state.apply(change(&log, topic, .delete))
    try state.apply(log.command([.eraseDeleted(upTo: Offset(2), bytes: 0)]))
    #expect(state.snapshot().array.firstRange(of: Array(topic.utf8)) == nil)

    state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    #expect(!isNeeded(old, state))
    let new = log.record(topic)
    try state.apply(new)
    try state.apply(change(&log, topic, .create(StreamProperties(contentType: Bytes("text/plain"), timeToLive: nil))))
    #expect(!isNeeded(old, state) && isNeeded(new, state))
  }

  @Test("Very many deleted topics are forgotten by several commands, also across snapshots")
  func manyTopics() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let count = 2500
    for number in 0..<count { try state.apply(log.record("ann/\(number)", key: "k")) }
    for number in 0..<count {
      try state.apply(
        log.record("ann/\(number * 7 % count)", key: "d", flags: .noMessage, change: StreamChange(.delete)))
    }
    let ends = state.visibility.deletedTopics.entries(after: Offset(100), upTo: Offset(900)).map(\.last.value)
    #expect(Array(ends) == Array(101...900))

    func finish(_ first: ShardCommand) throws -> Int {
      var commands = 0
      while let command = commands == 0 ? first : state.unfinishedCommand {
        var restored = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
        let entry = log.command([command])
        try state.apply(entry)
        try restored.apply(entry)
        #expect(restored.snapshot() == state.snapshot())
        #expect(state.deletions.erasable == nil || state.visibility.starts.isEmpty, "erasing has begun too early")
        commands += 1
      }
      return commands
    }
    #expect(try finish(.eraseDeleted(upTo: state.applied, bytes: 0)) == 2)
    #expect(state.deletions.commands == 1 && state.visibility.starts.isEmpty)
    log.time.milliseconds += IdempotencyKeys.publisherLimits.windowMilliseconds
    #expect(try finish(.forgetTopics(before: log.nextOffset)) > 2)
    #expect(state.topicMemory == 0 && state.keys.count == 0)
    #expect(state.visibility.starts.isEmpty && state.visibility.deletedTopics.isEmpty)
  }

  @Test("Deletions are counted until their messages can be erased, also after a restart")
  func counting() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for topic in ["a", "a", "b"] { try state.apply(log.record(topic)) }
    #expect(state.deletions.waiting == nil)
    let size = UInt64(log.entries[0].count)
    state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    try state.apply(change(&log, "a", .delete))
    #expect(
      state.deletions.waiting == Deletions.Waiting(first: Offset(1), last: Offset(4), bytes: 2 * size, since: log.time))
    try state.apply(change(&log, "b", .delete))
    // The leader did not know about the second deletion when it wrote the command.
    try state.apply(log.command([.eraseDeleted(upTo: Offset(4), bytes: 2 * size)]))
    #expect(state.deletions.erasable == Offset(1)...Offset(4))
    #expect(state.deletions.waiting?.last == Offset(5) && state.deletions.waiting?.bytes == size)
    let restored = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    #expect(restored.deletions == state.deletions && restored.snapshot() == state.snapshot())
    try state.apply(log.command([.eraseDeleted(upTo: Offset(5), bytes: size)]))
    #expect(
      state.deletions.erasable == Offset(1)...Offset(5) && state.deletions.waiting == nil
        && state.deletions.commands == 2)
    // A repeated command changes nothing.
    try state.apply(log.command([.eraseDeleted(upTo: Offset(5), bytes: size)]))
    #expect(state.deletions.commands == 2)
  }
}
