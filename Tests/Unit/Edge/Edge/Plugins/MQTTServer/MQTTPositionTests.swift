import Core
import Testing

@testable import Edge

@Suite("Message positions over MQTT")
struct MQTTPositionTests {
  let positionRequest = RawMQTTClient.userProperty("tidings-position", "1")

  func position(_ cursor: String) -> [UInt8] { RawMQTTClient.userProperty("tidings-position", cursor) }

  @Test("Each message contains its position, which covers all subscribed shards")
  func positionPerMessage() throws {
    let harness = try EdgeHarness(shards: 2)
    let topics = [harness.topic(in: 0, "p/a"), harness.topic(in: 1, "p/b")]
    harness.publish(topics[1], "before")
    let hand = try RawMQTTClient(harness)
    #expect(hand.subscribe([("p/+", 1)], properties: positionRequest) == [[0x90, 4, 0, 1, 0, 1]])
    harness.publish(topics[0], "one")
    let first = harness.cursor([Position(ShardID(0), Offset(1)), Position(ShardID(1), Offset(1))])
    #expect(hand.packets() == [RawMQTTClient.publish(topics[0], identifier: 1, properties: position(first), "one")])
    harness.publish(topics[1], "two", type: "seen")
    let second = harness.cursor([Position(ShardID(0), Offset(1)), Position(ShardID(1), Offset(2))])
    #expect(
      hand.packets() == [
        RawMQTTClient.publish(
          topics[1], identifier: 2, properties: RawMQTTClient.userProperty("tidings-event", "seen") + position(second),
          "two")
      ])
  }

  @Test("A subscription to one shard has positions in that shard only; shards without messages are omitted")
  func oneShard() throws {
    let harness = try EdgeHarness(shards: 4)
    let topic = harness.topic(in: 3)
    let hand = try RawMQTTClient(harness)
    _ = hand.subscribe([(topic, 0)], properties: positionRequest)
    harness.publish(topic, "x")
    #expect(
      hand.packets() == [
        RawMQTTClient.publish(topic, properties: position(harness.cursor([Position(ShardID(3), Offset(1))])), "x")
      ])
  }

  @Test("Current values have no position, but the first message after them has one")
  func currentValues() throws {
    let harness = try EdgeHarness(shards: 1)
    harness.publish("p/kept", "value", retain: true)
    let hand = try RawMQTTClient(harness)
    #expect(
      hand.subscribe([("p/#", 0)], properties: positionRequest).dropFirst() == [
        RawMQTTClient.publish("p/kept", retain: true, "value")
      ])
    harness.publish("p/live", "x")
    #expect(hand.packets() == [RawMQTTClient.publish("p/live", properties: position("v1~0123456789ab~0.2"), "x")])
  }

  @Test("Only subscriptions that request positions receive them, and subscribing again without the request ends them")
  func onlyRequestedSubscriptions() throws {
    let harness = try EdgeHarness(shards: 1)
    let hand = try RawMQTTClient(harness)
    _ = hand.subscribe([("p/asked", 0)], properties: positionRequest)
    _ = hand.subscribe([("p/plain", 0)], identifier: 2)
    harness.publish("p/plain", "1")
    harness.publish("p/asked", "2")
    #expect(
      hand.packets() == [
        RawMQTTClient.publish("p/plain", "1"),
        RawMQTTClient.publish("p/asked", properties: position("v1~0123456789ab~0.2"), "2"),
      ])
    _ = hand.subscribe([("p/asked", 0)], identifier: 3)
    harness.publish("p/asked", "3")
    #expect(hand.packets() == [RawMQTTClient.publish("p/asked", "3")])
  }

  @Test("A client with positions is served individually, and other clients still share their stream")
  func otherSubscribersUnaffected() throws {
    let harness = try EdgeHarness(shards: 1)
    let plain = try RawMQTTClient(harness, "plain")
    let asked = try RawMQTTClient(harness, "asked")
    _ = plain.subscribe([("p/#", 0)])
    _ = asked.subscribe([("p/#", 0)], properties: positionRequest)
    harness.publish("p/x", "1")
    #expect(plain.packets() == [RawMQTTClient.publish("p/x", "1")])
    #expect(asked.packets() == [RawMQTTClient.publish("p/x", properties: position("v1~0123456789ab~0.1"), "1")])
  }

  @Test("If one subscription catches up next to a live one, the position is the lower of the two")
  func catchingUp() throws {
    let harness = try EdgeHarness(shards: 1)
    for number in 1...3 { harness.publish("p/a", "\(number)") }
    let hand = try RawMQTTClient(harness)
    _ = hand.subscribe([("p/live", 0)], properties: positionRequest)
    let cursor = RawMQTTClient.userProperty("tidings-cursor", "v1~0123456789ab~0.1")
    let said = hand.subscribe([("p/a", 0)], identifier: 2, properties: positionRequest + cursor)
    #expect(
      said == [
        [0x90, 4, 0, 2, 0, 0],
        RawMQTTClient.publish("p/a", properties: position("v1~0123456789ab~0.2"), "2"),
        RawMQTTClient.publish("p/a", properties: position("v1~0123456789ab~0.3"), "3"),
      ])
    harness.publish("p/live", "4")
    #expect(hand.packets() == [RawMQTTClient.publish("p/live", properties: position("v1~0123456789ab~0.4"), "4")])
  }

  @Test("A position that a publisher sets is not forwarded")
  func forged() throws {
    let harness = try EdgeHarness(shards: 1)
    let hand = try RawMQTTClient(harness)
    _ = hand.subscribe([("p/x", 0)])
    let writer = try RawMQTTClient(harness, "writer")
    let other = RawMQTTClient.userProperty("other", "1")
    writer.client.send(RawMQTTClient.publish("p/x", properties: position("v1~000000000000~0.9") + other, "x"))
    #expect(hand.packets() == [RawMQTTClient.publish("p/x", properties: other, "x")])
  }

  @Test("Any other value is rejected, and the existing subscription continues", arguments: ["", "0", "true", "11"])
  func refused(value: String) throws {
    let harness = try EdgeHarness(shards: 1)
    let hand = try RawMQTTClient(harness)
    _ = hand.subscribe([("p/x", 0)])
    let said = hand.subscribe(
      [("p/x", 1)], identifier: 2, properties: RawMQTTClient.userProperty("tidings-position", value))
    #expect(said.count == 1 && said[0].first == 0x90 && said[0].last == 0x83)
    harness.publish("p/x", "1")
    #expect(hand.packets() == [RawMQTTClient.publish("p/x", "1")])
  }
}
