import Core
import MQTT
import Testing

@Suite struct ChannelSubscribeTests {
  private func suback(_ version: MQTTVersion, _ id: UInt8, _ codes: UInt8...) -> [UInt8] {
    packet(0x90, [0, id] + (version == .v5 ? [0] : []) + codes)
  }

  private func unsuback(_ version: MQTTVersion, _ id: UInt8, _ codes: UInt8...) -> [UInt8] {
    packet(0xb0, [0, id] + (version == .v5 ? [0] + codes : []))
  }

  @Test(
    "[MQTT-3.8.4-1], [MQTT-3.8.4-6], [MQTT-3.9.3-1] SUBACK has one code for each filter in their order",
    arguments: MQTTVersion.allCases)
  func subscribes(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    #expect(
      scene.receive(subscribe(version, 1, ("a/+", 0), ("b/#", 1), ("c", 2)))
        == ChannelResponse([], "subscribe a/+ 0, b/# 1, c 2"))
    #expect(
      scene.subscribed(.success, .notAuthorized, .grantedQoS1)
        == ChannelResponse(suback(version, 1, 0, version == .v5 ? 0x87 : 0x80, 1)))
    #expect(scene.counters[.notAuthorized] == 1)
  }

  @Test(
    "Invalid filters are refused individually, and the caller receives only the valid ones",
    arguments: MQTTVersion.allCases)
  func invalid(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    let code: UInt8 = version == .v5 ? 0x8f : 0x80
    #expect(
      scene.receive(subscribe(version, 1, ("a/#/b", 0), ("ok", 1), ("x+", 0), ("$share//f", 0)))
        == ChannelResponse([], "subscribe ok 1"))
    #expect(scene.subscribed(.grantedQoS1) == ChannelResponse(suback(version, 1, code, 1, code, code)))
    #expect(scene.receive(subscribe(version, 2, ("#a", 0))) == ChannelResponse(suback(version, 2, code)))
    #expect(scene.counters[.topicFilterInvalid] == 4)
    let long = String(repeating: "f", count: Topic.maximumLength + 1)
    #expect(scene.receive(subscribe(version, 3, (long, 0))) == ChannelResponse(suback(version, 3, code)))
  }

  @Test("[MQTT-4.7.3-1] An empty filter is malformed", arguments: MQTTVersion.allCases)
  func empty(version: MQTTVersion) {
    #expect(
      ChannelHarness.connected(version).receive(subscribe(version, 1, ("a", 0), ("", 0)))
        == violationResponse(version, 0x81))
    #expect(ChannelHarness.connected(version).receive(unsubscribe(version, 1, "")) == violationResponse(version, 0x81))
  }

  @Test(
    "[MQTT-3.8.3-2], [MQTT-3.10.3-2] SUBSCRIBE and UNSUBSCRIBE without filters are protocol errors",
    arguments: MQTTVersion.allCases)
  func nothing(version: MQTTVersion) {
    #expect(ChannelHarness.connected(version).receive(subscribe(version, 1)) == violationResponse(version, 0x82))
    #expect(ChannelHarness.connected(version).receive(unsubscribe(version, 1)) == violationResponse(version, 0x82))
  }

  @Test("Responses are sent in the order of the requests")
  func order() {
    let scene = ChannelHarness.connected(.v5)
    _ = scene.receive(
      subscribe(.v5, 1, ("a", 0)) + unsubscribe(.v5, 2, "b") + subscribe(.v5, 3, ("c", 0))
        + subscribe(.v5, 4, ("+d", 0)))
    #expect(scene.subscribed(.success, after: 1) == .nothing)
    #expect(scene.unsubscribed(.noSubscriptionExisted) == .nothing)
    #expect(
      scene.subscribed(.success)
        == ChannelResponse(suback(.v5, 1, 0) + unsuback(.v5, 2, 0x11) + suback(.v5, 3, 0) + suback(.v5, 4, 0x8f)))
  }

  @Test(
    "[MQTT-3.10.4-4], [MQTT-3.10.4-5], [MQTT-3.11.3-1] UNSUBACK has one code for each filter, only in 5.0",
    arguments: MQTTVersion.allCases)
  func unsubscribes(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    _ = scene.receive(subscribe(version, 1, ("a", 0), ("b", 0)))
    _ = scene.subscribed(.success, .success)
    #expect(scene.receive(unsubscribe(version, 2, "a", "x", "b/#/c")) == ChannelResponse([], "unsubscribe a, x"))
    #expect(
      scene.unsubscribed(.success, .noSubscriptionExisted) == ChannelResponse(unsuback(version, 2, 0, 0x11, 0x8f)))
  }

  @Test(
    "[MQTT-4.8.2-1], [MQTT-4.8.2-2] Shared subscriptions are parsed, and refused with 0x9E if they are not supported")
  func shared() throws {
    let scene = ChannelHarness.connected(.v5)
    #expect(
      scene.receive(
        subscribe(
          .v5, 1, ("$share/g/a/+", 1), ("$share/g", 0), ("$share/g+/a", 0), ("$share/g/a#", 0), ("$shared/g/a", 0)))
        == ChannelResponse([], "subscribe $share/g/a/+ 1, $shared/g/a 0"))
    #expect(scene.subscribed(.grantedQoS1, .success) == ChannelResponse(suback(.v5, 1, 1, 0x8f, 0x8f, 0x8f, 0)))
    let filter = try #require(MQTTSharedFilter(Bytes("$share/g/a/+")))
    #expect(filter.group.text == "g" && filter.filter.text == "a/+")
    for text in ["$share/g/", "$share/", "share/g/a", "$share//a", "$share/#/a"] {
      #expect(MQTTSharedFilter(Bytes(text)) == nil, "\(text)")
    }

    let without = ChannelHarness.settings { $0.isSharedSubscriptionAvailable = false }
    for version in [MQTTVersion.v311, .v5] {
      let alone = ChannelHarness.connected(version, without)
      #expect(
        alone.receive(subscribe(version, 1, ("$share/g/a", 0)))
          == ChannelResponse(suback(version, 1, version == .v5 ? 0x9e : 0x80)))
      #expect(alone.receive(unsubscribe(version, 2, "$share/g/a")) == ChannelResponse(unsuback(version, 2, 0x11)))
    }
  }

  @Test("[MQTT-3.8.3-4] The option No Local in a shared subscription is a protocol error")
  func sharedNoLocal() {
    #expect(ChannelHarness.connected(.v5).receive(subscribe(.v5, 1, ("$share/g/a", 4))) == violationResponse(.v5, 0x82))
    #expect(ChannelHarness.connected(.v5).receive(subscribe(.v5, 1, ("a", 4))).actions == ["subscribe a 0"])
  }

  @Test(
    "[MQTT-2.2.1-3] A packet identifier in use is refused with 0x91; before 5.0, it ends the connection, except for repetitions in 3.1"
  )
  func identifierInUse() {
    let scene = ChannelHarness.connected(.v5)
    _ = scene.receive(subscribe(.v5, 1, ("a", 0)) + publish(.v5, "a", qos: .atLeastOnce, id: 2))
    #expect(scene.receive(subscribe(.v5, 2, ("b", 0), ("c", 0)) + unsubscribe(.v5, 1, "a")) == .nothing)
    var answers = ChannelResponse(suback(.v5, 1, 0) + suback(.v5, 2, 0x91, 0x91) + unsuback(.v5, 1, 0x91))
    answers.actions = ["publish a m qos 1 id 2"]
    #expect(scene.subscribed(.success) == answers)

    let old = ChannelHarness.connected(.v311)
    _ = old.receive(subscribe(.v311, 1, ("a", 0)))
    #expect(old.receive(subscribe(.v311, 1, ("a", 0))) == violationResponse(.v311, 0x91))
    let oldest = ChannelHarness.connected(.v31)
    #expect(
      oldest.receive(subscribe(.v31, 1, ("a", 0)) + [0x8a] + subscribe(.v31, 1, ("a", 0)).dropFirst())
        == ChannelResponse([], "subscribe a 0", "subscribe a 0"))
    #expect(oldest.subscribed(.success) == ChannelResponse(suback(.v31, 1, 0)))
    #expect(oldest.subscribed(.success) == ChannelResponse(suback(.v31, 1, 0)))
  }

  @Test("SUBACK contains a reason string if the client wants problem information")
  func reason() {
    let scene = ChannelHarness.connected(.v5) { $0.properties.requestProblemInformation = nil }
    _ = scene.receive(subscribe(.v5, 1, ("a", 0)))
    #expect(
      scene.subscribed(.quotaExceeded, text: "no") == ChannelResponse(wire(0x90, 9, 0, 1, 5, 0x1f, 0, 2, "no", 0x97)))
    let quiet = ChannelHarness.connected(.v5)
    _ = quiet.receive(subscribe(.v5, 1, ("a", 0)))
    #expect(quiet.subscribed(.quotaExceeded, text: "no") == ChannelResponse(suback(.v5, 1, 0x97)))
  }

  @Test("Above the limit for unanswered requests, the channel is paused until there are results")
  func unanswered() {
    let scene = ChannelHarness.connected(.v311, ChannelHarness.settings { $0.maximumUnansweredRequests = 1 })
    #expect(scene.receive(subscribe(.v311, 1, ("a", 0)) + [0xc0, 0]) == ChannelResponse([], "subscribe a 0"))
    #expect(scene.isPaused)
    #expect(scene.subscribed(.success) == ChannelResponse(suback(.v311, 1, 0)))
    #expect(scene.receive([]) == ChannelResponse([0xd0, 0]))
  }
}
