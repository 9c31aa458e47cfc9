import Consumers
import Core
import FeatureKit
import ShardAPI
import Testing

@testable import Shard

@Suite struct ShardStateTests {
  @Test(
    "A random log leads to the same state as in a simple model, also with a snapshot restored halfway",
    arguments: [1, 2, 3, 4, 5] as [UInt64])
  func model(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    var newest: [String: UInt64] = [:]
    var counts: [String: UInt32] = [:]
    var retained: [String: Bytes] = [:]
    var cursors: [String: UInt64] = [:]
    let cluster = ClusterID(7)
    for step in 0..<2000 {
      log.time.milliseconds += Int64(random.below(50))
      if random.below(10) == 0 {
        let name = "c\(random.below(5))"
        let place = UInt64(random.below(1000))
        let cursor = Cursor(cluster: cluster, positions: [Position(ShardID(3 as UInt16), Offset(place))])
        switch random.below(4) {
        case 0:
          let outcome = try state.apply(
            log.command([.openConsumer(name: name, filters: [try Filter("a/#")], cursor: cursor)]))
          if cursors[name] == nil { cursors[name] = place }
          guard case .consumer(let consumer) = outcome[0] else {
            Issue.record("not opened, seed \(seed)")
            return
          }
          #expect(consumer.cursor[ShardID(3 as UInt16)].value == cursors[name])
        case 1, 2:
          let reset = random.below(4) == 0
          let outcome = try state.apply(log.command([.acknowledge(name: name, cursor: cursor, reset: reset)]))
          if let known = cursors[name] {
            cursors[name] = reset ? place : max(known, place)
            guard case .consumer = outcome[0] else {
              Issue.record("not acknowledged, seed \(seed)")
              return
            }
          } else {
            #expect(outcome == [.refused(.noSuchConsumer)])
          }
        default:
          let outcome = try state.apply(log.command([.deleteConsumer(name: name)]))
          if cursors.removeValue(forKey: name) == nil { #expect(outcome == [.refused(.noSuchConsumer)]) }
        }
      } else {
        let topic = "a/\(random.below(40))"
        let flags: RecordFlags = [[], [.retain], [.clear], []][random.below(4)]
        let entry = log.record(topic, "\(step)", flags: flags)
        try state.apply(entry)
        newest[topic] = UInt64(log.entries.count)
        counts[topic, default: 0] += 1
        if flags.contains(.retain) { retained[topic] = entry }
        if flags.contains(.clear) { retained[topic] = nil }
      }
      if step == 1000 { state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures) }
    }
    #expect(state.topics.count == newest.count)
    for (topic, offset) in newest {
      #expect(state.newest(topic) == offset)
      #expect(Bytes(topic).withUnsafeBytes { state.topics.head($0)?.count } == counts[topic])
      #expect(state.retained(topic) == retained[topic])
    }
    #expect(state.topics.retainedCount == retained.count)
    #expect(state.topics.retainedBytes == retained.values.reduce(0) { $0 + $1.count })
    #expect(state.consumers.all.map(\.name) == cursors.keys.sorted())
    for (name, place) in cursors { #expect(state.consumers[name]?.cursor[ShardID(3 as UInt16)].value == place) }

    var replayed = ShardState(tables: .ofFeatures)
    for entry in log.entries { try replayed.apply(entry) }
    #expect(replayed.snapshot() == state.snapshot(), "seed \(seed)")
  }

  @Test("An entry that does not follow the last applied entry is refused and changes nothing")
  func order() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    _ = log.record("a")
    let second = log.record("a")
    #expect(throws: ShardStateError.outOfOrder(expected: Offset(1), found: Offset(2))) { try state.apply(second) }
    #expect(state.applied == .zero)
    #expect(state.topics.count == 0)
  }

  @Test("A current value is not returned after its time to live")
  func expiredRetained() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    try state.apply(log.record("a/b", "old", flags: .retain, timeToLive: 1000))
    try state.apply(log.record("a/c", "kept", flags: .retain))
    let filters = [try Filter("a/+")]
    let start = log.time
    let before = state.topics.currentValues(matching: filters, at: WallTime(milliseconds: start.milliseconds + 999))
    let after = state.topics.currentValues(matching: filters, at: WallTime(milliseconds: start.milliseconds + 1000))
    #expect(before.map(\.payloadText) == ["old", "kept"])
    #expect(after.map(\.payloadText) == ["kept"])
    let exact = state.topics.currentValues(
      matching: [try Filter("a/b"), try Filter("a/c"), try Filter("a/c")], at: start)
    #expect(exact.map(\.payloadText) == ["old", "kept"])
  }

  @Test("A topic that matches several filters is returned once")
  func matching() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for topic in ["a/1", "a/2", "b/1", "c"] { try state.apply(log.record(topic)) }
    var search = TopicSearch(
      for: .heads(atMost: 10), matching: try ["a/1", "a/#", "+/1", "none"].map { try Filter($0) })
    let isComplete = search.advance(in: state.topics)
    #expect(isComplete && search.heads.map(\.value) == [3, 2, 1])
  }

  @Test("Topics without remaining messages are removed, unless they have a current value")
  func forgetting() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    try state.apply(log.record("old"))
    try state.apply(log.record("kept", flags: .retain))
    try state.apply(log.record("both"))
    try state.apply(log.record("both"))
    try state.apply(log.command([.forgetTopics(before: Offset(4))]))
    #expect(state.topics.count == 2)
    #expect(state.newest("old") == 0)
    #expect(state.newest("kept") == 2)
    #expect(state.newest("both") == 4)
    #expect(!state.isForgetting)
    #expect(state.mayHaveForgotten(after: .zero))
    #expect(!state.mayHaveForgotten(after: Offset(1)))
  }

  @Test("Removing many topics takes several commands and has the same result")
  func forgettingInParts() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let count = ShardCommand.workPerSweep / 4
    for number in 0..<count { try state.apply(log.record("t/\(number)", flags: number % 2 == 0 ? .retain : [])) }
    try state.apply(log.command([.forgetTopics(before: log.nextOffset)]))
    #expect(state.isForgetting)
    state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
    #expect(state.isForgetting)
    var commands = 1
    while state.isForgetting {
      try state.apply(log.command([.forgetTopics(before: log.nextOffset)]))
      commands += 1
    }
    #expect(commands == 2)
    #expect(state.topics.count == count / 2)
  }

  @Test("Topics with new messages are returned once, and the search stops when there are more than requested")
  func newestMatching() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for number in 0..<50 { try state.apply(log.record("t/\(number)")) }
    func found(_ filters: [String], after: UInt64, atMost: Int = 100) throws -> [UInt64]? {
      try state.topics.newest(
        matching: filters.map { try Filter($0) }, after: Offset(after), atMost: atMost)?.map(\.value)
        .sorted()
    }
    #expect(try found(["t/+"], after: 47) == [48, 49, 50])
    #expect(try found(["t/+", "t/48", "#"], after: 47) == [48, 49, 50])
    #expect(try found(["t/48", "t/48", "none"], after: 47) == [49])
    #expect(try found(["t/48"], after: 49) == [])
    #expect(try found(["none/+"], after: 0) == [])
    #expect(try found(["t/+"], after: 47, atMost: 3) == [48, 49, 50])
    #expect(try found(["t/+"], after: 47, atMost: 2) == nil)
    #expect(try found(["t/1", "t/2"], after: 0, atMost: 1) == nil)
  }

  @Test(
    "Filters with wildcards find the same as a check of every topic, also after removals and a snapshot",
    arguments: [3, 500])
  func wildcards(topicsPerValue: Int) throws {
    var random = SeededGenerator(seed: UInt64(topicsPerValue))
    func name(_ words: [String]) -> String {
      "t/" + (0...random.below(8)).map { _ in words[random.below(words.count)] }.joined(separator: "/")
    }
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for round in 0..<4 {
      let first = log.nextOffset
      for number in 0..<400 {
        try state.apply(log.record(name(["a", "b", ""]), flags: number % topicsPerValue == 0 ? .retain : []))
      }
      try state.apply(log.command([.forgetTopics(before: first)]))
      if round == 2 { state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures) }
      let topics = state.topics
      for _ in 0..<30 {
        let filters = try (0...random.below([2, 50][round % 2])).map { _ in
          try Filter(name(["a", "b", "", "+", "+"]) + ["", "/#"][random.below(2)])
        }
        let expected = (0..<topics.count).filter { index in
          topics.withTopic(at: index) { topic in filters.contains { $0.matches(topic) } }
        }
        var search = TopicSearch(for: .heads(atMost: .max), matching: filters)
        while !search.advance(in: topics, by: 1) {}
        #expect(search.heads == expected.map { topics.head(at: $0).newest }.sorted(by: >), "\(filters)")
        #expect(
          Set(topics.currentValues(matching: filters, at: log.time))
            == Set(expected.compactMap(topics.retainedValue(at:))), "\(filters)")
      }
    }
  }

  @Test("A search misses no topic and repeats none, although others are removed and added between its steps")
  func changingTopics() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for number in 0..<1000 {
      try state.apply(log.record("t/\(number)", flags: number.isMultiple(of: 2) ? [] : .retain))
    }
    let filters = [try Filter("t/+")]
    let start = log.nextOffset
    let expected = state.topics.currentValues(matching: filters, at: log.time)
    var search = TopicSearch(
      for: .values(at: log.time, maximumBytes: .max), matching: filters, upTo: Offset(start.value - 1))
    var steps: UInt64 = 0
    while !search.advance(in: state.topics, by: 1) {
      steps += 1
      try state.apply(log.record("t/new\(steps)", flags: .retain))
      try state.apply(log.command([.forgetTopics(before: Offset(min(steps * 80, start.value)))]))
    }
    #expect(steps > 5 && state.topics.count < 700)
    #expect(expected.count == 500 && search.values == expected)
  }

  @Test("Overlapping filters make a search take more steps, and no step longer")
  func overlappingFilters() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for number in 0..<2000 { try state.apply(log.record("a/a/a/a/a/a/a/a/a/\(number)")) }
    let filters = try (0..<512).map { bits in
      try Filter((0..<9).map { bits >> $0 & 1 == 0 ? "a/" : "+/" }.joined() + "none")
    }
    var search = TopicSearch(for: .heads(atMost: 10), matching: filters)
    var before = 0
    var longest = 0
    while !search.advance(in: state.topics, by: 10_000) {
      longest = max(longest, search.steps - exchange(&before, with: search.steps))
    }
    #expect(search.heads.isEmpty && search.steps > 2_000_000 && longest < 100_000)
  }

  @Test("The filter of one device needs to examine hardly any topics of other devices")
  func signatures() {
    let pattern = Bytes("site/+/device-7/#").withUnsafeBytes(TopicSignature.Pattern.init)
    let candidates = (0..<10_000).filter {
      pattern.mayMatch(Bytes("site/1/device-\($0)/settings").withUnsafeBytes(TopicSignature.init))
    }
    #expect(candidates.contains(7) && candidates.count < 30)
  }
}
