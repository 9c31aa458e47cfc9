import Core
import EdgeKit
import Reading
import ShardAPI
import Testing

@testable import Edge

/// Each line is a filter. Its subscriber has a selection of its own, which accepts the messages that begin with "y".
private final class SelectingProtocol: ClientProtocol {
  static let listener = ListenerProtocol(
    "Selecting", option: "selecting", tlsOption: "selecting-tls", applicationProtocols: [])

  let profile: ClientProfile
  private let format: EventFormat

  init(_ transport: Transport, _ format: EventFormat) {
    profile = ClientProfile(transport, traits: .keepsNoInput)
    self.format = format
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    let selection = MessageSelection(key: Bytes("\(client.key.index)"), weight: 0) {
      $0.payload.first == UInt8(ascii: "y")
    }
    let query = ReadQuery(filters: [try! Filter(input.bytes.text(0..<input.byteCount))], start: .latest)
    try! client.subscribe(to: query, as: format.selecting(selection), advancing: nil)
    return input.byteCount
  }
}

private struct SelectingPlugin: Plugin {
  func install(in registry: Registry) {
    let transport = registry.transport("selecting")
    let session = SelectingProtocol(transport, registry.addFormat(LineEncoder(), of: transport))
    registry.listeners[SelectingProtocol.listener] = Registry.Listener(makeSession: { session })
  }
}

@Suite("Delivery takes turns")
struct DeliveryTurnTests {
  private func turnsUntil(_ harness: EdgeHarness, _ isDone: () -> Bool) -> Int {
    (1...10_000).first { _ in harness.turn() && isDone() } ?? .max
  }

  @Test("A long burst takes several turns, and a subscriber that resumes in its middle misses nothing")
  func burst() throws {
    let harness = try EdgeHarness(shards: 1)
    let client = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    harness.loop.timeOfWork = .microseconds(100)
    for number in 0..<500 { harness.publish("a", "\(number)", settling: false) }
    harness.turn()
    let seen = client.events().count
    #expect((1..<100).contains(seen))
    let resumed = try harness.connect(
      sending: request("/v1/events?topic=a", eventStream, "Last-Event-ID: \(client.lastEventID)"))
    #expect(client.events().map(\.data) == (0..<500).map { "\($0)" })
    #expect(resumed.events().map(\.data) == (seen..<500).map { "\($0)" })
  }

  @Test("An edge that cannot keep up drops what waits, and reads the stored messages again")
  func overflow() throws {
    let harness = try EdgeHarness(shards: 1) { $0.fanout.waitingBytes = 2000 }
    let client = try harness.connect(sending: request("/v1/events?topic=a", eventStream))
    harness.loop.timeOfWork = .microseconds(500)
    for number in 0..<300 {
      harness.publish("a", "\(number)", settling: false)
      harness.publish("a", "unstored", stored: false, settling: false)
    }
    harness.settle()
    #expect(client.events().compactMap { Int($0.data) } == Array(0..<300))
    #expect(harness.edge.counters.unstoredDropped > 0 && harness.edge.counters.gaps == 0)
  }

  @Test(
    "Subscribers with slow selections get their messages in their own turns, and the others do not wait for that",
    arguments: [true, false])
  func selections(areStored: Bool) throws {
    let harness = try EdgeHarness(shards: 1) { $0.morePlugins = [SelectingPlugin()] }
    let slow = try (0..<100).map { _ in try harness.connect(speaking: SelectingProtocol.listener) }
    for client in slow { client.send("a") }
    let other = try harness.connect(sending: request("/v1/events?topic=b", eventStream))
    harness.loop.timeOfWork = .microseconds(200)
    let texts = (0..<20).map { $0 % 2 == 0 ? "y\($0)" : "n\($0)" }
    for text in texts { harness.publish("a", text, stored: areStored, settling: false) }
    harness.publish("b", "last", settling: false)
    let early = turnsUntil(harness) { !other.events().isEmpty }
    let expected = Array(texts.filter { $0.hasPrefix("y") }.map { "MSG a \($0)\n" }.joined().utf8)
    #expect(early < 50 && slow.count { $0.received == expected } < 50, "after \(early) turns")
    harness.settle()
    #expect(slow.allSatisfy { $0.received == expected })
    #expect(harness.edge.fanout.audiences.allSatisfy { $0?.members.count == 1 })
  }

  @Test(
    "The audiences of an expensive batch are cut off once, and join again when it has ended", arguments: [true, false])
  func manyAudiences(areStored: Bool) throws {
    let harness = try EdgeHarness(shards: 1)
    let crowd = try (0..<50).map {
      try harness.connect(sending: request("/v1/events?topic=a&topic=own/\($0)", eventStream))
    }
    let other = try harness.connect(sending: request("/v1/events?topic=b", eventStream))
    harness.loop.timeOfWork = .microseconds(100)
    for number in 0..<1000 { harness.publish("a", "\(number)", stored: areStored, settling: false) }
    harness.publish("b", "last", settling: false)
    // The only member that stays is the other client.
    var members: Int { harness.edge.fanout.audiences.reduce(0) { $0 + ($1?.members.count ?? 0) } }
    #expect(turnsUntil(harness) { members == 1 } < .max && other.events().isEmpty)
    #expect(turnsUntil(harness) { members > 1 || harness.edge.reading.pushes.isEmpty } < .max)
    #expect(harness.edge.reading.pushes.isEmpty)
    harness.settle()
    #expect(crowd.allSatisfy { $0.events().compactMap { Int($0.data) } == Array(0..<1000) })
    #expect(harness.edge.fanout.audiences.allSatisfy { $0?.members.count == 1 })
  }

  @Test("Many long-polls are answered over several turns")
  func polls() throws {
    let harness = try EdgeHarness(shards: 1)
    let polls = try (0..<200).map { _ in try harness.connect(sending: request("/v1/events?topic=a&wait=30")) }
    var answered: Int { polls.count { String(decoding: $0.received, as: UTF8.self).contains(#""data":"news""#) } }
    harness.loop.timeOfWork = .microseconds(200)
    harness.publish("a", "news", settling: false)
    harness.turn()
    #expect((1..<100).contains(answered))
    harness.settle()
    #expect(answered == polls.count)
  }

  @Test("Closing all connections takes several turns, and includes one that has come meanwhile")
  func closing() throws {
    let harness = try EdgeHarness(shards: 1) { $0.jobTime = .zero }
    for _ in 0..<10 { _ = try harness.connect(sending: request("/v1/events?topic=a", eventStream)) }
    var hasFinished = false
    harness.edge.closeAll { hasFinished = true }
    harness.turn()
    #expect(harness.edge.connectionCount > 0 && !hasFinished)
    _ = try harness.connect()
    harness.settle()
    #expect(harness.edge.connectionCount == 0 && hasFinished)
  }
}
