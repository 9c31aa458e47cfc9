import Core
import FeatureKit
import ShardAPI
import Streams
import Testing

@testable import Shard

@Suite("The bytes that each user has stored under a rule") struct OwnedBytesTests {
  private struct Chat {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    var gate: PublishGate
    private var number: UInt64 = 0

    /// With the rule `chat/#=1h:LIMIT/user`.
    init(limit: Int, memory: Int = 256 << 20) throws {
      var settings = ClusterSettings()
      settings.rules = [.init(try Filter("chat/#"), .init(age: .seconds(3600), bytesPerUser: limit))]
      let rules = RetentionRules(settings, for: ShardID(0), in: ShardMap(1))
      gate = PublishGate(memory: ShardMemory(bytes: memory), rules: rules)
      try state.apply(log.command([.useRules(rules), .limitMemory(gate.memory)]))
    }

    /// Stores a message, unless the gate refuses it. Returns the refusal.
    @discardableResult mutating func post(_ room: Int, by user: Int, size: Int = 100, flags: RecordFlags = []) throws
      -> PublishGate.Decision?
    {
      number += 1
      // The key must be valid text for `LogWriter`.
      let digits: UInt64 = number / 128 * 256 + number % 128
      let edgeKey = EdgeKey.withKey(edge: 1, number: digits) { String(decoding: $0, as: UTF8.self) }
      let key = Owner("user:\(user)")!.qualify(edgeKey)
      let record = log.record("chat/\(room)", String(repeating: "x", count: size), key: key, flags: flags)
      let decision = withExtendedLifetime(record) {
        let view = record.recordView
        return gate.admit(view, expectedHead: nil, at: view.offset, time: view.time, over: &state)
      }
      guard case .accept = decision else {
        log.entries.removeLast()
        return decision
      }
      try state.apply(record)
      gate.discardApplied(upTo: state.applied)
      return nil
    }

    /// Returns how many messages of about 1 kB are stored, each in another room.
    mutating func fill(by user: Int) throws -> Int {
      try (0..<5000).prefix { try post($0, by: user, size: 900) == nil }.count
    }

    mutating func restart() throws {
      let snapshot = state.snapshot()
      let restored = try ShardState(snapshot: snapshot, tables: .ofFeatures)
      #expect(restored.snapshot() == snapshot && restored.topics.memory == state.topics.memory)
      state = restored
      gate.reset()
    }

    mutating func expire() throws {
      log.time = WallTime(milliseconds: log.time.milliseconds + 2 * 3_600_000)
      try state.apply(log.command([.expire]))
    }
  }

  @Test("A user far below its limit takes 200 bytes of memory and 50 of a snapshot, in however many rooms it writes")
  func smallUsers() throws {
    var chat = try Chat(limit: 100 << 20)
    for user in 1...100 { for room in 0..<50 { try chat.post(room, by: user) } }
    try chat.restart()
    var without = chat.state
    without.topics.ownedBytes = OwnedBytes()
    #expect((1...20_000).contains(chat.state.topicMemory - without.topicMemory))
    #expect(chat.state.topics.ownedBytes.memory <= 20_000)
    #expect(chat.state.snapshot().count - without.snapshot().count <= 5000)
  }

  @Test(
    "The limit holds on any number of topics, through a restart and within the memory, until the messages expire",
    arguments: [1 << 20, 256 << 20])
  func limit(memory: Int) throws {
    var chat = try Chat(limit: 200_000, memory: memory)
    chat.gate.memory = .largest
    let stored = try chat.fill(by: 1)
    #expect((190...210).contains(stored) && chat.state.topics.ownedBytes.runs.memory <= memory / 32)
    try chat.restart()
    #expect(try chat.post(0, by: 1) == .ownerFull)
    #expect(try chat.post(0, by: 2) == nil)
    try chat.expire()
    try chat.state.apply(chat.log.command([.forgetTopics(before: Offset(1))]))
    #expect(chat.state.topics.ownedBytes.memory == 0)
    #expect(try chat.fill(by: 1) == stored)
  }

  @Test(
    "A user at its limit can clear and close only with a small record",
    arguments: [RecordFlags.clear, [.close, .noMessage]])
  func releasing(flags: RecordFlags) throws {
    var chat = try Chat(limit: 20_000)
    try chat.post(9999, by: 1, flags: .retain)
    _ = try chat.fill(by: 1)
    // The type and the content type of the record add 11 bytes.
    #expect(try chat.post(9999, by: 1, size: 257 - 11, flags: flags) == .ownerFull)
    #expect(try chat.post(9999, by: 1, size: 256 - 11, flags: flags) == nil)
  }

  @Test("Deleting its topics gives a user all but a sixteenth of its limit back")
  func deleting() throws {
    var chat = try Chat(limit: 160_000)
    let stored = try chat.fill(by: 1)
    for room in 0..<stored {
      try chat.state.apply(chat.log.record("chat/\(room)", "", flags: .noMessage, change: StreamChange(.delete)))
    }
    #expect(try chat.post(0, by: 1) == .ownerFull)
    try chat.state.apply(chat.log.command([.eraseDeleted(upTo: chat.state.applied, bytes: 0)]))
    #expect(try chat.fill(by: 1) >= stored * 15 / 16 - 1)
  }

  @Test("Users count for the memory of topics. When that is full, those that have written go on")
  func manyUsers() throws {
    var chat = try Chat(limit: 100 << 20, memory: 1 << 20)
    let users = try (0..<10_000).prefix { try chat.post(0, by: $0) == nil }.count
    #expect(users > 1000 && chat.state.topicMemory <= 1 << 18)
    #expect(try chat.post(0, by: users) == .memoryFull)
    #expect(try chat.post(0, by: 0) == nil)
  }

  @Test("Each part of the state that has a collection reports its memory, and the state's estimate has them all")
  func noTableIsForgotten() throws {
    // The settings, or a constant, bound these. `TopicsByPrefix` is part of the charge for a topic.
    let exempt = [
      "ClusterSettings", "RetentionRules", "ShardHalf", "DoubtfulTimes", "IncompleteRequests", "TopicsByPrefix",
    ]
    func name(_ value: Any) -> String { "\(type(of: value))" }
    func isCollection(_ value: Any) -> Bool {
      ["Array<", "Dictionary<", "Set<", "Queue<", "Paged", "ByteKeyTable<"].contains(where: name(value).hasPrefix)
    }
    /// Returns the memory that the outermost tables in the value report.
    func reported(in value: Any) -> Int {
      let children = Mirror(reflecting: value).children.map(\.value).filter {
        !isCollection($0) && !exempt.contains(name($0))
      }
      return children.reduce(0) { sum, child in
        guard let table = child as? any StateTable, Mirror(reflecting: child).displayStyle != .optional else {
          #expect(
            !Mirror(reflecting: child).children.contains { isCollection($0.value) },
            "\(name(child)) must be a StateTable")
          return sum + reported(in: child)
        }
        // The tables of features must have `memory` to compile, and the parts of keys are counted together.
        if !(table is FeatureTables || table is RecentKeys || table is RetryKeys) {
          #expect(table.memory >= reported(in: table), "\(name(table)) leaves out one of its tables")
        }
        return sum + table.memory
      }
    }
    var chat = try Chat(limit: 160_000)
    _ = try chat.fill(by: 1)
    try chat.state.apply(chat.log.record("chat/0", "", key: "k", flags: .noMessage, change: StreamChange(.delete)))
    #expect(chat.state.estimatedBytes == reported(in: chat.state))
    #expect(Mirror(reflecting: chat.state).children.filter { isCollection($0.value) }.map(\.label) == ["keyName"])
  }
}
