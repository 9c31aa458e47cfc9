import Core
import MQTT
import Testing

@Suite struct ChannelEndingTests {
  private func withWill(
    _ version: MQTTVersion, keepAlive: UInt16 = 0, delay: UInt32? = nil, expiry: UInt32? = nil,
    _ settings: MQTTChannelSettings = ChannelHarness.plain
  ) -> ChannelHarness {
    ChannelHarness.connected(version, settings) {
      var will = MQTTWill(topic: Bytes("w"), payload: Bytes("gone"))
      will.properties.willDelay = delay
      $0.will = will
      $0.keepAlive = keepAlive
      $0.properties.sessionExpiry = expiry
    }
  }

  @Test("[MQTT-3.1.2-8] The will is reported when a connection is lost", arguments: MQTTVersion.allCases)
  func lost(version: MQTTVersion) {
    let scene = withWill(version)
    #expect(scene.loseConnection() == ChannelResponse([], "will w in 0"))
    #expect(scene.loseConnection() == .nothing)
    #expect(scene.end(.serverShuttingDown) == .nothing)
    #expect(scene.wills.first?.payload.text == "gone")
  }

  @Test("[MQTT-3.14.4-3], [MQTT-3.1.2-10] DISCONNECT removes the will", arguments: MQTTVersion.allCases)
  func disconnected(version: MQTTVersion) {
    let scene = withWill(version)
    #expect(scene.receive([0xe0, 0] + publish(version, "a")) == ChannelResponse([], "close"))
    #expect(scene.loseConnection() == .nothing)
    #expect(scene.deadline == nil)
  }

  @Test("DISCONNECT with a reason other than success keeps the will")
  func disconnectedWithWill() {
    #expect(withWill(.v5).receive([0xe0, 1, 0x04]) == ChannelResponse([], "will w in 0", "close"))
    #expect(withWill(.v5).receive([0xe0, 1, 0x80]) == ChannelResponse([], "will w in 0", "close"))
    #expect(withWill(.v5).receive([0xe0, 1, 0x00]) == ChannelResponse([], "close"))
  }

  @Test("The will is due after its delay or at the end of the session, whichever is earlier (section 3.1.3.2.2)")
  func delay() {
    let settings = ChannelHarness.settings { $0.sessionExpiryMaximum = 100 }
    #expect(withWill(.v5, delay: 20, expiry: 50, settings).loseConnection() == ChannelResponse([], "will w in 20"))
    #expect(withWill(.v5, delay: 60, expiry: 50, settings).loseConnection() == ChannelResponse([], "will w in 50"))
    #expect(
      withWill(.v5, delay: 0xffff_ffff, expiry: 0xffff_ffff, settings).loseConnection()
        == ChannelResponse([], "will w in 100"))
    #expect(withWill(.v5, delay: 20, settings).loseConnection() == ChannelResponse([], "will w in 0"))
    // The session expiry in DISCONNECT applies.
    #expect(
      withWill(.v5, delay: 20, expiry: 50, settings).receive([0xe0, 7, 4, 5, 0x11, 0, 0, 0, 9])
        == ChannelResponse([], "will w in 9", "close"))
  }

  @Test("DISCONNECT can change the session expiry, except if it was 0 (section 3.14.2.2.2)")
  func expiry() {
    let settings = ChannelHarness.settings { $0.sessionExpiryMaximum = 100 }
    func disconnect(_ expiry: UInt8) -> [UInt8] { [0xe0, 7, 0, 5, 0x11, 0, 0, 0, expiry] }
    let scene = withWill(.v5, expiry: 50, settings)
    #expect(scene.receive(disconnect(200)) == ChannelResponse([], "close"))
    #expect(scene.sessionExpiry == 100)
    let ended = withWill(.v5, expiry: 50, settings)
    #expect(ended.receive(disconnect(0)) == ChannelResponse([], "close"))
    #expect(ended.sessionExpiry == 0)
    #expect(withWill(.v5, settings).receive(disconnect(0)) == ChannelResponse([], "close"))
    let wrong = withWill(.v5, settings)
    #expect(wrong.receive(disconnect(1)) == violationResponse(.v5, 0x82, then: "will w in 0"))
    #expect(wrong.sessionExpiry == 0)
  }

  @Test(
    "[MQTT-3.1.2-22] Without a packet for 1.5 times the keep-alive, the connection ends and the will is due",
    arguments: MQTTVersion.allCases)
  func keepAlive(version: MQTTVersion) {
    let scene = withWill(version, keepAlive: 10)
    #expect(scene.wait(milliseconds: 14_999) == .nothing)
    #expect(scene.receive([0xc0, 0]) == ChannelResponse([0xd0, 0]))
    #expect(scene.deadline == scene.now + .seconds(15))
    // Bytes of an incomplete packet do not count.
    #expect(scene.wait(milliseconds: 10_000) == .nothing)
    #expect(scene.receive([0xc0]) == .nothing)
    #expect(scene.wait(milliseconds: 4_999) == .nothing)
    #expect(scene.wait(milliseconds: 1) == violationResponse(version, 0x8d, then: "will w in 0"))
    #expect(scene.counters[.keepAliveTimeout] == 1)
    #expect(scene.wait(milliseconds: 100_000) == .nothing)
  }

  @Test(
    "[MQTT-3.2.2-21] A server keep-alive replaces the client's value in 5.0; in earlier versions, the client's value applies"
  )
  func serverKeepAlive() {
    let settings = ChannelHarness.settings { $0.maximumKeepAlive = 20 }
    for keepAlive: UInt16 in [0, 21, 0xffff] {
      let scene = withWill(.v5, keepAlive: keepAlive, settings)
      #expect(scene.connectResponse == ChannelResponse([0x20, 6, 0, 0, 3, 0x13, 0, 20]))
      #expect(scene.deadline == scene.now + .seconds(30))
      let own = keepAlive == 0 ? nil : scene.now + .milliseconds(Int(keepAlive) * 1500)
      #expect(withWill(.v311, keepAlive: keepAlive, settings).deadline == own)
    }
    let short = withWill(.v5, keepAlive: 20, settings)
    #expect(short.connectResponse == ChannelResponse([0x20, 3, 0, 0, 0]))
    #expect(withWill(.v5, keepAlive: 0).deadline == nil)
    #expect(withWill(.v5, keepAlive: 1).deadline == RunningInstant.zero + .milliseconds(1500))
  }

  @Test("The keep-alive does not expire while the channel is paused")
  func keepAliveWhilePaused() {
    let scene = ChannelHarness.connected(.v311, ChannelHarness.settings { $0.maximumUnansweredMessages = 1 }) {
      $0.keepAlive = 10
    }
    #expect(scene.receive(publish(.v311, "a", qos: .atLeastOnce, id: 1)).actions.count == 1)
    #expect(scene.deadline == nil)
    #expect(scene.wait(milliseconds: 60_000) == .nothing)
    #expect(scene.published() == ChannelResponse([0x40, 2, 0, 1]))
    #expect(scene.deadline == scene.now + .seconds(15))
    #expect(scene.wait(milliseconds: 14_999) == .nothing)
  }

  @Test("The connection is closed if CONNECT is not complete in time")
  func connectTimeout() {
    for start in [[], Array(connectPacket(.v5).dropLast())] {
      let scene = ChannelHarness(.v5, ChannelHarness.settings { $0.connectTimeout = .seconds(5) })
      #expect(scene.wait(milliseconds: 4_000) == .nothing)
      #expect(scene.receive(start) == .nothing)
      #expect(scene.wait(milliseconds: 999) == .nothing)
      #expect(scene.wait(milliseconds: 1) == ChannelResponse([], "close"))
      #expect(scene.counters.connectTimeouts == 1)
    }
  }

  @Test("When the server ends a connection, clients with 5.0 receive the reason and another server's address")
  func ended() {
    let reference = wire(0xe0, 11, 0x9d, 9, 0x1c, 0, 6, "b:1883")
    #expect(
      ChannelHarness.connected(.v5).end(.serverMoved, "drained", serverReference: "b:1883")
        == ChannelResponse(reference, "close"))
    let talking = ChannelHarness.connected(.v5) { $0.properties.requestProblemInformation = nil }
    #expect(
      talking.end(.sessionTakenOver, "new") == ChannelResponse(wire(0xe0, 8, 0x8e, 6, 0x1f, 0, 3, "new"), "close"))
    #expect(withWill(.v311).end(.serverShuttingDown, "drained") == ChannelResponse([], "will w in 0", "close"))
    // DISCONNECT does not allow this code.
    #expect(ChannelHarness.connected(.v5).end(.packetIdentifierInUse) == ChannelResponse([0xe0, 1, 0x80], "close"))
    // Before CONNECT there is no response. Before CONNACK, the response is CONNACK.
    #expect(ChannelHarness(.v5).end(.serverShuttingDown) == ChannelResponse([], "close"))
    let asked = ChannelHarness(.v5)
    _ = asked.receive(connectPacket(.v5))
    #expect(asked.end(.serverShuttingDown) == ChannelResponse([0x20, 3, 0, 0x88, 0], "close"))
    let old = ChannelHarness(.v311)
    _ = old.receive(connectPacket(.v311))
    #expect(old.end(.serverShuttingDown) == ChannelResponse([0x20, 2, 0, 3], "close"))
  }

  @Test("[MQTT-4.13.1-1] Every decoder error closes the connection, and clients with 5.0 receive its reason code")
  func decodeFailures() {
    var codes: Set<UInt8> = []
    for offence in InvalidPacketTests.packets where offence.role == .server {
      for version in offence.versions {
        let scene = withWill(version)
        let said = scene.receive(offence.bytes)
        let code = offence.failure.reasonCode.rawValue
        #expect(said == violationResponse(version, code, then: "will w in 0"), "\(offence.failure)")
        #expect(scene.counters[offence.failure.reasonCode] == 1)
        codes.insert(code)
      }
    }
    #expect(codes.isSuperset(of: [0x81, 0x82]))
  }

  @Test("[MQTT-3.2.2-15] A packet that exceeds the maximum size is refused with 0x95", arguments: MQTTVersion.allCases)
  func tooLarge(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version, ChannelHarness.settings { $0.maximumPacketSize = 50 })
    #expect(scene.receive(publish(version, "a", String(repeating: "x", count: 44))).actions.count == 1)
    let large = publish(version, "a", String(repeating: "x", count: 45), qos: .atLeastOnce, id: 1)
    guard version != .v5 else {
      return #expect(scene.receive(Array(large.prefix(2))) == violationResponse(version, 0x95))
    }
    // Before 5.0, clients do not know the limit and would send the message again forever.
    for piece in 1...large.count {
      #expect(scene.receive(Array(large.prefix(piece))) == .nothing || piece == large.count)
      #expect(scene.receive(Array(large.dropFirst(piece)) + [0xc0, 0]).bytes.suffix(2) == [0xd0, 0])
    }
    #expect(scene.counters.messagesDropped == large.count)
    #expect(scene.receive([0x82, 49]) == violationResponse(version, 0x95), "only PUBLISH packets are skipped")
  }

  @Test("[MQTT-3.1.2-29] Reason strings are sent, unless the client does not want problem information")
  func reasons() {
    let talking = ChannelHarness.connected(.v5) { $0.properties.requestProblemInformation = true }
    let sentence = "CONNECT was sent twice."
    let properties = [0x1f] + field(Array(sentence.utf8))
    let disconnect = packet(0xe0, [0x82] + variable(properties.count) + properties)
    #expect(talking.receive(connectPacket(.v5)) == ChannelResponse(disconnect, "close"))
    // The reason string is omitted if it makes the packet too large for the client.
    let small = ChannelHarness.connected(.v5) {
      $0.properties.requestProblemInformation = nil
      $0.properties.maximumPacketSize = UInt32(disconnect.count - 1)
    }
    #expect(small.receive(connectPacket(.v5)) == ChannelResponse([0xe0, 1, 0x82], "close"))
  }

  @Test("[MQTT-3.14.4-1] After the end of a connection, nothing is processed or sent", arguments: MQTTVersion.allCases)
  func afterwards(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    scene.deliver("a", qos: .exactlyOnce, token: 3)
    _ = scene.receive(publish(version, "a", qos: .atLeastOnce, id: 1))
    _ = scene.end(.administrativeAction)
    #expect(scene.receive(connectPacket(version) + [0xc0, 0]) == .nothing)
    #expect(scene.rest == [])
    #expect(scene.published() == .nothing)
    #expect(scene.redeliver("a", token: 3, expecting: .notConnected) == .nothing)
    #expect(scene.abandon(3) == .nothing)
    #expect(!scene.isPaused)

    let subscriber = ChannelHarness.connected(version)
    _ = subscriber.receive(subscribe(version, 2, ("f", 0)) + unsubscribe(version, 3, "f"))
    _ = subscriber.end(.administrativeAction)
    #expect(subscriber.subscribed(.success) == .nothing)
    #expect(subscriber.unsubscribed(.success) == .nothing)
  }
}
