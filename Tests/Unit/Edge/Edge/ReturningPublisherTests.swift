import Core
import Testing

@testable import Edge

@Suite("Publishers that send their next message as soon as they have the result")
struct ReturningPublisherTests {
  private let harness: EdgeHarness
  private let clients: [TestClient]

  init() throws {
    let harness = try EdgeHarness(shards: 1)
    harness.commitTime = TimeSpan(nanoseconds: 200_000)
    clients = try (0..<3).map { _ in try harness.connect() }
    self.harness = harness
  }

  /// Returns the number of messages that reach the shard as a result.
  @discardableResult private func publish(_ senders: some Sequence<TestClient>) -> UInt64 {
    let before = harness.shards[0].committed
    for client in senders { client.send(post("/v1/topics/a", "x")) }
    harness.settle()
    return harness.shards[0].committed.value - before.value
  }

  private func publishInRounds(pause: TimeSpan = .zero) {
    for _ in 0...ReturningPublishers.quickReturnsNeeded {
      harness.loop.move(by: pause)
      #expect(publish(clients) == 3)
    }
  }

  @Test("Their messages go to the shard together, although they arrive one after the other")
  func together() {
    publishInRounds()
    for _ in 0..<3 { #expect(clients.map { publish([$0]) } == [0, 0, 3]) }
    #expect(clients.allSatisfy { $0.responses().map(\.status) == [200, 200, 200, 200, 200, 200] })
  }

  @Test("If one of them stops, the others wait once, and the event loop wakes up for them")
  func oneStops() {
    publishInRounds()
    let timers = harness.loop.timerCount
    #expect(publish(clients[..<2]) == 0)
    #expect(harness.loop.timerCount == timers + 1)
    harness.advance(by: ReturningPublishers.longestWait)
    #expect(harness.shards[0].committed == Offset(11))
    #expect(publish(clients[..<2]) == 2)
  }

  @Test("No message waits for publishers that take their time")
  func slowPublishers() {
    publishInRounds(pause: .milliseconds(1))
    #expect(publish(clients[..<1]) == 1)
  }

  @Test("A publisher that is alone never waits")
  func alone() { for _ in 0..<10 { #expect(publish(clients[..<1]) == 1) } }

  @Test("No message waits if a commit takes no time")
  func withoutDisk() {
    harness.commitTime = .zero
    publishInRounds()
    #expect(publish(clients[..<1]) == 1)
  }

  @Test("A node that begins to drain sends the messages that wait")
  func draining() {
    publishInRounds()
    #expect(publish(clients[..<1]) == 0)
    harness.edge.drain(over: .seconds(1))
    harness.settle()
    #expect(harness.shards[0].committed == Offset(10))
  }

  @Test(
    "Whatever the publishers do, a message waits at most half a millisecond", arguments: 1...3 as ClosedRange<UInt64>)
  func bounded(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var returning = ReturningPublishers()
    var now = Instant.zero
    var holdingSince = Instant?.none
    var waits = 0
    for _ in 0..<20_000 {
      now = now + TimeSpan(nanoseconds: Int64(random.below(20_000)))
      // Two of them have the same index.
      let connection = SlotKey(
        index: [0, 1, 2, 3, UInt32(ReturningPublishers.capacity)][random.below(5)], generation: 0)
      if random.below(2) == 0 {
        returning.answered(connection, at: now, isHoldingMessages: holdingSince != nil)
      } else {
        returning.published(connection, at: now)
        holdingSince = holdingSince ?? now
      }
      guard let since = holdingSince else { continue }
      if let end = returning.waitEnd(at: now) {
        waits += 1
        #expect(end - since <= ReturningPublishers.longestWait)
      } else {
        returning.messagesSent(at: now)
        holdingSince = nil
      }
    }
    #expect(waits > 0)
  }
}
