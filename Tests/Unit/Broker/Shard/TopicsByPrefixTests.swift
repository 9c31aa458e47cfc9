import Core
import ShardAPI
import Testing

@testable import Shard

@Suite("A wildcard costs its own topics")
struct TopicsByPrefixTests {
  private func add(_ name: String, _ number: Int, to topics: inout TopicHeads) {
    let head = TopicHeads.Head(newest: Offset(UInt64(number + 1)), time: WallTime(milliseconds: 0), count: 1, bytes: 1)
    _ = Bytes(name).withUnsafeBytes { topics.restore($0, head, creator: Bytes(), retained: nil) }
  }

  @Test("A prefix takes few steps among many topics, and one with too many of them is still complete")
  func cost() throws {
    var topics = TopicHeads()
    let many = TopicHeads.mostCandidates + 1
    for number in 0..<5 * many {
      add("\(number < many ? "devices" : "users")/\(number / 2)/\(number % 2)", number, to: &topics)
    }
    var search = TopicSearch(
      for: .heads(atMost: .max), matching: [try Filter("users/9000/#"), try Filter("devices/1/0")])
    while !search.advance(in: topics, by: 1) {}
    #expect(search.heads.map(\.value) == [18_002, 18_001, 3] && search.steps < 100)

    let devices = [try Filter("devices/#")]
    #expect(topics.candidates(for: devices) == nil)
    search = TopicSearch(for: .heads(atMost: .max), matching: devices)
    while !search.advance(in: topics, by: 1000) {}
    #expect(search.heads.count == many)
  }

  @Test("A search finds all its topics, while removals move them", arguments: ["a/#", "a//+/#", "a//3/4/5/6/7/+"])
  func moving(filter: String) throws {
    var random = SeededGenerator(seed: 1)
    var topics = TopicHeads()
    var others = (0..<3000).map { "b/\($0)" }
    for (number, name) in others.enumerated() { add(name, number, to: &topics) }
    for number in 3000..<3300 { add("a//3/4/5/6/7/\(number)", number, to: &topics) }
    others.shuffle(using: &random)
    while !others.isEmpty {
      var search = TopicSearch(for: .heads(atMost: .max), matching: [try Filter(filter)])
      while !search.advance(in: topics, by: 1) {
        for _ in 0..<min(200, others.count) { Bytes(others.removeLast()).withUnsafeBytes { topics.delete($0) } }
      }
      try #require(search.heads.map(\.value) == (3001...3300).reversed())
    }
  }
}
