import Core
import EdgeKit
import Reading
import Redis
import ShardAPI
import Testing

@testable import Edge

/// What depends on time, or on the order of events. `test_redis.py` checks the commands.
@Suite("Redis")
struct RedisTests {
  @Test("A message waits for the previous one only if that belongs to another shard")
  func order() throws {
    let harness = try EdgeHarness()
    let one = harness.topic(in: 3)
    let other = harness.topic(in: 0)
    harness.shards[3].refusal = .diskFull
    let client = try harness.connect(speaking: .redis)
    client.send("PUBLISH \(other) a\r\nPUBLISH \(other) b\r\nPUBLISH \(one) c\r\nPUBLISH \(other) d\r\nPING\r\n")
    harness.settle()
    #expect(client.words().map { $0.prefix(5) } == [":0", ":0", "-ERR ", ":0", "+PONG"])
    harness.shards[3].isSilent = true
    client.send("PUBLISH \(one) e\r\nPUBLISH \(one) f\r\nPUBLISH \(other) g\r\n")
    harness.settle()
    #expect(
      harness.shards[0].log.count == 3
        && harness.edge.connections[slot: 0]?.undecodedBytes == "PUBLISH \(other) g\r\n".utf8.count)
  }

  @Test(
    "While a subscriber adds a channel, the messages of its other channels continue",
    arguments: ["SUBSCRIBE", "PSUBSCRIBE"])
  func whileSubscribing(command: String) throws {
    let harness = try EdgeHarness()
    let one = harness.topic(in: 3)
    let other = harness.topic(in: 0)
    let client = try harness.connect(speaking: .redis, sending: "\(command) \(one) \(other)\r\n")
    harness.shards[1].isSilent = true
    client.send("SUBSCRIBE \(harness.topic(in: 1))\r\n")
    harness.settle()
    _ = try harness.connect(sending: post("/v1/topics/\(one)", "first") + post("/v1/topics/\(other)", "second"))
    #expect(client.words().filter { $0 == "first" || $0 == "second" }.sorted() == ["first", "second"])
  }

  @Test("A subscriber that is behind gets no earlier messages for a new subscription")
  func behind() throws {
    let harness = try EdgeHarness(shards: 1) {
      $0.fanout.recentCacheBytes = 8 << 10
      $0.reading.window = 8 << 10
      $0.reading.pageBytes = 8 << 10
    }
    let client = try harness.connect(buffer: 4096, speaking: .redis, sending: "PSUBSCRIBE n*\r\n")
    client.isStalled = true
    for _ in 0..<100 { harness.publish("news", String(repeating: "x", count: 1000)) }
    client.send("SUBSCRIBE news\r\nPSUBSCRIBE *s\r\n")
    harness.settle()
    client.isStalled = false
    harness.settle()
    harness.publish("news", "last")
    let kinds = client.words().filter { $0.hasSuffix("message") || $0.hasSuffix("subscribe") }
    #expect(
      kinds == ["psubscribe"] + repeatElement("pmessage", count: 100) + [
        "subscribe", "psubscribe", "message", "pmessage", "pmessage",
      ])
  }

  @Test("A subscriber stays connected when one of its topics is closed, and is sent only messages")
  func closed() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(speaking: .redis, sending: "SUBSCRIBE a b\r\n")
    _ = try harness.connect(sending: post("/v1/topics/a", "", "Tidings-Close: true"))
    harness.publish("b", "hello")
    #expect(
      client.words().filter { $0.first?.isLetter == true } == [
        "subscribe", "a", "subscribe", "b", "message", "b", "hello",
      ])
  }

  @Test("Many channels and many commands take several turns")
  func steps() throws {
    let harness = try EdgeHarness(shards: 1)
    let client = try harness.connect(speaking: .redis)
    client.send("SUBSCRIBE " + (0..<600).map { "c\($0)" }.joined(separator: " ") + "\r\n")
    harness.turn()
    #expect(harness.shards[0].heldFilters.count == 256)
    harness.settle()
    #expect(client.words().last == ":600")
    // These steps change nothing, so no answer of a shard starts the next one.
    client.send("UNSUBSCRIBE " + (0..<600).map { "d\($0)" }.joined(separator: " ") + "\r\n")
    harness.settle()
    #expect(client.words().suffix(2) == ["d599", ":600"])

    let silent = try harness.connect(speaking: .redis)
    harness.loop.timeOfWork = .milliseconds(1)
    silent.send("CLIENT REPLY OFF\n" + String(repeating: "x\n", count: 300) + "CLIENT REPLY ON\n")
    for _ in 0..<10 { harness.turn() }
    #expect(silent.received.isEmpty)
    harness.advance(by: .milliseconds(20))
    #expect(silent.words() == ["+OK"])
  }

  @Test(
    "Clients with costly patterns take turns, however many they are, and one with a simple pattern does not wait for them"
  )
  func matching() throws {
    let harness = try EdgeHarness(shards: 1)
    // Each match takes a sixteenth of a turn.
    let text = String(repeating: "x", count: 510)
    let clients = try (repeatElement("*\(text)y*", count: 20) + ["*"]).map {
      try harness.connect(speaking: .redis, sending: "PSUBSCRIBE \($0)\r\n")
    }
    func served() -> [Bool] { clients.map { $0.words().contains("pmessage") } }
    harness.publish(text + text + "y", "")
    #expect(served().suffix(3) == [false, false, true])
    harness.advance(by: .milliseconds(20))
    #expect(!served().contains(false))
  }

  @Test("The patterns of a connection count against the memory of its user, also if others have the same ones")
  func patternMemory() throws {
    let harness = try EdgeHarness(shards: 1) { $0.userMemory = 1 << 20 }
    let patterns = (0..<100).map { "PSUBSCRIBE \($0)\(String(repeating: "[]", count: 300))\r\n" }.joined()
    #expect(
      try (0..<3).map { _ in try harness.connect(speaking: .redis, sending: patterns) }.map(\.hasEnded) == [
        true, true, false,
      ])
  }

  @Test("A client that may do nothing has ten seconds to sign in, also if its password is checked later")
  func signInTime() throws {
    let harness = try AccessFixture("user reader subscribe #").harness
    let busy = try harness.connect(speaking: .redis)
    let late = try harness.connect(speaking: .redis)
    let wrong = try harness.connect(speaking: .redis)
    busy.send(String(repeating: "x\n", count: 300))
    harness.settle()
    harness.advance(by: .seconds(9))
    late.send("AUTH reader secret\r\nPING\r\n")
    wrong.send("AUTH writer guess\r\n")
    harness.settle()
    harness.advance(by: .seconds(2))
    harness.pages.checkPasswords()
    harness.advance(by: .seconds(30))
    #expect([busy, late, wrong].map(\.hasEnded) == [true, false, true] && late.words() == ["+OK", "+PONG"])
  }

  @Test("A client without a name has lost a removed permission before its event loop has read its messages")
  func changedOnAnotherLoop() throws {
    let harness = try AccessFixture("anyone subscribe news").harness
    let client = try harness.connect(speaking: .redis)
    harness.edge.settings.access.replace(try AccessFixture.control("anyone subscribe other"))
    client.send("SUBSCRIBE news\r\n")
    harness.settle()
    #expect(harness.edge.counters.requestsRefused == 1)
  }
}

extension EdgeHarness {
  fileprivate func connect(buffer: Int? = nil, speaking listener: ListenerProtocol, sending text: String) throws
    -> TestClient
  {
    let client = try connect(buffer: buffer, speaking: listener)
    client.send(text)
    settle()
    return client
  }
}

extension TestClient {
  /// All lines so far.
  fileprivate func words() -> [Substring] { String(decoding: received, as: UTF8.self).split(separator: "\r\n") }
}
