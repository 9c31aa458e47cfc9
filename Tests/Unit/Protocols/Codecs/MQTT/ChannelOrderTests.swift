import Core
import MQTT
import Testing

/// A client's packets take effect in the order in which it sent them, even if it does not wait for responses.
@Suite struct ChannelOrderTests {
  private let ping: [UInt8] = [0xc0, 0]
  private let pong: [UInt8] = [0xd0, 0]

  @Test("A SUBSCRIBE waits until all earlier messages are published, for every QoS", arguments: MQTTQoS.allCases)
  func subscribeBehindMessages(qos: MQTTQoS) {
    let scene = ChannelHarness.connected(.v311)
    let messages =
      publish(.v311, "a", "1", qos: qos, id: qos == .atMostOnce ? 0 : 1)
      + publish(.v311, "a", "2", qos: qos, id: qos == .atMostOnce ? 0 : 2)
    #expect(scene.receive(messages + subscribe(.v311, 3, ("a", 0)) + unsubscribe(.v311, 4, "b")).actions.count == 2)
    #expect(scene.published().actions == [])
    #expect(scene.published().actions == ["subscribe a 0", "unsubscribe b"])
  }

  @Test("A message waits until the earlier SUBSCRIBE has a result")
  func messageBehindSubscribe() {
    let scene = ChannelHarness.connected(.v5)
    let packets =
      subscribe(.v5, 1, ("a", 0)) + publish(.v5, "a", "1") + publish(.v5, "a", "2") + subscribe(.v5, 2, ("b", 0))
      + publish(.v5, "b", "3")
    #expect(scene.receive(packets).actions == ["subscribe a 0"])
    #expect(scene.subscribed(.success).actions == ["publish a 1 qos 0", "publish a 2 qos 0"])
    #expect(scene.published().actions == [])
    #expect(scene.published().actions == ["subscribe b 0"])
    #expect(scene.subscribed(.success).actions == ["publish b 3 qos 0"])
  }

  @Test("Clients that only publish or only subscribe never wait")
  func alike() {
    let scene = ChannelHarness.connected(.v5)
    #expect(scene.receive((0..<100).flatMap { publish(.v5, "a", qos: .atLeastOnce, id: $0 + 1) }).actions.count == 100)
    let subscriber = ChannelHarness.connected(.v5)
    #expect(
      subscriber.receive(subscribe(.v5, 1, ("a", 0)) + unsubscribe(.v5, 2, "a") + subscribe(.v5, 3, ("a", 0))).actions
        .count == 3)
  }

  @Test("Pings and acknowledgements are processed while other packets wait")
  func listens() {
    let scene = ChannelHarness.connected(.v5)
    scene.deliver("x", qos: .atLeastOnce, token: 9)
    let said = scene.receive(publish(.v5, "a") + subscribe(.v5, 1, ("a", 0)) + ping + ack(.acknowledged, 1))
    #expect(said.bytes == pong && said.actions == ["publish a m qos 0", "acknowledged 9"])
  }

  @Test("A packet waits at most five seconds, so that a shard without a leader does not block other topics")
  func maximumDelay() {
    let scene = ChannelHarness.connected(.v5)
    _ = scene.receive(publish(.v5, "a") + subscribe(.v5, 1, ("b", 0)) + publish(.v5, "b"))
    #expect(scene.deadline == .zero + .seconds(5))
    #expect(scene.wait(milliseconds: 4999) == .nothing)
    #expect(scene.wait(milliseconds: 1).actions == ["subscribe b 0", "publish b m qos 0"])
    #expect(scene.deadline == nil)
    // Late results are processed as usual.
    _ = scene.published()
    _ = scene.published()
    _ = scene.subscribed(.success)
    #expect(scene.receive(publish(.v5, "c")).actions == ["publish c m qos 0"])
  }

  @Test(
    "When a connection ends, waiting messages are published before the will; waiting subscriptions are dropped",
    arguments: MQTTVersion.allCases)
  func ending(version: MQTTVersion) {
    let will = MQTTWill(topic: Bytes("w"), payload: Bytes())
    for isOrderly in [true, false] {
      let scene = ChannelHarness.connected(version) { $0.will = will }
      _ = scene.receive(publish(version, "a") + subscribe(version, 1, ("b", 0)) + publish(version, "b"))
      let said = isOrderly ? scene.receive([0xe0, 0]) : scene.loseConnection()
      #expect(said.actions == ["publish b m qos 0"] + (isOrderly ? ["close"] : ["will w in 0"]))
    }
  }
}
