import Core
import EdgeKit
import MQTT
import MQTTServer
import MQTTSessions
import ShardAPI
import ConsumerGroups
import Testing

@testable import Edge

/// An MQTT 5.0 client that accepts two messages in flight. It encodes its packets byte by byte.
private struct Device {
  let client: TestClient
  private var lastPacketIdentifier: UInt8 = 0

  init(_ harness: EdgeHarness, _ name: String, isKept: Bool = false, comesBack: Bool = false) throws {
    client = try harness.connectMQTT()
    let properties: [UInt8] = [0x21, 0, 2] + (isKept ? [0x11, 0, 0, 0, 60] : [])
    let identifier = [0, UInt8(name.utf8.count)] + Array(name.utf8)
    let body =
      [0, 4] + Array("MQTT".utf8) + [5, comesBack ? 0 : 2, 0, 60, UInt8(properties.count)] + properties + identifier
    client.send([0x10, UInt8(body.count)] + body)
    harness.settle()
    #expect(receivePackets().map { $0[0] } == [0x20])
  }

  mutating func subscribe(_ filters: [(String, UInt8)], _ harness: EdgeHarness) {
    lastPacketIdentifier += 1
    var body: [UInt8] = [0, lastPacketIdentifier, 0]
    for (filter, qos) in filters { body += [0, UInt8(filter.utf8.count)] + Array(filter.utf8) + [qos] }
    client.send([0x82, UInt8(body.count)] + body)
    harness.settle()
  }

  mutating func unsubscribe(_ filter: String, _ harness: EdgeHarness) {
    lastPacketIdentifier += 1
    client.send(
      [0xa2, UInt8(5 + filter.utf8.count), 0, lastPacketIdentifier, 0, 0, UInt8(filter.utf8.count)] + Array(filter.utf8)
    )
    harness.settle()
  }

  func acknowledge(_ message: Message, _ harness: EdgeHarness, with packet: UInt8 = 0x40) {
    client.send([packet, 2, UInt8(message.packetIdentifier >> 8), UInt8(message.packetIdentifier & 0xff)])
    harness.settle()
  }

  /// Returns the received packets. All packets in these tests have a length of a single byte.
  func receivePackets() -> [[UInt8]] {
    var bytes = client.takeBytes()
    var packets: [[UInt8]] = []
    while bytes.count >= 2 {
      let end = 2 + Int(bytes[1])
      packets.append(Array(bytes[..<end]))
      bytes.removeFirst(end)
    }
    return packets
  }

  struct Message: Equatable {
    var payload: String
    var qos: UInt8
    var packetIdentifier: UInt16
  }

  func messages() -> [Message] {
    receivePackets().filter { $0[0] >> 4 == 3 }.map { packet in
      let topic = Int(packet[3])
      let qos = packet[0] >> 1 & 3
      let properties = 4 + topic + (qos > 0 ? 2 : 0)
      let start = properties + 1 + Int(packet[properties])
      let mid = qos > 0 ? UInt16(packet[4 + topic]) << 8 | UInt16(packet[5 + topic]) : 0
      return Message(payload: String(decoding: packet[start...], as: UTF8.self), qos: qos, packetIdentifier: mid)
    }
  }
}

@Suite("Shared subscriptions on one edge") struct SharingTests {
  private let filter = "$share/g/a/+"
  private let group = GroupName(name: Bytes("g"), filter: try! Filter("a/+"))

  private func harness() throws -> EdgeHarness {
    try EdgeHarness(shards: 2) { $0.mqtt.channel.sessionExpiryMaximum = 600 }
  }

  private func joins(_ shard: ModelShard) -> [GroupMembership] {
    shard.drainGroupRequests().compactMap { if case .join(let membership) = $0.operation { membership } else { nil } }
  }

  /// Publishes messages to one topic, and pushes them to the edge for the group.
  private func push(_ payloads: [String], of topic: String, _ harness: EdgeHarness) -> [Offset] {
    let shard = harness.shard(of: topic)
    let offsets = payloads.map { harness.publish(topic, $0, settling: false).offset }
    shard.push(.assigned(group, gap: nil), offsets)
    harness.settle()
    return offsets
  }

  @Test("SUBACK is sent after every shard has added the member, and contains 0x97 if a shard accepts no more groups")
  func subscribes() throws {
    let harness = try harness()
    harness.shards[1].repliesToGroups = false
    var device = try Device(harness, "one")
    device.subscribe([(filter, 1), ("b", 1)], harness)
    #expect(device.receivePackets() == [])
    let request = try #require(harness.shards[1].drainGroupRequests().first)
    guard case .join(let membership) = request.operation else {
      Issue.record("the edge did not join the group")
      return
    }
    #expect(request.group == group && membership.members == 1 && membership.credit == 2)
    harness.shards[1].answerGroup(request.ticket, nil)
    harness.shards[1].repliesToGroups = true
    harness.settle()
    #expect(device.receivePackets() == [[0x90, 5, 0, 1, 0, 1, 1]])
    device.subscribe([("$share/h/b", 0), (filter, 0)], harness)
    #expect(device.receivePackets() == [[0x90, 5, 0, 2, 0, 0, 0]])
    harness.shards[0].refusal = .overloaded
    harness.shards[1].refusal = .overloaded
    device.subscribe([("$share/full/#", 2), ("$share/+/a", 2)], harness)
    #expect(device.receivePackets() == [[0x90, 5, 0, 3, 0, 0x97, 0x8f]])
  }

  @Test(
    "Members receive messages in turn as their receive windows allow, and each message is acknowledged to its shard after its client did"
  )
  func turns() throws {
    let harness = try harness()
    var one = try Device(harness, "one")
    var two = try Device(harness, "two")
    one.subscribe([(filter, 1)], harness)
    two.subscribe([(filter, 0)], harness)
    let shard = harness.shard(of: "a/x")
    let joined = joins(shard)
    #expect(joined.map(\.members) == [1, 2] && joined[1].credit == 256)
    (_, _) = (one.receivePackets(), two.receivePackets())
    let offsets = push((1...8).map(String.init), of: "a/x", harness)
    let first = one.messages()
    let second = two.messages()
    #expect(
      first.count == 2 && first.allSatisfy { $0.qos == 1 } && second.count == 6 && second.allSatisfy { $0.qos == 0 })
    #expect(Set((first + second).map(\.payload)).count == 8)
    func acknowledged() -> Set<Offset> {
      Set(
        shard.drainGroupRequests().flatMap { request -> [Offset] in
          if case .acknowledge(let offsets) = request.operation { offsets } else { [] }
        })
    }
    #expect(acknowledged() == Set(second.map { offsets[Int($0.payload)! - 1] }))
    one.acknowledge(first[0], harness)
    #expect(acknowledged() == [offsets[Int(first[0].payload)! - 1]])
  }

  @Test("Messages of a disconnected member go to another member of the edge, or back to the shard after the last one")
  func memberLeaves() throws {
    let harness = try harness()
    var one = try Device(harness, "one")
    var two = try Device(harness, "two")
    for number in [1, 2] {
      if number == 1 { one.subscribe([(filter, 1)], harness) } else { two.subscribe([(filter, 1)], harness) }
    }
    (_, _) = (one.receivePackets(), two.receivePackets())
    let shard = harness.shard(of: "a/x")
    #expect(!joins(shard).isEmpty)
    let offsets = push(["1", "2", "3", "4", "5"], of: "a/x", harness)
    let first = one.messages()
    let second = two.messages()
    #expect(first.count == 2 && second.count == 2)
    one.client.close()
    harness.settle()
    _ = shard.drainGroupRequests()
    two.acknowledge(second[0], harness)
    two.acknowledge(second[1], harness)
    #expect(two.messages().map(\.payload) == first.map(\.payload))
    _ = shard.drainGroupRequests()
    two.unsubscribe(filter, harness)
    #expect(two.receivePackets() == [[0xb0, 4, 0, 2, 0, 0]])
    var said = shard.drainGroupRequests().map { "\($0.operation)" }
    #expect(
      said == [
        "\(GroupOperation.release([offsets[4]]))",
        "\(GroupOperation.leave(isPermanent: true))",
      ])
    // It keeps the messages that it has received, and returns them when it disconnects.
    two.client.close()
    harness.settle()
    said = shard.drainGroupRequests().map { "\($0.operation)" }
    let had = first.map { offsets[Int($0.payload)! - 1] }
    #expect(said == ["\(GroupOperation.release(had.reversed()))"])
  }

  @Test("A worker cannot claim the message of an MQTT client, and gets it once when that client disconnects")
  func claimOfWorker() throws {
    let harness = try harness()
    var device = try Device(harness, "one")
    device.subscribe([(filter, 1)], harness)
    let position = Position(harness.shard(of: "a/x").id, push(["job"], of: "a/x", harness)[0])
    #expect(device.messages().map(\.payload) == ["job"])
    let worker = try harness.connect(
      sending: request(
        "/v1/events?group=g&topic=a/%2B&limit=2&holding=\(position):1:a/x", "Accept: application/x-ndjson"))
    harness.settle()
    #expect(String(decoding: worker.takeBytes(), as: UTF8.self).contains(#""reason":"attempt-over""#))
    device.client.close()
    harness.settle()
    #expect(String(decoding: worker.takeBytes(), as: UTF8.self).split(separator: #""data":"job""#).count == 2)
  }

  @Test(
    "A QoS 2 message that was sent to a client is never delivered to another one, even if the client has disconnected")
  func exactlyOnce() throws {
    let harness = try harness()
    var one = try Device(harness, "one")
    one.subscribe([(filter, 2)], harness)
    _ = one.receivePackets()
    let shard = harness.shard(of: "a/x")
    #expect(!joins(shard).isEmpty)
    let offsets = push(["1", "2", "3"], of: "a/x", harness)
    let sent = one.messages()
    #expect(sent.map(\.qos) == [2, 2])
    one.acknowledge(sent[0], harness, with: 0x50)
    guard case .acknowledge([offsets[0]])? = shard.drainGroupRequests().first?.operation else {
      Issue.record("the message was not acknowledged")
      return
    }
    one.client.close()
    harness.settle()
    let said = shard.drainGroupRequests().map { "\($0.operation)" }
    #expect(
      said == [
        "\(GroupOperation.acknowledge([offsets[1]]))", "\(GroupOperation.release([offsets[2]]))",
        "\(GroupOperation.leave(isPermanent: false))",
      ])
  }

  /// Connects a client with a persistent session, and adds it to the group with QoS 2. Returns the shard of `a/x`.
  private func persistentMember(_ harness: EdgeHarness) throws -> (client: Device, shard: ModelShard) {
    var client = try Device(harness, "one", isKept: true)
    client.subscribe([(filter, 2)], harness)
    _ = client.receivePackets()
    let shard = harness.shard(of: "a/x")
    #expect(!joins(shard).isEmpty)
    return (client, shard)
  }

  @Test(
    "For a persistent session, a QoS 2 message belongs to the group until the session has been saved with it, and is sent only then"
  )
  func exactlyOncePersistent() throws {
    let harness = try harness()
    let (one, shard) = try persistentMember(harness)
    func groupRequests() -> [String] {
      shard.drainGroupRequests().map { "\($0.operation)" }.filter {
        !$0.hasPrefix("join") && !$0.hasPrefix("keep") && !$0.hasPrefix("claim")
      }
    }
    for shard in harness.shards { shard.delaysSessionReplies = true }
    _ = push(["1", "2"], of: "a/x", harness)
    #expect(one.messages() == [] && groupRequests() == [])
    for shard in harness.shards {
      shard.delaysSessionReplies = false
      shard.releaseDelayedReplies()
    }
    harness.settle()
    #expect(one.messages().map(\.payload) == ["1", "2"])
    // The claim was enough: the group counts claimed messages as done.
    #expect(groupRequests() == [])
    one.client.close()
    harness.settle()
    #expect(groupRequests() == ["\(GroupOperation.leave(isPermanent: false))"])
  }

  @Test(
    "A QoS 2 message goes to another member if its session was lost, and stays with a session that was closed",
    arguments: [true, false])
  func exactlyOnceLost(comesBack: Bool) throws {
    for isLost in [true, false] {
      let harness = try harness()
      let (one, shard) = try persistentMember(harness)
      // No save succeeds while the client is connected, if its session is to be closed later.
      for shard in harness.shards { shard.sessions.refusal = comesBack ? .noQuorum : .sessionLost }
      let offsets = push(["1"], of: "a/x", harness)
      #expect(one.messages() == [])
      one.client.close()
      harness.settle()
      for shard in harness.shards { shard.sessions.refusal = isLost ? .sessionLost : nil }
      harness.advance(by: .seconds(3))
      let requests = shard.drainGroupRequests().map { "\($0.operation)" }
      let isKept = comesBack && !isLost
      #expect(requests.contains { $0.hasPrefix("claim") && $0.hasSuffix("\(offsets))") } == isKept)
      #expect(requests.contains("\(GroupOperation.release(offsets))") == !isKept)
    }
  }

  @Test(
    "Messages that were on their way when the last member left are returned, so that other nodes receive them")
  func endedMembership() throws {
    let harness = try harness()
    var client = try Device(harness, "one")
    client.subscribe([("$share/g/a/+", 1)], harness)
    let shard = harness.shard(of: "a/x")
    #expect(!joins(shard).isEmpty)
    client.client.close()
    harness.advance(by: .seconds(2))
    _ = shard.drainGroupRequests()
    let offsets = push(["1", "2"], of: "a/x", harness)
    let operations = [GroupOperation.release(offsets)]
    #expect(shard.drainGroupRequests().map { "\($0.operation)" } == operations.map { "\($0)" })
  }

  @Test(
    "A resumed session claims a message before it sends it again, because another member may have received it",
    arguments: [true, false])
  func resumedSession(isOthers: Bool) throws {
    let harness = try harness()
    let (one, shard) = try persistentMember(harness)
    let offsets = push(["1"], of: "a/x", harness)
    #expect(one.messages().map(\.payload) == ["1"])
    one.client.close()
    harness.settle()
    _ = shard.drainGroupRequests()
    shard.repliesToGroups = false
    let again = try Device(harness, "one", isKept: true, comesBack: true)
    let claims = shard.drainGroupRequests().filter {
      if case .claim(_, [offsets[0]]) = $0.operation { true } else { false }
    }
    #expect(claims.count == 1 && again.messages() == [])
    shard.answerGroup(try #require(claims.first).ticket, isOthers ? .claimedByOther : nil)
    harness.settle()
    #expect(again.messages().map(\.payload) == (isOthers ? [] : ["1"]))
  }

  @Test(
    "A resumed session is told if the quota refuses its shared subscription, and waits out an overload",
    arguments: [true, false])
  func refusedAtResume(isQuota: Bool) throws {
    let harness = try harness()
    let (one, shard) = try persistentMember(harness)
    one.client.close()
    harness.settle()
    _ = shard.drainGroupRequests()
    shard.repliesToGroups = false
    let again = try Device(harness, "one", isKept: true, comesBack: true)
    shard.repliesToGroups = true
    for request in shard.drainGroupRequests() {
      shard.answerGroup(request.ticket, isQuota ? .quotaExceeded : .overloaded)
    }
    harness.settle()
    let text = String(decoding: again.client.takeBytes(), as: UTF8.self)
    #expect((text.contains("$tidings/revoked") && text.contains(filter)) == isQuota)
    harness.advance(by: .seconds(2))
    #expect(harness.groups.all.map(\.isLive) == (isQuota ? [] : [true]))
  }

  @Test(
    "After a change of leader, the edge joins again, and reports the messages of its clients"
  )
  func newLeader() throws {
    let harness = try harness()
    var one = try Device(harness, "one")
    one.subscribe([(filter, 1)], harness)
    _ = one.receivePackets()
    let shard = harness.shard(of: "a/x")
    #expect(!joins(shard).isEmpty)
    let offsets = push(["1", "2", "3"], of: "a/x", harness)
    let held = one.messages()
    shard.attachAgain()
    harness.settle()
    let again = try #require(joins(shard).first)
    #expect(again.holding == [offsets[0], offsets[1]] && again.members == 1)
    one.acknowledge(held[0], harness)
    one.acknowledge(held[1], harness)
    #expect(one.messages() == [])
    _ = push(["of the new one"], of: "a/x", harness)
    #expect(one.messages().map(\.payload) == ["of the new one"])
  }

  @Test("Messages that no member accepts are returned to the shard after a while, and delivery resumes later")
  func unclaimedMessages() throws {
    let harness = try harness()
    var one = try Device(harness, "one")
    one.subscribe([(filter, 1)], harness)
    _ = one.receivePackets()
    let shard = harness.shard(of: "a/x")
    #expect(!joins(shard).isEmpty)
    let offsets = push(["1", "2", "3", "4"], of: "a/x", harness)
    let held = one.messages()
    #expect(held.count == 2)
    harness.advance(by: .seconds(2))
    #expect(shard.drainGroupRequests().isEmpty)
    harness.advance(by: .seconds(6))
    let said = shard.drainGroupRequests().map { "\($0.operation)" }
    #expect(said.last == "\(GroupOperation.release([offsets[2], offsets[3]]))", "\(said)")
    one.acknowledge(held[0], harness)
    _ = push(["5"], of: "a/x", harness)
    #expect(one.messages().map(\.payload) == ["5"])
  }

  @Test("Many groups join a few at a time")
  func joinsInSteps() throws {
    let harness = try harness()
    let shard = harness.shard(of: "a")
    shard.repliesToGroups = false
    var device = try Device(harness, "one")
    for packet in 0..<8 { device.subscribe((0..<5).map { ("$share/\(packet)\($0)/a", 1) }, harness) }
    let first = shard.drainGroupRequests()
    #expect(first.count == 32)
    shard.repliesToGroups = true
    for request in first { shard.answerGroup(request.ticket, nil) }
    harness.settle()
    #expect(device.receivePackets().count == 8)
  }

  @Test("One member of the group is notified of a gap")
  func gap() throws {
    let harness = try harness()
    var one = try Device(harness, "one")
    var two = try Device(harness, "two")
    one.subscribe([(filter, 1)], harness)
    two.subscribe([(filter, 1)], harness)
    (_, _) = (one.receivePackets(), two.receivePackets())
    let shard = harness.shard(of: "a/x")
    #expect(!joins(shard).isEmpty)
    let gap = ReadGap(reason: .expired, from: Offset(3), to: Offset(9), skipped: 6)
    shard.push(.assigned(group, gap: gap))
    harness.settle()
    let requests = one.messages() + two.messages()
    let from = harness.cursor([Position(shard.id, Offset(3))])
    let to = harness.cursor([Position(shard.id, Offset(9))])
    let notice = #"{"reason":"expired","from":"\#(from)","to":"\#(to)","skipped":6,"topics":["\#(group.filter)"]}"#
    #expect(requests.map(\.payload) == [notice])
  }
}
