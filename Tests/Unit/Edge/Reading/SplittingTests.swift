import Core
import Reading
import TestSupport
import Testing

@Suite("Reading across splits")
struct SplittingTests {
  private static let filters = [["#"], ["a/1"], ["a/+", "b/2"], ["a/0", "b/1", "c/2"], ["b/#", "+/1", "#"]]

  private func publish(in world: SplittingWorld) {
    world.publish("\(["a", "b", "c"][world.chance.below(3)])/\(world.chance.below(4))")
  }

  private func split(in world: SplittingWorld) throws {
    let tests: [ShardMap.Test] = [.hash(together: []), .filter(try Filter("a/#")), .filter(try Filter("+/1"))]
    try world.split(ShardID(world.chance.below(world.map.count)), by: tests[world.chance.below(tests.count)])
  }

  private func expect(_ wanted: [SplittingWorld.Message], in world: SplittingWorld) {
    let positions = wanted.map(\.position)
    #expect(Dictionary(grouping: world.delivered, by: \.shard) == Dictionary(grouping: positions, by: \.shard))
    for topic in Dictionary(grouping: wanted, by: \.topic).values.map({ $0.map(\.position) }) {
      #expect(world.delivered.filter(topic.contains) == topic)
    }
  }

  @Test(
    "Every kind of cursor resumes exactly once, in the order of each topic and of the positions",
    arguments: seedsToRun(1...300))
  func resuming(seed: UInt64) throws {
    let filters = try Self.filters[Int(seed) % Self.filters.count].map { try Filter($0) }
    let world = SplittingWorld(seed: seed, filters: filters)
    func connect(from start: ReadQuery.Start, mayPoll: Bool = true) {
      let groups = world.chance.below(2) == 0 ? [filters] : filters.map { [$0] }
      let isPoll = mayPoll && groups.count == 1 && world.chance.below(3) == 0
      world.connect(groups.map { ReadQuery(filters: $0, start: start) }, followsFeeds: !isPoll)
    }
    connect(from: .earliest)
    for _ in 0..<400 {
      switch world.chance.below(50) {
      case 0: try split(in: world)
      case 1...2: connect(from: .cursor([world.cursor, world.sentCursor, world.builtCursor][world.chance.below(3)]))
      case 3: world.dropPages()
      case 4...6: world.indexSubscriptions()
      case 7...22: publish(in: world)
      default:
        world.space = world.chance.below(2 + Int(seed % 3))
        world.step()
      }
    }
    #expect(world.finish())
    connect(from: .cursor(world.builtCursor), mayPoll: false)
    #expect(world.finish())
    expect(world.messages.filter { filters.match($0.topic) }, in: world)
  }

  @Test("Subscriptions with cursors of different ages each get their messages", arguments: seedsToRun(1...100))
  func differentAges(seed: UInt64) throws {
    let filters = try ["a/#", "+/1", "c/2"].map { try Filter($0) }
    let world = SplittingWorld(seed: seed, filters: filters)
    for _ in 0..<100 { if world.chance.below(20) == 0 { try split(in: world) } else { publish(in: world) } }
    let starts = filters.map { (filter: $0, seen: world.chance.below(world.messages.count)) }
    world.connect(
      starts.map { start in
        var cursor = Cursor(cluster: world.cluster)
        for message in world.messages.prefix(start.seen) { cursor.advance(to: message.position) }
        return ReadQuery(filters: [start.filter], start: .cursor(cursor))
      })
    #expect(world.finish())
    let wanted = world.messages.enumerated().filter { index, message in
      starts.contains { index >= $0.seen && [$0.filter].match(message.topic) }
    }
    expect(wanted.map(\.element), in: world)
  }

  @Test(
    "The last messages of all topics stay the same if shards split while they are delivered",
    arguments: seedsToRun(1...50))
  func lastMessages(seed: UInt64) throws {
    let filters = [try Filter("#")]
    let world = SplittingWorld(seed: seed, filters: filters)
    for index in 1...40 { if index % 12 == 0 { try split(in: world) } else { publish(in: world) } }
    world.connect([ReadQuery(filters: filters, start: .last(1))])
    for index in 0..<12 {
      world.space = 1
      world.step()
      if index % 4 == seed % 4 { try split(in: world) }
    }
    #expect(world.finish())
    let all = world.messages
    expect(all.filter { message in all.last { $0.topic == message.topic }?.position == message.position }, in: world)
  }

  @Test("Each shard that has lost messages from before a split reports a gap (seed 800355)")
  func gapsAtTheSameOffset() throws {
    let filters = [try Filter("#")]
    let world = SplittingWorld(seed: 1, filters: filters)
    try world.split(ShardID(0), by: .filter(Filter("b/#")))
    for topic in ["a/1", "a/1", "b/1", "b/1"] { world.publish(topic) }
    try world.split(ShardID(0), by: .filter(Filter("a/2")))
    try world.split(ShardID(1), by: .filter(Filter("b/2")))
    for shard in 0..<4 { world.expired[ShardID(shard)] = Offset(2) }
    world.connect([ReadQuery(filters: filters, start: .cursor(world.builtCursor))])
    #expect(world.finish())
    #expect(world.gaps.count == 4)
    #expect(Set(world.delivered.map(\.description)) == ["0.3", "1.3"])
  }

  @Test("A gap that spans a split is reported, although the feed still has the messages after the split")
  func gapAcrossSplit() throws {
    let filters = [try Filter("#")]
    let world = SplittingWorld(seed: 1, filters: filters)
    for topic in ["a", "b"] { world.publish(topic) }
    try world.split(ShardID(0), by: .filter(Filter("b")))
    for topic in ["b", "b"] { world.publish(topic) }
    world.expired[ShardID(1)] = Offset(4)
    world.connect([ReadQuery(filters: filters, start: .cursor(world.builtCursor))])
    #expect(world.finish())
    #expect(world.gaps.count == 1)
    #expect(world.delivered.map(\.description) == ["0.1", "1.4", "1.5"])
    #expect(try world.gaps.map { try Cursor(parsing: $0.from)[ShardID(1)] } == [.zero])
  }

  @Test(
    "A gap comes before the messages of the other half, names its filters, and moves no cursor past those",
    arguments: [false, true])
  func gapOfTwoFilters(reconnects: Bool) throws {
    let filters = try ["a", "b/1", "b/2", "b/3"].map { try Filter($0) }
    let world = SplittingWorld(seed: 1, filters: filters)
    for topic in ["b/1", "a", "b/2"] { world.publish(topic) }
    try world.split(ShardID(0), by: .filter(Filter("b/#")))
    world.expired[ShardID(1)] = Offset(3)
    world.losses = [filters[1]: Offset(1), filters[2]: Offset(3)]
    world.connect([ReadQuery(filters: filters, start: .cursor(world.builtCursor))])
    world.space = 1
    for _ in 0..<10 { world.step() }
    #expect(world.delivered.count == 1 && world.gaps.map(\.from) == world.gaps.map(\.to))
    world.dropPages()
    if reconnects { world.connect([ReadQuery(filters: filters, start: .cursor(world.builtCursor))]) }
    #expect(world.finish())
    #expect(world.gaps.map(\.filters) == [[filters[1], filters[2]]] + (reconnects ? [[filters[2]]] : []))
  }

  @Test("A gap in one half skips nothing in the other", arguments: [0, 1])
  func gap(in half: Int) throws {
    let filters = [try Filter("#")]
    let world = SplittingWorld(seed: 1, filters: filters)
    for topic in ["a", "b", "a", "b"] { world.publish(topic) }
    try world.split(ShardID(0), by: .filter(Filter("b")))
    world.expired[ShardID(half)] = Offset(5)
    world.connect([ReadQuery(filters: filters, start: .cursor(world.builtCursor))])
    #expect(world.finish())
    #expect(world.gaps.count == 1)
    #expect(world.delivered.map(\.description) == (half == 0 ? ["0.2", "0.4"] : ["0.1", "0.3"]))
  }
}
