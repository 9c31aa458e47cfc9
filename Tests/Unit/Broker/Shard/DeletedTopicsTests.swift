import Core
import Testing

@testable import Shard

@Suite("Which readers have lost messages with a deleted topic") struct DeletedTopicsTests {
  /// Topic number N has its last message at offset N + 1, and is deleted at 1,000,000 + N.
  private func table(_ topics: [String]) -> DeletedTopics {
    var table = DeletedTopics()
    for (number, topic) in topics.enumerated() {
      let entry = Bytes(topic).withUnsafeBytes {
        DeletedTopics.Entry($0, last: Offset(UInt64(number + 1)), cause: Offset(UInt64(1_000_000 + number)))
      }
      table.add(entry)
    }
    return table
  }

  private func search(
    _ filter: String, in table: DeletedTopics, after cursor: Int = 0, known: Int = 0, steps: Int = 1000
  )
    throws -> Int
  {
    var steps = steps
    let last = table.lastMessage(
      matching: try Filter(filter), after: Offset(UInt64(cursor)), known: Offset(UInt64(known)), steps: &steps)
    return Int(last.value)
  }

  @Test("The answer is that of a comparison with each name")
  func sameAsComparison() throws {
    var random = SeededGenerator(seed: 1)
    func name(_ levels: [String]) -> String {
      (0...random.below(6)).map { _ in levels[random.below(levels.count)] }.joined(separator: "/")
    }
    let topics = (0..<300).map { _ in name(["a", "b", "c"]) }
    var table = table(topics)
    for _ in 0..<50 { _ = table.removeOldest(ifBefore: Offset(.max)) }
    for _ in 0..<500 {
      let text = name(["a", "b", "c", "+"]) + (random.below(3) == 0 ? "/#" : "")
      let (filter, cursor, known) = (try Filter(text), random.below(300), random.below(2) * random.below(300))
      let lost = topics.indices.last {
        $0 >= max(50, cursor) && $0 > known && Bytes(topics[$0]).withUnsafeBytes(filter.matches)
      }
      #expect(
        try search(text, in: table, after: cursor, known: 1_000_000 + known) == lost.map { $0 + 1 } ?? 0, "\(text)")
    }
  }

  @Test("An entry without digests counts for every filter, until it is removed")
  func withoutDigests() throws {
    var table = table(["a"])
    table.add(DeletedTopics.Entry(last: Offset(5), cause: Offset(6), disguisedName: Bytes("x"), digests: []))
    #expect(try search("b/+", in: table) == 5)
    #expect(try search("b/+", in: table, after: 5) == 0)
    #expect(try search("b/+", in: table, known: 6) == 0)
    table.add(Bytes("c").withUnsafeBytes { DeletedTopics.Entry($0, last: Offset(7), cause: Offset(8)) })
    while table.removeOldest(ifBefore: Offset(7)) != nil {}
    #expect(try search("b/+", in: table) == 0)
  }

  @Test("A name or a prefix takes one comparison, however many topics were deleted")
  func manyTopics() throws {
    let table = table(["users/bob/old"] + (0..<5000).map { "users/ann/\($0)" })
    var steps = 10
    let filters = ["users/ann/#", "users/ann/7", "users/bob/#", "users/eve/#", "users/ann/none", "chat/+/typing"]
    let found = try filters.map {
      table.lastMessage(matching: try Filter($0), after: .zero, known: .zero, steps: &steps)
    }
    #expect(found.map(\.value) == [5001, 9, 1, 0, 0, 0])
    #expect(steps == 7)
  }

  @Test("A search that has no steps left reports a loss rather than hiding one")
  func withoutSteps() throws {
    let table = table(["users/bob/inbox"] + (0..<100).map { "users/ann/\($0)" })
    #expect(try search("users/+/inbox", in: table) == 1)
    #expect(try search("users/+/inbox", in: table, steps: 10) > 1)
  }

  @Test("A name with the checksum of another user's name learns nothing of that user's deletions")
  func collidingName() throws {
    let (victim, chosen) = ("users/vrsvxkqp", "users/edknxurb")
    try #require(DeletedTopics.disguise(try Filter(victim)) == DeletedTopics.disguise(try Filter(chosen)))
    let table = table([victim + "/diary"])
    #expect(try search(victim + "/#", in: table) == 1)
    #expect(try search(chosen + "/#", in: table) == 0)
  }
}
