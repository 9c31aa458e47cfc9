import Access
import Core
import EdgeKit
import ShardAPI
import TestSupport
import Testing

@testable import Edge

/// A client of any protocol with many subscriptions. It does not wait for answers.
private final class Gateway {
  enum Kind: CaseIterable { case webSocket, plainMQTT, reliableMQTT }

  let kind: Kind
  let harness: EdgeHarness
  let client: TestClient
  private let mqtt: RawMQTTClient?
  private var lastPacket = 0
  private var undecoded: [UInt8] = []
  /// The payloads of the messages, which are in angle brackets.
  private(set) var payloads: [String] = []
  private(set) var refusals = 0
  /// All other messages of a WebSocket.
  private(set) var notices: [String] = []

  init(_ kind: Kind, _ harness: EdgeHarness, name: String = "hand") throws {
    self.kind = kind
    self.harness = harness
    mqtt = kind == .webSocket ? nil : try RawMQTTClient(harness, name)
    client = try mqtt?.client ?? harness.connect(sending: TestClient.upgrade)
    _ = client.takeBytes()
  }

  private func nextPacket() -> [UInt8] {
    lastPacket = lastPacket % 65535 + 1
    return [UInt8(lastPacket >> 8), UInt8(lastPacket & 255)]
  }

  /// The first filter is the name of the subscription.
  func subscribe(_ filters: [String], from cursor: String? = nil) {
    guard mqtt != nil else {
      return client.sendFrame(
        #"{"op":"subscribe","id":"\#(filters[0])","topics":\#(filters)\#(cursor.map { #","cursor":"\#($0)""# } ?? "")}"#
      )
    }
    let properties = RawMQTTClient.withLength(cursor.map { RawMQTTClient.userProperty("tidings-cursor", $0) } ?? [])
    client.send(
      RawMQTTClient.packet(
        0x82, nextPacket() + properties + filters.flatMap { RawMQTTClient.text($0) + [kind == .reliableMQTT ? 1 : 0] }))
  }

  func subscribe(toNumbered count: Int, _ prefix: String) {
    for first in stride(from: 0, to: count, by: 500) {
      subscribe((first..<min(first + 500, count)).map { "\(prefix)/\($0)" })
      settle()
    }
  }

  func unsubscribe(_ filter: String) {
    guard mqtt != nil else { return client.sendFrame(#"{"op":"unsubscribe","id":"\#(filter)"}"#) }
    client.send(RawMQTTClient.packet(0xa2, nextPacket() + [0] + RawMQTTClient.text(filter)))
  }

  /// Runs until nothing more arrives.
  func settle() { repeat { harness.settle() } while receive() }

  /// Decodes and acknowledges what has arrived. Returns false if there was nothing.
  @discardableResult func receive() -> Bool {
    var rest = (undecoded + client.takeBytes())[...]
    let count = rest.count
    while let (first, body) = removeFrame(from: &rest) {
      let text = String(decoding: body, as: UTF8.self)
      if first == 0x90 { refusals += body.dropFirst(3).count { $0 >= 0x80 } }
      if first == 0x32 { client.send([0x40, 2] + body.dropFirst(2 + Int(body[1])).prefix(2)) }
      if mqtt == nil ? text.hasPrefix(#"{"op":"event""#) : first >> 4 == 3, let start = body.lastIndex(of: 60),
        let end = body.lastIndex(of: 62)
      {
        payloads.append(String(decoding: body[start + 1..<end], as: UTF8.self))
      } else if mqtt == nil {
        notices.append(text)
        if text.hasPrefix(#"{"op":"error""#) { refusals += 1 }
      }
    }
    undecoded = Array(rest)
    return rest.count < count
  }

  /// No frame of these tests has more than two bytes for its length.
  private func removeFrame(from bytes: inout ArraySlice<UInt8>) -> (UInt8, [UInt8])? {
    let head = bytes.prefix(4).map(Int.init) + [0, 0, 0, 0]
    let (start, length) =
      mqtt == nil
      ? (head[1] == 126 ? (4, head[2] << 8 | head[3]) : (2, head[1]))
      : (head[1] > 127 ? (3, head[1] & 127 | head[2] << 7) : (2, head[1]))
    guard bytes.count >= start + length else { return nil }
    defer { bytes = bytes.dropFirst(start + length) }
    return (UInt8(head[0]), Array(bytes.dropFirst(start).prefix(length)))
  }
}

@Suite("Clients with many subscriptions")
struct ManySubscriptionsTests {
  private struct Cost {
    /// Filters that were registered, unregistered, or sent with a read.
    var filters: Int
    var nanoseconds: Int
  }

  /// The cost of subscribing, receiving and unsubscribing, while the client's other topics are busy.
  private func cost(_ kind: Gateway.Kind, besides count: Int) throws -> Cost {
    let harness = try EdgeHarness()
    let gateway = try Gateway(kind, harness)
    gateway.subscribe(toNumbered: count, "old")
    var filters: Int { harness.edge.fanout.counters.filterChanges + harness.shards.reduce(0) { $0 + $1.filtersRead } }
    var cost = Cost(filters: -filters, nanoseconds: .max)
    for round in 0..<20 {
      let start = threadTime()
      let cursor = harness.cursor(harness.shards.map { Position($0.id, $0.committed) })
      harness.publish("old/\(count - 1)", "<old>")
      harness.publish("past/\(round)", "<past>")
      gateway.subscribe(["past/\(round)"], from: cursor)
      gateway.subscribe(["new/\(round)/+"])
      gateway.settle()
      harness.publish("new/\(round)/x", "<new>")
      gateway.unsubscribe("new/\(round)/+")
      gateway.settle()
      cost.nanoseconds = min(cost.nanoseconds, threadTime() - start)
    }
    #expect(gateway.payloads == Array(repeatElement(["old", "past", "new"], count: 20).joined()))
    cost.filters += filters
    return cost
  }

  @Test(
    "Subscribing, receiving and unsubscribing cost the same however many subscriptions a client has",
    arguments: Gateway.Kind.allCases)
  fileprivate func constantCost(kind: Gateway.Kind) throws {
    // With two requests, even the smaller client has an audience of its own.
    let few = try cost(kind, besides: 600)
    let many = try cost(kind, besides: 30_000)
    #expect(many.filters == few.filters)
    // No counter sees a loop over all subscriptions. This is the processor time of the best round, which other tests
    // hardly change.
    #expect(many.nanoseconds < 4 * few.nanoseconds)
  }

  @Test("One connection holds 100,000 subscriptions within the default budgets, and returns them")
  func limit() throws {
    let harness = try EdgeHarness(shards: 16)
    let gateway = try Gateway(.reliableMQTT, harness)
    gateway.subscribe(toNumbered: 100_001, "plant/hall/machine")
    #expect(gateway.refusals == 1)
    for number in [0, 99_999, 100_000] { harness.publish("plant/hall/machine/\(number)", "<\(number)>") }
    gateway.settle()
    #expect(gateway.payloads == ["0", "99999"])
    // The model would take long to remove them.
    for shard in harness.shards { shard.isSilent = true }
    gateway.client.close()
    harness.settle()
    #expect(harness.edge.report().filters == 0)
  }

  @Test("Nothing remains of the subscriptions when their client has gone", arguments: Gateway.Kind.allCases)
  fileprivate func leaving(kind: Gateway.Kind) throws {
    let harness = try EdgeHarness()
    let gateway = try Gateway(kind, harness)
    gateway.subscribe(toNumbered: 1100, "t")
    harness.publish("t/0", "<0>")
    gateway.settle()
    gateway.client.close()
    harness.advance(by: .seconds(6))
    #expect(harness.edge.report().filters == 0 && harness.edge.report().audiences == 0)
    #expect(harness.edge.access.everybody.meter.update { $0.filterBytes } == 0)
  }

  @Test("A client that leaves a shared audience for one of its own needs room in the budget of its user")
  func budget() throws {
    let harness = try EdgeHarness { $0.userMemory = 1 << 20 }
    let gateways = try (0..<8).map { _ in try Gateway(.webSocket, harness) }
    for gateway in gateways { gateway.subscribe(toNumbered: 500, "same") }
    #expect(harness.edge.report().audiences == 1)
    for gateway in gateways { gateway.subscribe(toNumbered: 1, "more") }
    #expect(gateways[0].refusals == 0 && gateways[6].refusals == 1)
    #expect(harness.edge.access.everybody.meter.update { $0.filterBytes } <= 1 << 20)
  }

  @Test(
    "Each subscription receives its messages once and in order while others come and go",
    arguments: Gateway.Kind.allCases, 1...8 as ClosedRange<UInt64>)
  fileprivate func churn(kind: Gateway.Kind, seed: UInt64) throws {
    var chance = SeededGenerator(seed: seed)
    let harness = try EdgeHarness {
      $0.fanout.sharedFilters = [0, 4, 64][Int(seed % 3)]
      $0.fanout.readerBuffer = 2048
      $0.fanout.recentCacheBytes = seed % 2 == 0 ? 1024 : 1 << 20
    }
    let gateway = try Gateway(kind, harness)
    harness.delays = SeededGenerator(seed: seed &+ 1000)
    for shard in harness.shards { shard.pageBytes = 500 }
    var published: [(topic: Int, payload: String)] = []
    var cursors = [harness.cursor([])]
    // For each topic: how many messages precede its subscription, and whether that has ended.
    var subscribed: [(start: Int, hasEnded: Bool)] = []
    func filter(_ topic: Int) -> String { topic % 5 == 0 ? "t/\(topic)/+" : "t/\(topic)/x" }
    for _ in 0..<500 {
      switch chance.below(20) {
      case 0..<11:
        let topic = max(0, subscribed.count + 2 - chance.below(chance.below(2) == 0 ? 5 : subscribed.count + 3))
        published.append((topic, "\(topic) \(published.count)"))
        harness.publish("t/\(topic)/x", "<\(published[published.count - 1].payload)>", settling: false)
        cursors.append(harness.cursor(harness.shards.map { Position($0.id, $0.committed) }))
      case 11..<15:
        let start = max(0, published.count - chance.below(2) * chance.below(30))
        gateway.subscribe([filter(subscribed.count)], from: cursors[start])
        subscribed.append((start, false))
      case 15:
        guard let topic = subscribed.indices.filter({ !subscribed[$0].hasEnded }).randomElement(using: &chance) else {
          break
        }
        gateway.unsubscribe(filter(topic))
        subscribed[topic].hasEnded = true
      case 16 where chance.below(3) == 0:
        harness.settle()
        harness.edge.reading.pushes.add(.ended(ShardID(chance.below(harness.shards.count))))
      default: for shard in harness.shards { shard.tick() }
      }
      for _ in 0..<chance.below(4) { harness.turn() }
      gateway.receive()
    }
    for _ in 0..<subscribed.count {
      for shard in harness.shards { shard.tick() }
      gateway.settle()
    }
    #expect(gateway.refusals == 0 && harness.edge.report().clients.behind == 0)
    for (topic, (start, hasEnded)) in subscribed.enumerated() {
      let expected = published[start...].filter { $0.topic == topic }.map(\.payload)
      let received = gateway.payloads.filter { $0.hasPrefix("\(topic) ") }
      #expect(hasEnded ? expected.starts(with: received) : received == expected, "topic \(topic)")
    }
  }

  @Test("Indexed subscriptions keep their names: for gaps, for closed topics, and for what they have received already")
  func names() throws {
    let harness = try EdgeHarness(shards: 1) { $0.fanout.sharedFilters = 0 }
    let gateway = try Gateway(.webSocket, harness)
    harness.publish("a", "<before>")
    for filter in ["a", "b", "c", "c"] { gateway.subscribe([filter]) }
    gateway.settle()
    #expect(gateway.notices.last?.contains("id-in-use") == true)
    harness.publish("a", "<after>")
    gateway.subscribe(["+"], from: harness.cursor([]))
    gateway.settle()
    #expect(gateway.payloads == ["after", "before"])

    _ = try harness.connect(sending: post("/v1/topics/b", "last", "Tidings-Close: true"))
    gateway.settle()
    #expect(gateway.notices.last == #"{"op":"closed","id":"b"}"#)

    harness.edge.reading.pushes.add(.ended(ShardID(0)))
    harness.shards[0].expire(before: harness.publish("a", "<lost>", settling: false).offset.next)
    _ = harness.shards[0].nextReply()
    gateway.settle()
    #expect(
      gateway.notices.suffix(3).map { $0.prefix(21) }.sorted()
        == ["+", "a", "c"].map { #"{"op":"gap","id":"\#($0)","# })
  }

  @Test("Sixty subscriptions in a row register each filter only a few times", arguments: Gateway.Kind.allCases)
  fileprivate func oneAfterAnother(kind: Gateway.Kind) throws {
    let harness = try EdgeHarness()
    let gateway = try Gateway(kind, harness)
    for number in 0..<60 {
      gateway.subscribe(["room/\(number)"])
      gateway.settle()
    }
    // A new audience for each of them would register 1,830.
    #expect(harness.edge.fanout.counters.filterChanges < 6 * 60)
  }

  @Test(
    "Clients that add the same 40 filters one by one share an audience, and miss nothing on the way",
    arguments: Gateway.Kind.allCases, [true, false])
  fileprivate func fleet(kind: Gateway.Kind, isInLockstep: Bool) throws {
    let harness = try EdgeHarness()
    let fleet = try (0..<6).map { try Gateway(kind, harness, name: "device-\($0)") }
    let steps =
      isInLockstep
      ? (0..<40).flatMap { number in fleet.indices.map { ($0, number) } }
      : fleet.indices.flatMap { client in (0..<40).map { (client, $0) } }
    var (expected, counts) = (fleet.map { _ in [String]() }, fleet.map { _ in 0 })
    for (step, (client, number)) in steps.enumerated() {
      fleet[client].subscribe([number % 4 == 0 ? "site/\(number)/+" : "site/\(number)/state"])
      counts[client] += 1
      // It is on its way while the subscriptions change.
      if number > 0 {
        harness.publish("site/\(number / 2)/state", "<\(step)>", settling: false)
        for other in fleet.indices where counts[other] > number / 2 { expected[other].append("\(step)") }
      }
      for gateway in fleet { gateway.settle() }
    }
    #expect(fleet.map(\.payloads) == expected)
    let used = harness.edge.fanout.audiences.compactMap { $0?.clientCount }.filter { $0 > 0 }
    #expect(used.count <= 2, "only the client that was first can have an audience of its own")
  }

  @Test("A client that returns to a shared audience keeps the names and the starts of its subscriptions")
  func backToShared() throws {
    let harness = try EdgeHarness(shards: 1) { $0.fanout.sharedFilters = 8 }
    let gateway = try Gateway(.webSocket, harness)
    harness.publish("a", "<before>")
    for filter in ["a", "b", "c", "d"] {
      gateway.subscribe([filter])
      gateway.settle()
    }
    #expect(harness.edge.fanout.audiences.contains { $0?.own != nil })
    harness.publish("a", "<after>")
    for filter in ["c", "d"] { gateway.unsubscribe(filter) }
    gateway.settle()
    #expect(harness.edge.fanout.audiences.allSatisfy { $0?.own == nil })
    gateway.subscribe(["+"], from: harness.cursor([]))
    gateway.settle()
    #expect(gateway.payloads == ["after", "before"])
    _ = try harness.connect(sending: post("/v1/topics/b", "last", "Tidings-Close: true"))
    gateway.settle()
    #expect(gateway.notices.last == #"{"op":"closed","id":"b"}"#)
  }

  @Test("A connection has at most 256 subscriptions with the same filter")
  func sameFilter() throws {
    let gateway = try Gateway(.webSocket, try EdgeHarness())
    for number in 0...256 {
      gateway.subscribe(["own/\(number)", "same"])
      gateway.settle()
    }
    #expect(gateway.refusals == 1 && gateway.notices.last?.contains("the same filter") == true)
  }

  @Test("Clients that lose the same topic still share their audience")
  func sharedAfterRevocation() throws {
    let fixture = try AccessFixture("anyone subscribe #")
    let gateways = try (0..<3).map { _ in try Gateway(.webSocket, fixture.harness) }
    for gateway in gateways {
      gateway.subscribe((0..<100).map { "kept/\($0)" } + ["lost"])
      gateway.settle()
    }
    try fixture.setRules("anyone subscribe kept/#")
    fixture.harness.publish("kept/1", "<kept>")
    for gateway in gateways { gateway.settle() }
    #expect(gateways.allSatisfy { $0.payloads == ["kept"] })
    #expect(!fixture.harness.edge.fanout.audiences.contains { $0?.own != nil })
  }

  @Test("Changed rules end some of many subscriptions, and the others continue", arguments: Gateway.Kind.allCases)
  fileprivate func revocation(kind: Gateway.Kind) throws {
    let fixture = try AccessFixture("anyone subscribe #")
    let gateway = try Gateway(kind, fixture.harness)
    for prefix in ["kept", "lost", "last"] { gateway.subscribe(toNumbered: 100, prefix) }
    try fixture.setRules("anyone subscribe kept/#\nanyone subscribe lost/7")
    for topic in ["kept/1", "lost/1", "lost/7", "last/1"] { fixture.harness.publish(topic, "<\(topic)>") }
    gateway.settle()
    #expect(gateway.payloads == ["kept/1", "lost/7"])
    #expect(fixture.harness.edge.report().filters == 101)
  }
}
