import Core
import MQTT
import Testing

@Suite struct ChannelConnectTests {
  static let accepted: [MQTTVersion: [UInt8]] = [
    .v31: [0x20, 2, 0, 0], .v311: [0x20, 2, 0, 0], .v5: [0x20, 3, 0, 0, 0],
  ]

  /// Sends a CONNECT of `version` and returns the channel's response.
  private func sendConnect(
    _ version: MQTTVersion, _ settings: MQTTChannelSettings = ChannelHarness.plain,
    _ change: (inout MQTTConnect) -> Void
  ) -> (ChannelHarness, ChannelResponse) {
    let scene = ChannelHarness(version, settings)
    var connect = MQTTConnect(version, clientIdentifier: Bytes("c"))
    change(&connect)
    return (scene, scene.receive(written { connect.append(into: &$0) }))
  }

  @Test("Packets after CONNECT are processed only after the client is accepted", arguments: MQTTVersion.allCases)
  func waitsForAcceptance(version: MQTTVersion) {
    let scene = ChannelHarness(version)
    #expect(scene.receive(connectPacket(version) + [0xc0, 0, 0xc0]) == ChannelResponse([], "connect c"))
    #expect(scene.isPaused)
    #expect(scene.deadline == nil)
    #expect(scene.rest == [0xc0, 0, 0xc0])
    #expect(scene.receive([]) == .nothing)
    #expect(scene.accept() == ChannelResponse(ChannelConnectTests.accepted[version, default: []]))
    #expect(scene.receive([]) == ChannelResponse([0xd0, 0]))
    #expect(scene.receive([0]) == ChannelResponse([0xd0, 0]))
    // A second result has no effect.
    #expect(scene.accept() == .nothing)
    #expect(scene.refuse(.notAuthorized) == .nothing)
  }

  @Test("[MQTT-3.1.0-1] If the first packet is not CONNECT, the connection is closed without a response")
  func missingConnect() {
    for bytes in [[0xc0, 0], publish(.v311, "a"), Array("GET / HTTP/1.1\r\n".utf8)] {
      let scene = ChannelHarness(.v311)
      #expect(scene.receive(bytes) == ChannelResponse([], "close"))
      #expect(scene.counters.missingConnects == 1)
      #expect(scene.receive(connectPacket(.v311)) == .nothing)
    }
  }

  @Test("[MQTT-3.1.0-2] A second CONNECT is a protocol error", arguments: MQTTVersion.allCases)
  func second(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version)
    #expect(scene.receive(connectPacket(version)) == violationResponse(version, 0x82))
    #expect(scene.counters[.protocolError] == 1)
  }

  @Test("[MQTT-3.1.2-2] An unsupported version is refused in the closest supported version")
  func unknownVersion() {
    #expect(
      ChannelHarness(.v311).receive(wire(0x10, 13, 0, 4, "MQTT", 2, 2, 0, 0, 0, 1, "c"))
        == ChannelResponse([0x20, 2, 0, 1], "close"))
    let sentence = "Only MQTT 3.1, 3.1.1 and 5.0 are supported."
    let scene = ChannelHarness(.v5)
    let properties = [0x1f] + field(Array(sentence.utf8))
    let refusal = packet(0x20, [0, 0x84] + variable(properties.count) + properties)
    #expect(scene.receive(wire(0x10, 14, 0, 4, "MQTT", 6, 2, 0, 0, 0, 0, 1, "c")) == ChannelResponse(refusal, "close"))
    #expect(scene.counters[.unsupportedProtocolVersion] == 1)
  }

  @Test("A malformed CONNECT receives a CONNACK in 5.0; in earlier versions, the connection is closed")
  func malformed() {
    let said = ChannelHarness(.v5).receive(wire(0x10, 14, 0, 4, "MQTT", 5, 3, 0, 0, 0, 0, 1, "c"))
    #expect(said.bytes.prefix(4) == [0x20, UInt8(said.bytes.count - 2), 0, 0x81])
    #expect(said.actions == ["close"])
    #expect(
      ChannelHarness(.v311).receive(wire(0x10, 13, 0, 4, "MQTT", 4, 3, 0, 0, 0, 1, "c")) == ChannelResponse([], "close")
    )
  }

  @Test("[MQTT-3.1.3-8 of 3.1.1] An empty client identifier needs a clean session in 3.1.1 and is invalid in 3.1")
  func emptyIdentifier() {
    for (version, isClean) in [(MQTTVersion.v31, true), (.v31, false), (.v311, false)] {
      let (scene, said) = sendConnect(version) {
        $0.clientIdentifier = Bytes()
        $0.isCleanStart = isClean
      }
      #expect(said == ChannelResponse([0x20, 2, 0, 2], "close"), "\(version)")
      #expect(scene.counters[.clientIdentifierNotValid] == 1)
    }
    var acceptance = MQTTConnectAcceptance()
    acceptance.assignedClientIdentifier = Bytes("made-up")
    let (scene, said) = sendConnect(.v311) { $0.clientIdentifier = Bytes() }
    #expect(said == ChannelResponse([], "connect "))
    #expect(scene.accept(acceptance) == ChannelResponse([0x20, 2, 0, 0]))
  }

  @Test(
    "[MQTT-3.1.3-6], [MQTT-3.1.3-7] Clients with 5.0 receive their generated client identifier",
    arguments: [true, false])
  func assigned(isClean: Bool) {
    let (scene, _) = sendConnect(.v5) {
      $0.clientIdentifier = Bytes()
      $0.isCleanStart = isClean
    }
    var acceptance = MQTTConnectAcceptance()
    acceptance.assignedClientIdentifier = Bytes("id")
    #expect(scene.accept(acceptance) == ChannelResponse(wire(0x20, 8, 0, 0, 5, 0x12, 0, 2, "id")))
    // A client with its own identifier does not receive one.
    let (named, _) = sendConnect(.v5) { $0.isCleanStart = isClean }
    #expect(named.accept(acceptance) == ChannelResponse([0x20, 3, 0, 0, 0]))
  }

  @Test("A client identifier can have the maximum length, but not more")
  func longIdentifier() {
    let bound = MQTTChannelSettings.maximumClientIdentifierSize
    #expect(
      sendConnect(.v311) { $0.clientIdentifier = Bytes(String(repeating: "x", count: bound + 1)) }.1
        == ChannelResponse([0x20, 2, 0, 2], "close"))
    #expect(
      sendConnect(.v311) { $0.clientIdentifier = Bytes(String(repeating: "x", count: bound)) }.1.actions.count == 1)
  }

  @Test(
    "[MQTT-3.2.2-2], [MQTT-3.2.2-3] CONNACK reports a resumed session, except in 3.1", arguments: MQTTVersion.allCases)
  func sessionPresent(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version, session: MQTTSessionState())
    let expected: [UInt8] =
      switch version {
      case .v31: [0x20, 2, 0, 0]
      case .v311: [0x20, 2, 1, 0]
      case .v5: [0x20, 3, 1, 0, 0]
      }
    #expect(scene.connectResponse == ChannelResponse(expected))
  }

  @Test("[MQTT-4.12.0-1] An unknown authentication method is refused with 0x8C")
  func authentication() {
    let (_, said) = sendConnect(.v5) {
      $0.properties.authenticationMethod = Bytes("SCRAM")
      $0.properties.requestProblemInformation = false
    }
    #expect(said == ChannelResponse([0x20, 3, 0, 0x8c, 0], "close"))
  }

  @Test("[MQTT-4.12.0-7] AUTH is a protocol error", arguments: MQTTVersion.allCases)
  func auth(version: MQTTVersion) {
    let auth = wire(0xf0, 6, 0x18, 4, 0x15, 0, 1, "M")
    #expect(ChannelHarness.connected(version).receive(auth) == violationResponse(version, 0x82))
  }

  @Test("CONNACK contains the settings that differ from the defaults, in the order of the specification")
  func announced() {
    var settings = MQTTChannelSettings()
    settings.maximumKeepAlive = 30
    settings.receiveMaximum = 9
    settings.maximumPacketSize = 0x10000
    settings.topicAliasMaximum = 5
    settings.isSharedSubscriptionAvailable = false
    settings.sessionExpiryMaximum = 60
    let (scene, _) = sendConnect(.v5, settings) {
      $0.keepAlive = 31
      $0.properties.sessionExpiry = 61
      $0.properties.requestResponseInformation = true
    }
    var acceptance = MQTTConnectAcceptance()
    acceptance.responseInformation = Bytes("ri")
    acceptance.userProperties = [MQTTUserProperty(Bytes("k"), Bytes("v"))]
    let properties =
      wire(
        0x11, 0, 0, 0, 60, 0x21, 0, 9, 0x27, 0, 1, 0, 0, 0x22, 0, 5, 0x26, 0, 1, "k", 0, 1, "v", 0x2a,
        0)
      + wire(0x13, 0, 30, 0x1a, 0, 2, "ri")
    #expect(scene.accept(acceptance) == ChannelResponse(packet(0x20, [0, 0, UInt8(properties.count)] + properties)))
    #expect(scene.sessionExpiry == 60)
  }

  @Test("[MQTT-3.1.2-28] Response information is sent only on request")
  func responseInformation() {
    let (scene, _) = sendConnect(.v5) { _ in }
    var acceptance = MQTTConnectAcceptance()
    acceptance.responseInformation = Bytes("ri")
    #expect(scene.accept(acceptance) == ChannelResponse([0x20, 3, 0, 0, 0]))
  }

  @Test("Before 5.0, CONNACK contains no settings", arguments: [MQTTVersion.v31, .v311])
  func unannounced(version: MQTTVersion) {
    #expect(
      ChannelHarness.connected(version, MQTTChannelSettings()).connectResponse == ChannelResponse([0x20, 2, 0, 0]))
  }

  @Test("An invalid will is refused with the reason, and before 5.0 with return code 5")
  func will() {
    let code: UInt8 = 0x90
    for topic in [Bytes("a/+"), Bytes()] {
      for version in MQTTVersion.allCases {
        let (_, said) = sendConnect(version) {
          $0.will = MQTTWill(topic: topic, payload: Bytes("gone"))
          if version == .v5 { $0.properties.requestProblemInformation = false }
        }
        #expect(
          said
            == (version == .v5
              ? ChannelResponse([0x20, 3, 0, code, 0], "close")
              : ChannelResponse([0x20, 2, 0, 5], "refused c \(code)", "close")))
      }
    }
    let (_, said) = sendConnect(.v5) {
      var will = MQTTWill(topic: Bytes("w"), payload: Bytes([0xff]))
      will.properties.isPayloadText = true
      $0.will = will
      $0.properties.requestProblemInformation = false
    }
    #expect(said == ChannelResponse([0x20, 3, 0, 0x99, 0], "close"))
  }

  @Test("[MQTT-3.2.2-6] A refusal is reported as far as the protocol version allows")
  func refusals() {
    func refused(_ version: MQTTVersion, _ reason: MQTTReasonCode, _ text: String? = nil, reference: String? = nil)
      -> ChannelResponse
    {
      sendConnect(version) { _ in }.0.refuse(reason, text, serverReference: reference)
    }
    #expect(refused(.v311, .badUserNameOrPassword) == ChannelResponse([0x20, 2, 0, 4], "close"))
    #expect(refused(.v311, .notAuthorized, "no") == ChannelResponse([0x20, 2, 0, 5], "close"))
    #expect(refused(.v31, .serverShuttingDown) == ChannelResponse([0x20, 2, 0, 3], "close"))
    #expect(refused(.v311, .quotaExceeded) == ChannelResponse([0x20, 2, 0, 3], "close"))
    #expect(
      refused(.v5, .notAuthorized, "no\0!") == ChannelResponse(wire(0x20, 9, 0, 0x87, 6, 0x1f, 0, 3, "no!"), "close"))
    #expect(
      refused(.v5, .useAnotherServer, reference: "b:1")
        == ChannelResponse(wire(0x20, 9, 0, 0x9c, 6, 0x1c, 0, 3, "b:1"), "close"))
    #expect(refused(.v5, .sessionTakenOver) == ChannelResponse([0x20, 3, 0, 0x80, 0], "close"))
  }

  @Test("[MQTT-3.1.2-24] A client whose maximum packet size is smaller than CONNACK is not connected")
  func tinyPackets() {
    let (scene, _) = sendConnect(.v5) {
      $0.properties.maximumPacketSize = 4
      $0.will = MQTTWill(topic: Bytes("w"), payload: Bytes())
    }
    #expect(scene.accept() == ChannelResponse([], "close"))
    #expect(scene.counters.responsesTooLarge == 1)
    let (fitting, _) = sendConnect(.v5) { $0.properties.maximumPacketSize = 5 }
    var acceptance = MQTTConnectAcceptance()
    // [MQTT-3.2.2-20].
    acceptance.userProperties = [MQTTUserProperty(Bytes("k"), Bytes("v"))]
    #expect(fitting.accept(acceptance) == ChannelResponse([0x20, 3, 0, 0, 0]))
  }

  @Test(
    "The session expiry is the client's value up to the maximum; before 5.0, it follows from the clean session flag")
  func expiry() {
    let settings = ChannelHarness.settings { $0.sessionExpiryMaximum = 100 }
    #expect(ChannelHarness.connected(.v311, settings).sessionExpiry == 0)
    #expect(ChannelHarness.connected(.v311, settings) { $0.isCleanStart = false }.sessionExpiry == 100)
    let five = ChannelHarness.connected(.v5, settings) { $0.properties.sessionExpiry = 50 }
    #expect(five.sessionExpiry == 50)
    #expect(five.connectResponse == ChannelResponse([0x20, 3, 0, 0, 0]))
    #expect(ChannelHarness.connected(.v5, settings) { $0.properties.sessionExpiry = 0xffff_ffff }.sessionExpiry == 100)
    #expect(
      ChannelHarness.connected(.v5) { $0.properties.sessionExpiry = 9 }.connectResponse
        == ChannelResponse([0x20, 8, 0, 0, 5, 0x11, 0, 0, 0, 0]))
  }

  @Test("A connection that is lost before the client is accepted sends nothing and has no will")
  func lostBeforeAcceptance() {
    let (scene, _) = sendConnect(.v5) { $0.will = MQTTWill(topic: Bytes("w"), payload: Bytes()) }
    #expect(scene.loseConnection() == .nothing)
    #expect(scene.accept() == .nothing)
    #expect(scene.isClosed)
  }
}
