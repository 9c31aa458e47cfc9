import Core
import Reading
import ShardAPI
import TestSupport
import Testing

/// The reader alone, without an edge, a connection or a protocol.
@Suite("Reading for one client")
struct LogReaderTests {
  private func reader(_ world: ReadingWorld, _ filters: [String], from start: ReadQuery.Start, shards: Int = 1) throws
    -> LogReader
  {
    let filters = try filters.map { try Filter($0) }
    world.subscribe(filters)
    let reader = LogReader(
      cursors: [
        LogReader.SubscriptionCursor(
          ReadQuery(filters: filters, start: start), in: world.cluster, shardMap: ShardMap(shards))
      ])
    reader.feedState = .opening
    return reader
  }

  private func offsets(_ world: ReadingWorld) -> [UInt64] { world.delivered.map(\.offset.value) }

  @Test("Reads old messages from the log, and continues with what is pushed")
  func catchingUp() throws {
    let world = ReadingWorld(shards: 1)
    for _ in 0..<7 { world.publish("a", in: 0) }
    let reader = try reader(world, ["a"], from: .earliest)
    #expect(world.run(reader))
    #expect(offsets(world) == Array(1...7))
    let reads = world.readCount
    for _ in 0..<3 { world.publish("a", in: 0) }
    #expect(world.run(reader))
    #expect(offsets(world) == Array(1...10))
    #expect(world.readCount == reads, "recent messages need no read")
  }

  @Test("Reads no more than the client accepts, and repeats nothing")
  func slowClient() throws {
    let world = ReadingWorld(shards: 1)
    let reader = try reader(world, ["a"], from: .earliest)
    for _ in 0..<20 { world.publish("a", in: 0) }
    for count in 1...20 {
      world.space = 1
      #expect(world.run(reader) == (count == 20 && !world.isFull))
      #expect(world.delivered.count == count)
      #expect(world.pendingReads.isEmpty)
    }
    #expect(offsets(world) == Array(1...20))
  }

  @Test("Messages of several shards are merged into the order in which they were published")
  func merging() throws {
    let world = ReadingWorld(shards: 4)
    let published = (0..<40).map { world.publish("t\($0)", in: $0 * 7 % 4) }
    let reader = try reader(world, ["#"], from: .earliest, shards: 4)
    #expect(world.run(reader))
    #expect(world.delivered == published)
  }

  @Test("A shard without a matching message does not hold up the others, and its cursor advances", arguments: 0..<3)
  func quietShard(quiet: Int) throws {
    let world = ReadingWorld(shards: 3)
    let reader = try reader(world, ["+/a"], from: .cursor(Cursor(cluster: world.cluster, positions: [])), shards: 3)
    #expect(world.run(reader))
    let other = world.publish("t/b", in: quiet, isPushed: false)
    world.feeds.feeds[quiet].append(FeedPush(shard: other.shard, pieces: [], upTo: other.offset))
    let published = (0..<9).filter { $0 % 3 != quiet }.map { world.publish("t/a", in: $0 % 3) }
    #expect(world.run(reader))
    #expect(world.delivered == published)
    #expect(reader.offsets(of: [other.shard]) == [other.offset])
  }

  @Test(
    "A reader that wants only some messages of several shards gets them in order, and its cursors pass all the others",
    arguments: seedsToRun(1...200 as ClosedRange<UInt64>))
  func sparseMessages(seed: UInt64) throws {
    var chance = SeededGenerator(seed: seed)
    let shards = 2 + chance.below(3)
    let world = ReadingWorld(shards: shards, cacheBytes: chance.below(4) == 0 ? 400 : 1 << 20)
    let start = Cursor(cluster: world.cluster, positions: [])
    let reader = try reader(world, ["+/wanted"], from: .cursor(start), shards: shards)
    let (filter, all) = (try Filter("+/wanted"), (0..<shards).map { ShardID($0) })
    var wanted: [Position] = []
    for _ in 0..<10 {
      for _ in 0..<chance.below(8) {
        let topics = (0...chance.below(4)).map { _ in chance.below(2) == 0 ? "t/wanted" : "t/other" }
        wanted += world.publish(topics, in: chance.below(shards), pushing: filter)
      }
      // The client stalls at any message first.
      world.space = chance.below(6)
      _ = world.run(reader)
      world.space = .max
      #expect(world.run(reader), "seed \(seed)")
      for shard in all {
        #expect(world.delivered.filter { $0.shard == shard } == wanted.filter { $0.shard == shard }, "seed \(seed)")
      }
      #expect(reader.offsets(of: all) == all.map { world.committed($0.index) }, "seed \(seed)")
    }
  }

  @Test(
    "Subscriptions that are each behind another one in some shard all start",
    arguments: [[[1, 3], [3, 1]], [[1, 2, 3], [2, 3, 1], [3, 1, 2]]])
  func crossedStarts(starts: [[UInt64]]) throws {
    let world = ReadingWorld(shards: starts.count)
    let filters = [try Filter("#")]
    world.subscribe(filters)
    for index in 0..<4 * starts.count { world.publish("a", in: index % starts.count) }
    let cursors = starts.enumerated().map { number, offsets in
      let cursor = Cursor(
        cluster: world.cluster, positions: offsets.enumerated().map { Position(ShardID($0), Offset($1)) })
      return LogReader.SubscriptionCursor(
        ReadQuery(filters: filters, start: .cursor(cursor)), subscriptionID: "\(number)", in: world.cluster,
        shardMap: ShardMap(starts.count))
    }
    let reader = LogReader(cursors: cursors)
    reader.feedState = .opening
    #expect(world.run(reader))
    for shard in starts.indices {
      #expect(world.delivered.filter { $0.shard.index == shard }.map(\.offset.value) == [2, 3, 4])
    }
  }

  @Test("A client that resumes in several shards does not receive a deleted topic from the recent messages")
  func deletedTopic() throws {
    let world = ReadingWorld(shards: 2)
    let reader = try reader(world, ["#"], from: .cursor(Cursor(cluster: world.cluster, positions: [])), shards: 2)
    let deleted = world.publish("deleted", in: 0)
    let kept = [world.publish("a", in: 0), world.publish("b", in: 1)]
    world.delete("deleted", endingAt: deleted)
    #expect(world.run(reader))
    #expect(world.delivered == kept)
  }

  @Test("Deleted messages are reported before later ones are delivered")
  func gap() throws {
    let world = ReadingWorld(shards: 1, cacheBytes: 0)
    for _ in 0..<9 { world.publish("a", in: 0) }
    world.expire(5, in: 0)
    let cursor = Cursor(cluster: world.cluster, positions: [Position(ShardID(0), Offset(2))])
    let reader = try reader(world, ["a"], from: .cursor(cursor))
    world.space = 0
    #expect(!world.run(reader) && world.gaps.isEmpty)
    world.space = .max
    #expect(world.run(reader))
    #expect(world.gaps.map(\.gap) == [ReadGap(reason: .expired, from: Offset(2), to: Offset(5))])
    #expect(offsets(world) == Array(6...9))
  }

  @Test("A poll that has messages ends before a gap, and its cursor stays before that")
  func pollBeforeGap() throws {
    let world = ReadingWorld(shards: 1, cacheBytes: 0)
    world.isPoll = true
    for _ in 0..<9 { world.publish("a", in: 0) }
    let reader = try reader(world, ["a"], from: .cursor(Cursor(cluster: world.cluster)))
    _ = reader.advance(for: world)
    #expect(world.answerRead(of: reader))
    world.expire(5, in: 0)
    _ = reader.advance(for: world)
    #expect(world.answerRead(of: reader))
    #expect(reader.advance(for: world) == .responseFull)
    #expect(world.gaps.isEmpty && offsets(world) == [1, 2, 3])
    #expect(reader.offsets(of: [ShardID(0)]) == [Offset(3)])
  }

  @Test(
    "Every stored message after the cursor is delivered once and in order, or reported as deleted",
    arguments: seedsToRun(1...200 as ClosedRange<UInt64>))
  func random(seed: UInt64) throws { #expect(try problem(seed: seed) == nil, "seed \(seed)") }

  /// Reads while messages are published and deleted and the client stalls. Returns what is wrong in the end, or nil.
  private func problem(seed: UInt64) throws -> String? {
    var chance = SeededGenerator(seed: seed)
    let shards = 1 + chance.below(4)
    // A small cache makes the reader change between reads and pushes.
    let world = ReadingWorld(shards: shards, cacheBytes: chance.below(2) == 0 ? 400 : 1 << 20)
    for _ in 0..<chance.below(30) { world.publish("a", in: chance.below(shards)) }
    let reader = try reader(world, ["#"], from: .earliest, shards: shards)
    reader.feedState = .live
    world.space = 0
    for _ in 0..<400 {
      switch chance.below(8) {
      case 0, 1: world.publish(["a", "b/c"][chance.below(2)], in: chance.below(shards))
      case 2: world.space += chance.below(6)
      case 3, 4: _ = world.answerRead(of: reader)
      case 5 where chance.below(10) == 0: world.expire(chance.below(40), in: chance.below(shards))
      case 6 where chance.below(5) == 0: reader.dropPages()
      case 7: world.pageLength = 1 + chance.below(8)
      default: _ = reader.advance(for: world)
      }
    }
    world.space = .max
    guard world.run(reader) else { return "the reader never catches up" }
    for index in 0..<shards {
      let shard = ShardID(index)
      let offsets = world.delivered.filter { $0.shard == shard }.map(\.offset.value)
      guard offsets == Array(Set(offsets)).sorted() else { return "shard \(index) is repeated or out of order" }
      var seen = Set(offsets)
      for part in world.gaps where part.shard == shard { seen.formUnion(part.gap.from.value + 1...part.gap.to.value) }
      // The subscription starts with the oldest message that existed then.
      let first = seen.min() ?? world.committed(index).value + 1
      guard seen.count == Int(world.committed(index).value + 1 - first) else { return "shard \(index) lacks messages" }
    }
    return nil
  }

  @Test("A last message comes once if another subscription starts at the same offset, and has none")
  func lastMessagesOfLevelSubscriptions() throws {
    let filters = [try Filter("a"), try Filter("b")]
    let world = SplittingWorld(seed: 1, filters: filters)
    world.connect(filters.map { ReadQuery(filters: [$0], start: .last(1)) })
    // Only the first subscription has its start when the message is published.
    for _ in 0..<2 { world.step() }
    world.publish("b")
    for _ in 0..<5 { world.step() }
    #expect(world.delivered == world.messages.map(\.position))
  }
}
