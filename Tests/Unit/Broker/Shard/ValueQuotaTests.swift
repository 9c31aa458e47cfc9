import Core
import ShardAPI
import Streams
import Testing

@testable import Shard

@Suite("The memory for topics and current values") struct ValueQuotaTests {
  /// A leader with room for 1,000 topics with a value of the usual size. A user can have 100 of them, and one in the
  /// last quarter.
  private struct Leader {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    var gate = PublishGate(memory: ShardMemory(bytes: 4_000_000))
    var appended: [Bytes] = []
    var number: UInt64 = 0

    /// Appends a record with a key of an edge, unless the gate refuses it. As a current value, it takes `size` bytes
    /// together with its topic.
    mutating func put(_ topic: String, by owner: String, size: Int = 1000, flags: RecordFlags = .retain) -> Bool {
      number += 1
      // The key must be valid text for `LogWriter`.
      let digits: UInt64 = number / 128 * 256 + number % 128
      let edgeKey = EdgeKey.withKey(edge: 1, number: digits) { String(decoding: $0, as: UTF8.self) }
      let key = Owner(owner)!.qualify(edgeKey)
      var measuring = LogWriter()
      let empty =
        Bytes(topic).withUnsafeBytes(TopicHeads.memory(ofTopic:))
        + TopicHeads.memory(ofValue: measuring.record(topic, "", key: key).count)
      let payload = String(repeating: "x", count: size - empty)
      let before = log
      let record = log.record(topic, payload, key: key, flags: flags)
      guard case .accept = admit(record) else {
        log = before
        return false
      }
      appended.append(record)
      return true
    }

    mutating func admit(_ record: Bytes) -> PublishGate.Decision {
      withExtendedLifetime(record) {
        let view = record.recordView
        return gate.admit(view, expectedHead: nil, at: view.offset, time: view.time, over: &state)
      }
    }

    mutating func commit(_ count: Int = .max) throws {
      for _ in 0..<min(count, appended.count) { try state.apply(appended.removeFirst()) }
      gate.discardApplied(upTo: state.applied)
    }

    /// Returns how many of 2,000 new values are accepted.
    mutating func fill(_ prefix: String, by owner: String) -> Int {
      (0..<2000).first { !put("\(prefix)/\($0)", by: owner) } ?? 2000
    }

    mutating func restart() throws {
      try commit()
      state = try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
      gate.reset()
    }
  }

  @Test("A user gets a tenth, whether its values are appended, committed or restored from a snapshot")
  func share() throws {
    var leader = Leader()
    var counts = [leader.fill("a", by: "ann")]
    try leader.commit()
    counts.append(leader.fill("b", by: "ann"))
    try leader.restart()
    counts += [leader.fill("c", by: "ann"), leader.fill("d", by: "bob")]
    #expect(counts == [100, 0, 0, 100])
  }

  @Test(
    "At its limit, an owner can replace and clear its values, and a value belongs to the owner that has set it last")
  func replacing() throws {
    var leader = Leader()
    _ = (leader.fill("a", by: "ann"), leader.put("b", by: "bob"))
    try leader.commit()
    let answers = [
      leader.put("a/0", by: "ann"), leader.put("a/0", by: "ann"), leader.put("a/0", by: "ann", size: 1001),
      leader.put("b", by: "ann"), leader.put("a/1", by: "bob"), leader.put("a/2", by: "ann", flags: .clear),
      leader.put("a/3", by: "ann", flags: []),
    ]
    #expect(answers == [true, true, false, false, true, true, true])
    try leader.commit()
    let counts = [leader.fill("c", by: "ann"), leader.fill("d", by: "bob")]
    // Ann still pays for the two topics, which she has created.
    #expect(counts == [1, 98])
  }

  @Test("Topics without a value count too, until retention removes them, and those that exist take messages")
  func plainTopics() throws {
    var leader = Leader()
    func fill(_ prefix: String) -> Int {
      (1000..<9000).prefix { leader.put("\(prefix)/\($0)", by: "ann", flags: []) }.count
    }
    let room = 100_000 / Bytes("a/1000").withUnsafeBytes(TopicHeads.memory(ofTopic:))
    #expect(fill("a") == room)
    try leader.restart()
    #expect(fill("b") == 0)
    let answers = [leader.put("a/1000", by: "ann", flags: []), leader.put("b", by: "bob", flags: [])]
    #expect(answers == [true, true])
    try leader.commit()
    try leader.state.apply(leader.log.command([.forgetTopics(before: leader.state.applied.next)]))
    #expect(leader.state.topicMemory == 0)
    #expect(fill("c") == room)
  }

  @Test(
    "Deleted topics count for their creator until retention has passed them, so creating and deleting takes nothing from others"
  )
  func deletedTopics() throws {
    var leader = Leader()
    let created = try (1000..<9000).prefix { number in
      guard leader.put("a/\(number)", by: "ann", flags: []) else { return false }
      try leader.commit()
      try leader.state.apply(leader.log.record("a/\(number)", "", flags: .noMessage, change: StreamChange(.delete)))
      return true
    }
    try leader.restart()
    #expect(created.count < 8000 && leader.state.topicMemory <= 100_000)
    #expect(leader.fill("b", by: "bob") == 100)
    try leader.commit()
    try leader.state.apply(leader.log.command([.forgetTopics(before: leader.state.applied.next)]))
    #expect(leader.state.topicMemory == 100_000)
  }

  @Test("Clearing values and setting them again before the commit gains no room")
  func pipelining() throws {
    var leader = Leader()
    _ = leader.fill("a", by: "ann")
    try leader.commit()
    for number in 0..<100 { _ = leader.put("a/\(number)", by: "ann", flags: .clear) }
    _ = leader.fill("a", by: "ann")
    try leader.commit(100)
    _ = leader.fill("b", by: "ann")
    try leader.commit()
    #expect(leader.state.topicMemory <= 100_000)
  }

  @Test(
    "The last quarter is kept for small owners, the last sixteenth for servers, and the cluster's own value always fits"
  )
  func reserve() throws {
    var leader = Leader()
    let counts = (0..<200).map { leader.fill("t\($0)", by: "user\($0)") }
    #expect(counts.prefix(10) == [100, 100, 100, 100, 100, 100, 100, 50, 1, 1] && counts.last == 0)
    let rest = leader.fill("rest", by: "")
    let answers = [leader.put("late", by: "late"), leader.put("$tidings/cluster", by: "")]
    #expect(rest == 63 && answers == [false, true])
  }

  @Test("A current value that an edge sends again is stored once, and uses none of its owner's idempotency keys")
  func retries() throws {
    var leader = Leader()
    _ = leader.put("a", by: "ann")
    let record = leader.appended[0]
    let pending = leader.admit(record)
    try leader.restart()
    let restored = leader.admit(record)
    #expect(pending == .duplicate(.init(offset: Offset(1), time: leader.log.time)) && restored == pending)
    #expect(leader.state.keys.edges.use((1, 1))?.offset == Offset(1))
  }
}
