import Core
import EdgeKit
import Testing

@testable import Edge
@testable import MQTTServer

@Suite("$SYS") struct SysTopicTests {
  static func makeValues(uptime: Int = 12, clients: Int = 3) -> SysTopicValues {
    var facts = SysTopicValues(version: "1.2.3", node: "here", clients: clients, maximumClients: 9)
    facts.summary.uptime = .milliseconds(uptime * 1000 + 999)
    facts.summary.versions = ["1.2.2", "1.2.3"]
    return facts
  }

  func values(_ facts: SysTopicValues) -> [String: String] {
    Dictionary(uniqueKeysWithValues: facts.topics.map { ($0.name.text, $0.value.text) })
  }

  @Test("Values use the topics and formats of Mosquitto")
  func names() {
    var facts = Self.makeValues()
    var report = MQTTReport(subscriptions: 4)
    facts.summary.currentValues = 5
    facts.summary.residentBytes = 6
    report.traffic.packetsReceived = 10
    report.traffic.packetsSent = 11
    report.traffic.publishesReceived = 12
    report.traffic.publishesSent = 13
    report.traffic.publishesDropped = 14
    report.traffic.payloadBytesReceived = 15
    report.traffic.payloadBytesSent = 16
    report.traffic.bytesReceived = 17
    report.traffic.bytesSent = 18
    facts.summary.reports = [PluginReport()]
    facts.summary.reports[0].values = [report]
    let values = values(facts).filter { $0.key.hasPrefix("$SYS/broker/") && !$0.key.contains("/load/") }
    #expect(
      values == [
        "$SYS/broker/version": "tidings version 1.2.3", "$SYS/broker/node": "here", "$SYS/broker/uptime": "12 seconds",
        "$SYS/broker/clients/total": "3", "$SYS/broker/clients/connected": "3", "$SYS/broker/clients/active": "3",
        "$SYS/broker/clients/maximum": "9", "$SYS/broker/subscriptions/count": "4",
        "$SYS/broker/retained messages/count": "5", "$SYS/broker/heap/current": "6",
        "$SYS/broker/messages/received": "10", "$SYS/broker/messages/sent": "11",
        "$SYS/broker/publish/messages/received": "12", "$SYS/broker/publish/messages/sent": "13",
        "$SYS/broker/publish/messages/dropped": "14", "$SYS/broker/publish/bytes/received": "15",
        "$SYS/broker/publish/bytes/sent": "16", "$SYS/broker/bytes/received": "17", "$SYS/broker/bytes/sent": "18",
      ])
    let loads = facts.topics.map(\.name.text).filter { $0.contains("/load/") }
    #expect(
      loads.count == 27 && loads.contains("$SYS/broker/load/publish/dropped/15min")
        && loads.contains("$SYS/broker/load/connections/1min"))
  }

  @Test("The cluster has its own topics")
  func cluster() {
    var facts = Self.makeValues()
    facts.summary.state = "degraded"
    facts.summary.nodes.total = 5
    facts.summary.nodes.alive = 4
    facts.summary.brokers.total = 3
    facts.summary.edges.alive = 2
    facts.summary.shards = 16
    facts.summary.leaderlessShards = 1
    facts.summary.underReplicatedShards = 2
    facts.summary.totals[MQTTReport.clientsName] = 70
    facts.summary.connections = 80
    #expect(
      values(facts).filter { $0.key.hasPrefix("$SYS/cluster/") } == [
        "$SYS/cluster/state": "degraded", "$SYS/cluster/nodes/total": "5", "$SYS/cluster/nodes/alive": "4",
        "$SYS/cluster/brokers/total": "3", "$SYS/cluster/brokers/alive": "0", "$SYS/cluster/edges/total": "0",
        "$SYS/cluster/edges/alive": "2", "$SYS/cluster/shards/count": "16", "$SYS/cluster/shards/leaderless": "1",
        "$SYS/cluster/shards/short": "2", "$SYS/cluster/clients/connected": "70",
        "$SYS/cluster/connections": "80", "$SYS/cluster/versions": "1.2.2, 1.2.3",
      ])
  }

  @Test("Loads are computed like Mosquitto's, as exponential moving averages over 1, 5 and 15 minutes")
  func loads() {
    var load = MQTTLoad()
    var counted = MQTTTraffic()
    func pass(_ packets: Int) {
      let before = counted
      counted.packetsReceived += packets
      load.sample(before, counted, over: .seconds(10))
    }
    // The expected values after 10 s with 10 packets per second are 600 · (1 − e^(−1/6)), and the same with −1/30 and
    // −1/90.
    pass(100)
    #expect(abs(load[.packetsReceived, .one] - 92.1109) < 0.001)
    #expect(abs(load[.packetsReceived, .five] - 19.6704) < 0.001)
    #expect(abs(load[.packetsReceived, .fifteen] - 6.6298) < 0.001)
    for _ in 0..<600 { pass(100) }
    for span in MQTTLoad.Span.allCases { #expect(abs(load[.packetsReceived, span] - 600) < 1) }
    pass(0)
    #expect(abs(load[.packetsReceived, .one] - 507.889) < 1)
    #expect(load[.packetsSent, .one] == 0)
    var facts = Self.makeValues()
    facts.summary.reports = [PluginReport()]
    facts.summary.reports[0].values = [MQTTReport(load: load)]
    #expect(values(facts)["$SYS/broker/load/messages/received/1min"]?.hasPrefix("507.8") == true)
    #expect(values(facts)["$SYS/broker/load/sockets/1min"] == "0.00")
  }

  // MARK: Over a connection

  func topics(_ packets: [[UInt8]]) -> [String: UInt8] {
    var found: [String: UInt8] = [:]
    for packet in packets where packet[0] >> 4 == 3 {
      let start = packet.count > 129 ? 3 : 2
      let length = Int(packet[start + 1])
      found[String(decoding: packet[(start + 2)..<(start + 2 + length)], as: UTF8.self)] = packet[0]
    }
    return found
  }

  @Test(
    "Subscribers receive retained values immediately, then changes every ten seconds; without subscribers nothing is requested"
  )
  func updates() throws {
    let harness = try EdgeHarness(shards: 1)
    let hand = try RawMQTTClient(harness)
    harness.advance(by: .seconds(30))
    #expect(harness.pages.sysTopicRequests == 0)
    #expect(hand.subscribe([("$SYS/broker/+", 1)]) == [[0x90, 4, 0, 1, 0, 1]])
    #expect(harness.pages.sysTopicRequests == 1)
    harness.mqtt.systemTopics.publish(Self.makeValues())
    #expect(
      hand.packets() == [
        RawMQTTClient.publish("$SYS/broker/version", retain: true, "tidings version 1.2.3"),
        RawMQTTClient.publish("$SYS/broker/node", retain: true, "here"),
        RawMQTTClient.publish("$SYS/broker/uptime", retain: true, "12 seconds"),
      ])
    harness.advance(by: .seconds(9))
    #expect(harness.pages.sysTopicRequests == 1)
    harness.advance(by: .seconds(2))
    #expect(harness.pages.sysTopicRequests == 2)
    harness.mqtt.systemTopics.publish(Self.makeValues(uptime: 22, clients: 4))
    #expect(hand.packets() == [RawMQTTClient.publish("$SYS/broker/uptime", "22 seconds")])
    // A new subscriber receives the last values without another request.
    let late = try RawMQTTClient(harness, "late")
    let said = late.subscribe([("$SYS/broker/clients/connected", 0)])
    #expect(
      said == [[0x90, 4, 0, 1, 0, 0], RawMQTTClient.publish("$SYS/broker/clients/connected", retain: true, "4")])
    #expect(harness.pages.sysTopicRequests == 2)
    late.client.close()
    hand.client.send(RawMQTTClient.packet(0xa2, [0, 9, 0] + RawMQTTClient.text("$SYS/broker/+")))
    #expect(hand.packets() == [[0xb0, 4, 0, 9, 0, 0]])
    harness.advance(by: .seconds(11))
    harness.mqtt.systemTopics.publish(Self.makeValues(uptime: 32))
    #expect(hand.packets().isEmpty)
    let requestCount = harness.pages.sysTopicRequests
    harness.advance(by: .seconds(30))
    #expect(harness.pages.sysTopicRequests == requestCount)
  }

  @Test("One SUBSCRIBE can contain both kinds of filters, and wildcards at the first level do not match $SYS")
  func mixed() throws {
    let harness = try EdgeHarness(shards: 2)
    let hand = try RawMQTTClient(harness)
    let said = hand.subscribe([("#", 0), ("$SYS/broker/node", 2), ("+/broker/version", 0), ("$SYSTEM/x", 1)])
    #expect(said == [[0x90, 7, 0, 1, 0, 0, 2, 0, 1]])
    harness.mqtt.systemTopics.publish(Self.makeValues())
    #expect(hand.packets() == [RawMQTTClient.publish("$SYS/broker/node", retain: true, "here")])
    harness.publish("x/broker/version", "x")
    #expect(topics(hand.packets()) == ["x/broker/version": 0x30])
  }

  @Test("Retain handling, retain as published and subscription identifiers work as usual, and no value is sent twice")
  func options() throws {
    let harness = try EdgeHarness(shards: 1)
    let first = try RawMQTTClient(harness, "first")
    // Retain handling 2, retain as published.
    _ = first.subscribe([("$SYS/broker/uptime", 0x28)], properties: [0x0b, 7])
    let second = try RawMQTTClient(harness, "second")
    _ = second.subscribe([("$SYS/#", 0), ("$SYS/broker/uptime", 0)])
    harness.mqtt.systemTopics.publish(Self.makeValues())
    #expect(first.packets().isEmpty)
    let names = second.packets().map { String(decoding: $0, as: UTF8.self) }
    #expect(names.count == Self.makeValues().topics.count && Set(names).count == names.count)
    // Retain handling 1 for an existing subscription.
    #expect(second.subscribe([("$SYS/#", 0x10)], identifier: 2) == [[0x90, 4, 0, 2, 0, 0]])
    harness.advance(by: .seconds(11))
    harness.mqtt.systemTopics.publish(Self.makeValues(uptime: 22))
    #expect(
      first.packets() == [
        RawMQTTClient.publish("$SYS/broker/uptime", properties: [0x0b, 7], retain: true, "22 seconds")
      ])
    #expect(second.packets() == [RawMQTTClient.publish("$SYS/broker/uptime", "22 seconds")])
  }

  @Test("Packets, messages, payloads and bytes are counted, also for shared streams")
  func counting() throws {
    let harness = try EdgeHarness(shards: 1)
    let shared = try RawMQTTClient(harness, "shared")
    let alone = try RawMQTTClient(harness, "alone")
    _ = shared.subscribe([("t", 0)])
    _ = alone.subscribe([("t", 1)])
    let before = try #require(harness.edge.report().plugins.values.first as? MQTTReport)
    #expect(before.subscriptions == 2)
    let publish = RawMQTTClient.publish("t", identifier: 3, "four")
    shared.client.send(publish)
    let heard = shared.packets() + alone.packets()
    let after = harness.mqtt.totals
    #expect(after.packetsReceived - before.traffic.packetsReceived == 1)
    #expect(
      after.publishesReceived - before.traffic.publishesReceived == 1
        && after.payloadBytesReceived - before.traffic.payloadBytesReceived == 4)
    #expect(
      after.publishesSent - before.traffic.publishesSent == 2
        && after.payloadBytesSent - before.traffic.payloadBytesSent == 8)
    #expect(after.packetsSent - before.traffic.packetsSent == 3, "two messages and a PUBACK")
    #expect(after.bytesReceived - before.traffic.bytesReceived == publish.count)
    #expect(after.bytesSent - before.traffic.bytesSent == heard.map(\.count).reduce(0, +))
    #expect(after.sockets == 2 && after.connects == 2)
    #expect(harness.mqtt.clients.current == 2)
    alone.client.close()
    harness.settle()
    #expect(harness.mqtt.clients.current == 1)
  }

  @Test("A subscriber that does not read is skipped, and receives all values later")
  func slow() throws {
    let harness = try EdgeHarness(shards: 1)
    let hand = try RawMQTTClient(harness)
    _ = hand.subscribe([("$SYS/broker/node", 0), ("big", 1)])
    harness.mqtt.systemTopics.publish(Self.makeValues())
    #expect(hand.packets().count == 1)
    hand.client.isStalled = true
    harness.publish("big", String(repeating: "x", count: 900_000))
    var moved = Self.makeValues()
    moved.node = "there"
    harness.advance(by: .seconds(11))
    harness.mqtt.systemTopics.publish(moved)
    hand.client.isStalled = false
    #expect(!hand.packets().contains { $0[0] >> 4 == 3 && $0.count < 1000 })
    harness.advance(by: .seconds(11))
    harness.mqtt.systemTopics.publish(moved)
    #expect(hand.packets() == [RawMQTTClient.publish("$SYS/broker/node", "there")])
  }
}
