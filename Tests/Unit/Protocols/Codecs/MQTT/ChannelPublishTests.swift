import Core
import MQTT
import Testing

/// Messages from clients.
@Suite struct ChannelPublishTests {
  @Test(
    "[MQTT-4.3.2-4] QoS 1 is acknowledged after the message is published, not before", arguments: MQTTVersion.allCases)
  func atLeastOnce(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    #expect(
      scene.receive(publish(version, "a/b", "hi", qos: .atLeastOnce, id: 0x0102, retain: true))
        == ChannelResponse([], "publish a/b hi qos 1 id 258 retain"))
    #expect(scene.receive([]) == .nothing)
    #expect(scene.published() == ChannelResponse([0x40, 2, 1, 2]))
    // The packet identifier can be used again.
    #expect(
      scene.receive(publish(version, "a", qos: .atLeastOnce, id: 0x0102, dup: true))
        == ChannelResponse([], "publish a m qos 1 id 258 dup"))
  }

  @Test("QoS 0 is not acknowledged, but counts as unanswered until there is a result", arguments: MQTTVersion.allCases)
  func atMostOnce(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version, ChannelHarness.settings { $0.maximumUnansweredMessages = 2 })
    let three = publish(version, "a", "1") + publish(version, "a", "2") + publish(version, "a", "3")
    #expect(scene.receive(three) == ChannelResponse([], "publish a 1 qos 0", "publish a 2 qos 0"))
    #expect(scene.isPaused)
    #expect(scene.published(.refused(.notAuthorized, "no")) == ChannelResponse([], "dropped 135 no"))
    #expect(scene.counters[.notAuthorized] == 1)
    #expect(scene.receive([]) == ChannelResponse([], "publish a 3 qos 0"))
  }

  @Test("[MQTT-4.3.3-8], [MQTT-4.3.3-11] QoS 2 messages from clients have four steps", arguments: MQTTVersion.allCases)
  func exactlyOnce(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    #expect(
      scene.receive(publish(version, "a", qos: .exactlyOnce, id: 7)) == ChannelResponse([], "publish a m qos 2 id 7"))
    #expect(scene.published() == ChannelResponse([0x50, 2, 0, 7]))
    #expect(scene.session.unreleased == [7])
    #expect(scene.receive(ack(.release, 7)) == ChannelResponse([0x70, 2, 0, 7], "release 7"))
    #expect(scene.session.unreleased == [])
    // [MQTT-4.3.3-12].
    #expect(
      scene.receive(publish(version, "a", qos: .exactlyOnce, id: 7)) == ChannelResponse([], "publish a m qos 2 id 7"))
  }

  @Test(
    "[MQTT-4.3.3-10] A repeated QoS 2 message is acknowledged again, but published only once",
    arguments: MQTTVersion.allCases, [true, false])
  func exactlyOnceAgain(version: MQTTVersion, dup: Bool) {
    let scene = ChannelHarness.connected(version)
    let message = publish(version, "a", qos: .exactlyOnce, id: 7)
    let again = publish(version, "a", qos: .exactlyOnce, id: 7, dup: dup)
    #expect(scene.receive(message + again) == ChannelResponse([], "publish a m qos 2 id 7"))
    #expect(scene.published() == ChannelResponse([0x50, 2, 0, 7]))
    #expect(scene.receive(again + again) == ChannelResponse([0x50, 2, 0, 7, 0x50, 2, 0, 7]))
    #expect(scene.receive(ack(.release, 7)) == ChannelResponse([0x70, 2, 0, 7], "release 7"))
  }

  @Test("An unknown PUBREL is answered with PUBCOMP, which contains 0x92 in 5.0")
  func unknownRelease() {
    #expect(
      ChannelHarness.connected(.v5).receive(ack(.release, 9)) == ChannelResponse([0x70, 3, 0, 9, 0x92], "release 9"))
    #expect(ChannelHarness.connected(.v311).receive(ack(.release, 9)) == ChannelResponse([0x70, 2, 0, 9], "release 9"))
    // A message cannot be released before PUBREC.
    let scene = ChannelHarness.connected(.v5)
    #expect(
      scene.receive(publish(.v5, "a", qos: .exactlyOnce, id: 9) + ack(.release, 9))
        == ChannelResponse([0x70, 3, 0, 9, 0x92], "publish a m qos 2 id 9"))
    #expect(scene.published() == ChannelResponse([0x50, 2, 0, 9]))
  }

  @Test(
    "[MQTT-4.6.0-2], [MQTT-4.6.0-3] Acknowledgements are sent in the order of the messages",
    arguments: MQTTVersion.allCases)
  func order(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    let messages =
      publish(version, "a", qos: .atLeastOnce, id: 1) + publish(version, "a", qos: .exactlyOnce, id: 2)
      + publish(version, "a", qos: .atLeastOnce, id: 3)
    #expect(scene.receive(messages).actions.count == 3)
    #expect(scene.published(after: 2) == .nothing)
    #expect(scene.published(after: 1) == .nothing)
    #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1, 0x50, 2, 0, 2, 0x40, 2, 0, 3]))
  }

  @Test("In 5.0, the acknowledgement contains the result of publishing")
  func outcomes() {
    let scene = ChannelHarness.connected(.v5) { $0.properties.requestProblemInformation = nil }
    func answer(_ qos: MQTTQoS, _ outcome: MQTTPublishOutcome) -> [UInt8] {
      _ = scene.receive(publish(.v5, "a", qos: qos, id: 1))
      return scene.published(outcome).bytes
    }
    #expect(answer(.atLeastOnce, .acceptedWithoutSubscribers) == [0x40, 3, 0, 1, 0x10])
    #expect(answer(.atLeastOnce, .refused(.notAuthorized, nil)) == [0x40, 3, 0, 1, 0x87])
    #expect(answer(.atLeastOnce, .refused(.quotaExceeded, "no")) == wire(0x40, 9, 0, 1, 0x97, 5, 0x1f, 0, 2, "no"))
    // PUBACK does not allow this code.
    #expect(answer(.atLeastOnce, .refused(.serverBusy, nil)) == [0x40, 3, 0, 1, 0x80])
    #expect(answer(.atLeastOnce, .retryLater).prefix(5) == [0x40, 60, 0, 1, 0x83])
    // [MQTT-4.3.3-9]. A refused QoS 2 message is complete after PUBREC.
    #expect(answer(.exactlyOnce, .refused(.notAuthorized, nil)) == [0x50, 3, 0, 1, 0x87])
    #expect(scene.session.unreleased == [])
    #expect(answer(.exactlyOnce, .acceptedWithoutSubscribers) == [0x50, 3, 0, 1, 0x10])
    #expect(scene.session.unreleased == [1])
    #expect(scene.counters[.notAuthorized] == 2)
    #expect(scene.counters[.implementationSpecificError] == 1)
  }

  @Test(
    "[MQTT-3.3.5-2 of 3.1.1] Before 5.0, a message that can never be accepted is acknowledged and dropped",
    arguments: [MQTTVersion.v31, .v311])
  func droppedBefore5(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    _ = scene.receive(publish(version, "a", qos: .atLeastOnce, id: 1) + publish(version, "a", qos: .exactlyOnce, id: 2))
    #expect(scene.published(.refused(.notAuthorized, "no"), after: 1) == ChannelResponse([], "dropped 135 no"))
    #expect(
      scene.published(.refused(.quotaExceeded, "full"))
        == ChannelResponse([0x40, 2, 0, 1, 0x50, 2, 0, 2], "dropped 151 full"))
    #expect(scene.receive(ack(.release, 2)) == ChannelResponse([0x70, 2, 0, 2], "release 2"))
    #expect(scene.counters.messagesDropped == 2 && scene.counters[.notAuthorized] == 1)
  }

  @Test(
    "[MQTT-3.3.5-2 of 3.1.1] Before 5.0, a temporary refusal closes the connection without an acknowledgement",
    arguments: [MQTTVersion.v31, .v311])
  func refusedBefore5(version: MQTTVersion) {
    for outcome in [MQTTPublishOutcome.refusedTemporarily(.quotaExceeded, "no"), .retryLater] {
      let scene = ChannelHarness.connected(version)
      _ = scene.receive(
        publish(version, "a", qos: .atLeastOnce, id: 1) + publish(version, "a", qos: .exactlyOnce, id: 2)
          + publish(version, "a", qos: .atLeastOnce, id: 3))
      #expect(scene.published(outcome, after: 1) == .nothing)
      #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1], "close"))
      #expect(scene.published() == .nothing)
      #expect(scene.session.unreleased == [])
    }
  }

  @Test(
    "Before 5.0, a client beyond a limit stays connected while it must wait. Its messages are left for it to repeat",
    arguments: [(0, 5), (20, 20), (86_400, 60)])
  func overLimitBefore5(wait: Int, seconds: Int) {
    let scene = ChannelHarness.connected(.v311)
    _ = scene.receive((1...3).flatMap { publish(.v311, "a", qos: .atLeastOnce, id: $0) })
    #expect(scene.published(.overLimit("no", wait: .seconds(wait)), after: 1) == .nothing)
    #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1]))
    #expect(scene.published() == .nothing, "acknowledgements keep their order")
    #expect(scene.receive(publish(.v311, "a", qos: .atLeastOnce, id: 4)) == .nothing)
    #expect(scene.receive(subscribe(.v311, 5, ("commands", 1))).actions.count == 1)
    #expect(scene.wait(milliseconds: seconds * 1000 - 1) == .nothing)
    #expect(scene.wait(milliseconds: 1) == ChannelResponse([], "close"))
  }

  @Test(
    "[MQTT-3.3.4-7] Exceeding the receive maximum ends the connection with 0x93",
    arguments: [MQTTQoS.atLeastOnce, .exactlyOnce])
  func receiveMaximum(qos: MQTTQoS) {
    let settings = ChannelHarness.settings { $0.receiveMaximum = 2 }
    let scene = ChannelHarness.connected(.v5, settings)
    #expect(scene.receive(publish(.v5, "a", qos: qos, id: 1) + publish(.v5, "a", qos: qos, id: 2)).actions.count == 2)
    #expect(scene.published().bytes.count == 4)
    // For QoS 2, only PUBCOMP completes a message.
    if qos == .exactlyOnce { #expect(scene.receive(ack(.release, 1)).bytes == [0x70, 2, 0, 1]) }
    #expect(scene.receive(publish(.v5, "a", qos: qos, id: 3)).actions.count == 1)
    // QoS 0 and repeated messages do not count.
    #expect(scene.receive(publish(.v5, "a")).actions.count == 1)
    if qos == .exactlyOnce { #expect(scene.receive(publish(.v5, "a", qos: qos, id: 2, dup: true)) == .nothing) }
    #expect(scene.receive(publish(.v5, "a", qos: qos, id: 4)) == violationResponse(.v5, 0x93))
    #expect(scene.counters[.receiveMaximumExceeded] == 1)
    let old = ChannelHarness.connected(.v311, settings)
    #expect(old.receive((1...3).flatMap { publish(.v311, "a", qos: qos, id: $0) }).actions.count == 3)
  }

  @Test("Messages from an earlier connection count towards the receive maximum only if they are repeated (section 4.9)")
  func receiveMaximumResumed() {
    var session = MQTTSessionState()
    session.unreleased = [8, 9]
    let scene = ChannelHarness.connected(.v5, ChannelHarness.settings { $0.receiveMaximum = 2 }, session: session)
    #expect(scene.receive(publish(.v5, "a", qos: .exactlyOnce, id: 9, dup: true)) == ChannelResponse([0x50, 2, 0, 9]))
    #expect(scene.receive(publish(.v5, "a", qos: .exactlyOnce, id: 1)).actions.count == 1)
    // This message never counted, so its release does not allow another one.
    #expect(scene.receive(ack(.release, 8)).bytes == [0x70, 2, 0, 8])
    #expect(scene.receive(publish(.v5, "a", qos: .exactlyOnce, id: 2)) == violationResponse(.v5, 0x93))
  }

  @Test(
    "Above the limit for unanswered bytes, the channel is paused until there are results",
    arguments: MQTTVersion.allCases)
  func unansweredBytes(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version, ChannelHarness.settings { $0.maximumUnansweredBytes = 100 })
    let long = String(repeating: "x", count: 60)
    #expect(
      scene.receive((1...3).flatMap { publish(version, "a", long, qos: .atLeastOnce, id: $0) }).actions.count == 2)
    #expect(scene.isPaused)
    #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1]))
    #expect(!scene.isPaused)
    #expect(scene.receive([]).actions.count == 1)
  }

  @Test(
    "[MQTT-3.3.2-2] A wildcard in a topic ends the connection with 0x90", arguments: MQTTVersion.allCases,
    ["a/+", "#", "a#b"])
  func wildcard(version: MQTTVersion, topic: String) {
    for qos in MQTTQoS.allCases {
      #expect(
        ChannelHarness.connected(version).receive(publish(version, topic, qos: qos, id: qos == .atMostOnce ? 0 : 1))
          == violationResponse(version, 0x90))
    }
  }

  @Test("An invalid topic without wildcards is refused in the acknowledgement, if the version and QoS have one for it")
  func unacceptableTopic() {
    let long = String(repeating: "t", count: Topic.maximumLength + 1)
    for topic in [long, "a\u{1}b"] {
      let scene = ChannelHarness.connected(.v5)
      #expect(scene.receive(publish(.v5, topic, qos: .atLeastOnce, id: 1)) == ChannelResponse([0x40, 3, 0, 1, 0x90]))
      #expect(scene.receive(publish(.v5, topic, qos: .exactlyOnce, id: 2)) == ChannelResponse([0x50, 3, 0, 2, 0x90]))
      #expect(scene.counters[.topicNameInvalid] == 2)
      #expect(scene.receive(publish(.v5, topic)) == violationResponse(.v5, 0x90))
      let old = ChannelHarness.connected(.v311)
      let packets =
        publish(.v311, topic) + publish(.v311, topic, qos: .atLeastOnce, id: 1)
        + publish(.v311, topic, qos: .exactlyOnce, id: 2)
      let said = old.receive(packets + ack(.release, 2))
      #expect(said.bytes == [0x40, 2, 0, 1, 0x50, 2, 0, 2, 0x70, 2, 0, 2])
      #expect(said.actions.filter { $0.hasPrefix("dropped 144") }.count == 3 && old.publishes.isEmpty)
    }
    // The refusal waits for the acknowledgement of the earlier message.
    let scene = ChannelHarness.connected(.v5)
    _ = scene.receive(publish(.v5, "a", qos: .atLeastOnce, id: 1) + publish(.v5, long, qos: .atLeastOnce, id: 2))
    #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1, 0x40, 3, 0, 2, 0x90]))
  }

  @Test("[MQTT-4.7.3-1] An empty topic without an alias ends the connection")
  func emptyTopic() {
    #expect(ChannelHarness.connected(.v311).receive(publish(.v311, "")) == violationResponse(.v311, 0x90))
    #expect(ChannelHarness.connected(.v5).receive(publish(.v5, "")) == violationResponse(.v5, 0x82))
  }

  @Test("[MQTT-3.3.2-12] A topic alias refers to the topic that it was last defined with")
  func aliases() {
    let scene = ChannelHarness.connected(.v5, ChannelHarness.settings { $0.topicAliasMaximum = 2 })
    #expect(
      scene.receive(publish(.v5, "a", alias: 2) + publish(.v5, "", "n", alias: 2))
        == ChannelResponse([], "publish a m qos 0", "publish a n qos 0"))
    #expect(
      scene.receive(publish(.v5, "b", qos: .atLeastOnce, id: 1, alias: 2) + publish(.v5, "", alias: 2))
        == ChannelResponse([], "publish b m qos 1 id 1", "publish b m qos 0"))
    // A repeated message can define an alias too.
    #expect(
      scene.receive(
        publish(.v5, "c", qos: .exactlyOnce, id: 2) + publish(.v5, "c", qos: .exactlyOnce, id: 2, alias: 1)
          + publish(.v5, "", alias: 1)
      )
      .actions.last == "publish c m qos 0")
    #expect(scene.receive(publish(.v5, "a", alias: 3)) == violationResponse(.v5, 0x94))
  }

  @Test("A topic alias that is undefined, 0 or too large ends the connection")
  func wrongAliases() {
    let settings = ChannelHarness.settings { $0.topicAliasMaximum = 2 }
    #expect(ChannelHarness.connected(.v5, settings).receive(publish(.v5, "", alias: 1)) == violationResponse(.v5, 0x82))
    #expect(
      ChannelHarness.connected(.v5, settings).receive(publish(.v5, "a", alias: 2) + publish(.v5, "", alias: 1))
        == violationResponse(.v5, 0x82, then: "publish a m qos 0"))
    #expect(
      ChannelHarness.connected(.v5, settings).receive(wire(0x30, 7, 0, 1, "a", 3, 0x23, 0, 0))
        == violationResponse(.v5, 0x94))
    #expect(ChannelHarness.connected(.v5).receive(publish(.v5, "a", alias: 1)) == violationResponse(.v5, 0x94))
  }

  @Test("A payload that is marked as UTF-8 but invalid is refused with 0x99")
  func payloadFormat() {
    let scene = ChannelHarness.connected(.v5)
    #expect(scene.receive(wire(0x32, 9, 0, 1, "a", 0, 1, 2, 1, 1, 0xff)) == ChannelResponse([0x40, 3, 0, 1, 0x99]))
    #expect(scene.receive(wire(0x34, 9, 0, 1, "a", 0, 2, 2, 1, 1, 0xff)) == ChannelResponse([0x50, 3, 0, 2, 0x99]))
    #expect(scene.receive(wire(0x30, 7, 0, 1, "a", 2, 1, 0, 0xff)).actions.count == 1)
    #expect(scene.receive(wire(0x30, 7, 0, 1, "a", 2, 1, 1, "m")) == ChannelResponse([], "publish a m qos 0"))
    #expect(scene.receive(wire(0x30, 7, 0, 1, "a", 2, 1, 1, 0xff)) == violationResponse(.v5, 0x99))
  }

  @Test("[MQTT-2.2.1-3] A packet identifier that is in use is refused with 0x91; before 5.0, it ends the connection")
  func identifierInUse() {
    let scene = ChannelHarness.connected(.v5)
    #expect(
      scene.receive(publish(.v5, "a", qos: .atLeastOnce, id: 1) + publish(.v5, "b", qos: .atLeastOnce, id: 1)).actions
        .count == 1)
    #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1, 0x40, 3, 0, 1, 0x91]))
    _ = scene.receive(publish(.v5, "a", qos: .exactlyOnce, id: 2))
    _ = scene.published()
    #expect(scene.receive(publish(.v5, "b", qos: .atLeastOnce, id: 2)) == ChannelResponse([0x40, 3, 0, 2, 0x91]))
    #expect(scene.session.unreleased == [2])
    _ = scene.receive(subscribe(.v5, 3, ("f", 0)))
    #expect(scene.receive(publish(.v5, "b", qos: .exactlyOnce, id: 3)) == ChannelResponse([0x50, 3, 0, 3, 0x91]))

    let old = ChannelHarness.connected(.v311)
    _ = old.receive(publish(.v311, "a", qos: .exactlyOnce, id: 2))
    #expect(old.receive(publish(.v311, "a", qos: .atLeastOnce, id: 2)) == violationResponse(.v311, 0x91))
  }

  @Test(
    "Before 5.0, a QoS 1 message that is repeated before its acknowledgement is published once",
    arguments: [MQTTVersion.v31, .v311])
  func sentAgain(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    let message = publish(version, "a", qos: .atLeastOnce, id: 1)
    #expect(
      scene.receive(message + publish(version, "a", qos: .atLeastOnce, id: 1, dup: true))
        == ChannelResponse([], "publish a m qos 1 id 1"))
    #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1]))
  }

  @Test("A publish request contains copies of all properties")
  func properties() throws {
    let scene = ChannelHarness.connected(.v5, ChannelHarness.settings { $0.topicAliasMaximum = 1 })
    _ = scene.receive(
      publish(.v5, "t", alias: 1) + publish(.v5, "", "hi", qos: .atLeastOnce, id: 1, alias: 1, PublishTests.properties))
    let request = try #require(scene.publishes.last)
    #expect(request.topic.text == "t" && request.payload.text == "hi")
    #expect(request.isPayloadText && request.messageExpiry == 60)
    #expect(
      request.contentType?.text == "t/p" && request.responseTopic?.text == "r"
        && request.correlationData?.array == [0, 9])
    #expect(
      request.userProperties == [MQTTUserProperty(Bytes("k"), Bytes("1")), MQTTUserProperty(Bytes("k"), Bytes("2"))])
    let plain = try #require(scene.publishes.first)
    #expect(
      plain.contentType == nil && plain.responseTopic == nil && plain.correlationData == nil
        && plain.messageExpiry == nil)
    #expect(plain.userProperties.isEmpty && !plain.isPayloadText && plain.packetIdentifier == 0)
  }

  @Test("Results that arrive after the connection has ended still update the session", arguments: MQTTVersion.allCases)
  func lateAnswers(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    _ = scene.receive(publish(version, "a", qos: .exactlyOnce, id: 5))
    #expect(scene.loseConnection() == .nothing)
    #expect(scene.published() == .nothing)
    #expect(scene.session.unreleased == [5])
  }
}
