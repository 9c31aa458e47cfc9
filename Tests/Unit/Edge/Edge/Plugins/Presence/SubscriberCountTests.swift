import Core
@testable import Presence
import EdgeKit
import ShardAPI
import Testing

@testable import Edge

@Suite("Subscriber counts at the edge") struct SubscriberCountTests {
  private let fixture: AccessFixture
  private let counts: SubscriberCountService
  private var harness: EdgeHarness { fixture.harness }

  init() throws {
    fixture = try AccessFixture("user root subscribe #\nuser reader subscribe orders/#\nuser writer publish orders/+")
    counts = fixture.harness.edge.registry.service()
  }

  private func client(_ user: String) throws -> Client {
    _ = try harness.connect(sending: request("/v1/subscribers?topic=orders/1", try fixture.bearer(user)))
    let clients = harness.edge.clientSlots.compactMap(harness.edge.client(inSlot:))
    return try #require(clients.first { $0.access.publicName == Bytes(user) })
  }

  private func channel(_ topic: String) -> CountedSubscription { .channel(try! Topic(topic)) }
  private func pattern(_ text: String, _ filter: String) -> CountedSubscription {
    .pattern(Glob(Bytes(text))!, within: try! Filter(filter))
  }

  private func result<Value>(_ ask: (@escaping (Result<Value, Problem>) -> Void) -> Void) throws -> Value {
    var result: Result<Value, Problem>?
    ask { result = $0 }
    harness.settle()
    return try #require(result).get()
  }

  private func names(sharded: Bool = false, _ glob: String? = nil, _ client: Client) throws -> [String] {
    try result { counts.listChannels(sharded: sharded, matching: glob.flatMap { Glob(Bytes($0)) }, client, then: $0) }
      .map(\.text).sorted()
  }

  @Test("A user gets counts, channels and patterns only as far as its permissions reach")
  func grants() throws {
    let root = try client("root")
    let reader = try client("reader")
    let writer = try client("writer")
    let all = [
      channel("orders/1"), channel("x%23"), channel("y%shard"), pattern("orders/*", "orders/#"), pattern("*", "#"),
    ]
    for subscription in all { try counts.add(subscription, root) }
    #expect(all.map { (try? counts.add($0, reader)) != nil } == [true, false, false, true, false])
    harness.settle()
    let topics = try ["orders/1", "x%23"].map { try Topic($0) }
    let found = try [root, reader, writer].map { client in
      try result { counts.count(topics, withPatterns: false, client, then: $0) }
    }
    #expect(found == [[2, 1], [2, 0], [2, 0]])
    #expect(
      try [root, reader, writer].map { client in try result { counts.countPatterns(client, then: $0) } } == [2, 1, 0])
    let listed = [
      try names(nil, root), try names("?#", root), try names(sharded: true, "y", root), try names(nil, reader),
      try names(nil, writer),
    ]
    #expect(listed == [["orders/1", "x#"], ["x#"], ["y"], ["orders/1"], []])
    let response = try harness.connect(sending: request("/v1/subscribers?topic=orders/1", try fixture.bearer("writer")))
      .received
    #expect(String(decoding: response, as: UTF8.self).contains(#"{"topic":"orders/1","count":5}"#))
  }

  @Test("Thousands of changes are reported in several turns, even if the leaders answer at once")
  func manyChanges() throws {
    let root = try client("root")
    for number in 0..<5000 { try counts.add(channel("\(number)"), root) }
    harness.settle()
    #expect(harness.turns >= 4)
    let totals = try result { then in counts.countTotals(root) { then(.success($0)) } }
    #expect(totals?.channels == 5000)
  }

  @Test("Only a user who may subscribe to every channel gets the totals, and only if all shards answer")
  func totals() throws {
    let root = try client("root")
    let reader = try client("reader")
    func totals(_ client: Client) throws -> [Int]? {
      try result { then in counts.countTotals(client) { then(.success($0)) } }.map {
        [$0.channels, $0.shardChannels, $0.patterns]
      }
    }
    for topic in [harness.topic(in: 0), harness.topic(in: 1), "a", "a%shard", "a%shard", "b%shard", "c%shard"] {
      try counts.add(channel(topic), root)
    }
    try counts.add(pattern("*", "#"), root)
    harness.settle()
    for topic in ["a%shard", "b%shard"] { counts.remove(channel(topic)) }
    harness.settle()
    let found = [try totals(root), try totals(reader)]
    harness.shards[1].refusal = .noQuorum
    #expect(try found + [totals(root)] == [[3, 2, 1], nil, nil])
  }

  @Test("A change is confirmed when all its shards have it, and is reported again after a failure")
  func confirmation() throws {
    let root = try client("root")
    let all = pattern("*", "#")
    var confirmations: [ShardError?] = []
    harness.shards[2].refusal = .noQuorum
    try counts.add(all, root)
    counts.confirm([all], root) { confirmations.append($0) }
    harness.settle()
    harness.shards[2].refusal = nil
    counts.confirm([all], root) { confirmations.append($0) }
    harness.settle()
    #expect(confirmations == [.noQuorum])
    harness.advance(by: .milliseconds(200))
    counts.confirm([], root) { confirmations.append($0) }
    let topic = try Topic(harness.topic(in: 2))
    #expect(try result { counts.count([topic], withPatterns: true, root, then: $0) } == [1])
    #expect(confirmations == [.noQuorum, nil, nil])
  }

  @Test("Requests and listings that exceed one message are complete")
  func many() throws {
    let root = try client("root")
    let topics = try (0..<1100).map { try Topic("{one}\($0)") }
    for topic in topics.dropFirst() { try counts.add(.channel(topic), root) }
    harness.settle()
    #expect(
      try result { counts.count(topics, withPatterns: false, root, then: $0) } == [0]
        + topics.dropFirst().map { _ in 1 })
    #expect(try names(nil, root) == topics.dropFirst().map(\.description).sorted())
  }

  @Test("The listings of a user wait for each other, and not for those of other users")
  func listings() throws {
    let root = try client("root")
    let reader = try client("reader")
    var order: [Int] = []
    // This one needs all shards, and the others only the first.
    counts.listChannels(sharded: false, matching: nil, root) { _ in order.append(0) }
    counts.countPatterns(root) { _ in order.append(1) }
    counts.countPatterns(reader) { _ in order.append(2) }
    harness.settle()
    harness.shards[0].refusal = .noQuorum
    for number in [3, 4] { counts.countPatterns(root) { if case .failure = $0 { order.append(number) } } }
    harness.settle()
    harness.shards[0].refusal = nil
    #expect(try order == [2, 0, 1, 3, 4] && names(nil, root) == [])
  }

  @Test("A user's patterns may take a tenth of the time for matching, which leaves room for others")
  func patternQuota() throws {
    let root = try client("root")
    let reader = try client("reader")
    let costly = (0..<2).map { pattern("orders/*\(String(repeating: "a", count: 60))*\($0)", "orders/#") }
    try counts.add(costly[0], reader)
    let refusal = #expect(throws: Problem.self) { try counts.add(costly[1], reader) }
    #expect(refusal?.kind == .tooManyRequests)
    try counts.add(costly[1], root)
    for subscription in costly { counts.remove(subscription) }
    try counts.add(costly[1], reader)
  }
}
