import Core
import MQTT
import Testing

/// Resuming a session on another connection.
@Suite struct ChannelResumeTests {
  private func inFlight(_ id: UInt16, _ token: UInt64, _ qos: MQTTQoS, received: Bool = false)
    -> MQTTSessionState.InFlight
  {
    MQTTSessionState.InFlight(packetIdentifier: id, token: token, qos: qos, isReceived: received)
  }

  private let fourMessages: MQTTSessionState = {
    var session = MQTTSessionState()
    session.inFlight = [
      MQTTSessionState.InFlight(packetIdentifier: 5, token: 50, qos: .atLeastOnce),
      MQTTSessionState.InFlight(packetIdentifier: 6, token: 60, qos: .exactlyOnce, isReceived: true),
      MQTTSessionState.InFlight(packetIdentifier: 7, token: 70, qos: .exactlyOnce),
      MQTTSessionState.InFlight(packetIdentifier: 9, token: 90, qos: .atLeastOnce),
    ]
    session.nextPacketIdentifier = 10
    return session
  }()

  @Test(
    "[MQTT-4.4.0-1], [MQTT-4.6.0-1], [MQTT-3.3.1-1] Unacknowledged messages are repeated in order with DUP set",
    arguments: MQTTVersion.allCases)
  func resends(version: MQTTVersion) {
    let scene = ChannelHarness.connected(version, session: fourMessages)
    let hello: [UInt8] = version == .v5 ? [0x20, 3, 1, 0, 0] : [0x20, 2, version == .v31 ? 0 : 1, 0]
    #expect(
      scene.connectResponse
        == ChannelResponse(
          hello + [0x62, 2, 0, 6], "resend 50 qos 1 id 5", "resend 70 qos 2 id 7", "resend 90 qos 1 id 9"))
    // New messages have to wait for the old ones.
    #expect(scene.window == 0)
    #expect(
      scene.redeliver("a", token: 50)
        == ChannelResponse(
          written(MQTTPublishHead(qos: .atLeastOnce, isDuplicate: true, packetIdentifier: 5), version, "a", "m")))
    #expect(
      scene.redeliver("b", token: 70)
        == ChannelResponse(
          written(MQTTPublishHead(qos: .exactlyOnce, isDuplicate: true, packetIdentifier: 7), version, "b", "m")))
    #expect(scene.window == 0)
    #expect(scene.redeliver("c", token: 90).bytes.first == 0x3a)
    #expect(scene.window == 1020)
    #expect(
      scene.deliver("d", qos: .atLeastOnce, token: 1)
        == ChannelResponse(written(MQTTPublishHead(qos: .atLeastOnce, packetIdentifier: 10), version, "d", "m")))
    #expect(
      scene.receive(ack(.complete, 6) + ack(.acknowledged, 5) + ack(.received, 7))
        == ChannelResponse([0x62, 2, 0, 7], "acknowledged 60", "acknowledged 50", "received 70"))
    #expect(scene.session.inFlight.map(\.token) == [70, 90, 1])
  }

  @Test("Messages are sent again only after a session is resumed")
  func nothingElse() {
    let scene = ChannelHarness.connected(.v311)
    scene.deliver("a", qos: .atLeastOnce, token: 1)
    #expect(scene.wait(milliseconds: 10_000_000) == .nothing)
  }

  @Test("The receive maximum of the new connection applies to repeated messages")
  func paced() {
    let scene = ChannelHarness.connected(.v5, session: fourMessages) { $0.properties.receiveMaximum = 1 }
    #expect(scene.connectResponse.actions == ["resend 50 qos 1 id 5"])
    #expect(scene.redeliver("a", token: 50).bytes.first == 0x3a)
    // The message was not sent on this connection, so its PUBCOMP does not allow another one.
    #expect(scene.receive(ack(.complete, 6)) == ChannelResponse([], "acknowledged 60"))
    #expect(scene.receive(ack(.acknowledged, 5)) == ChannelResponse([], "acknowledged 50", "resend 70 qos 2 id 7"))
    _ = scene.redeliver("b", token: 70)
    #expect(scene.receive(ack(.received, 7)) == ChannelResponse([0x62, 2, 0, 7], "received 70"))
    #expect(scene.receive(ack(.complete, 7)) == ChannelResponse([], "acknowledged 70", "resend 90 qos 1 id 9"))
    #expect(scene.window == 0)
    _ = scene.redeliver("c", token: 90)
    #expect(scene.window == 0)
    _ = scene.receive(ack(.acknowledged, 9))
    #expect(scene.window == 1)
  }

  @Test("A message that the client acknowledges in the meantime is not sent again")
  func acknowledgedMeanwhile() {
    let scene = ChannelHarness.connected(.v5, session: fourMessages)
    #expect(
      scene.receive(ack(.acknowledged, 5) + ack(.received, 7))
        == ChannelResponse([0x62, 2, 0, 7], "acknowledged 50", "received 70"))
    #expect(scene.redeliver("a", token: 50) == .nothing)
    #expect(scene.redeliver("b", token: 70) == .nothing)
    #expect(scene.redeliver("c", token: 90).bytes.count == 9)
    #expect(scene.window == 1021)
  }

  @Test("A message that no longer exists or is too large for the client is removed, and the next one is requested")
  func gone() {
    let scene = ChannelHarness.connected(.v5, session: fourMessages) {
      $0.properties.receiveMaximum = 1
      $0.properties.maximumPacketSize = 10
    }
    #expect(scene.abandon(50) == ChannelResponse([], "resend 70 qos 2 id 7"))
    #expect(
      scene.redeliver("a", "too large", token: 70, expecting: .tooLarge) == ChannelResponse([], "resend 90 qos 1 id 9"))
    #expect(scene.abandon(90) == .nothing)
    #expect(scene.session.inFlight == [inFlight(6, 60, .exactlyOnce, received: true)])
    #expect(scene.window == 1)
    #expect(scene.abandon(1) == .nothing)
  }

  @Test("Many messages are sent again in order while some are completed or removed")
  func many() {
    var session = MQTTSessionState()
    session.inFlight = (1...2000).map { inFlight(UInt16($0), UInt64($0), $0 % 3 == 0 ? .exactlyOnce : .atLeastOnce) }
    let scene = ChannelHarness.connected(
      .v311, ChannelHarness.settings { $0.maximumInFlight = 0xffff }, session: session)
    #expect(scene.connectResponse.actions.count == 2000)
    var sent = 0
    for token in UInt64(1)...2000 {
      switch token % 10 {
      case 1: _ = scene.abandon(token)
      case 3 where token % 3 != 0:
        #expect(scene.receive(ack(.acknowledged, UInt16(token))) == ChannelResponse([], "acknowledged \(token)"))
        #expect(scene.redeliver("a", token: token) == .nothing)
      default: sent += scene.redeliver("a", token: token).bytes.isEmpty ? 0 : 1
      }
    }
    #expect(sent == scene.session.inFlight.count)
    #expect(scene.window == 0xffff - sent)
  }

  @Test("A session's state is unchanged after any number of connections")
  func roundTrip() {
    var session = fourMessages
    session.unreleased = [3, 0x1234]
    for version in MQTTVersion.allCases {
      let scene = ChannelHarness.connected(version, session: session)
      #expect(scene.session == session)
      _ = scene.loseConnection()
      #expect(scene.session == session)
    }
    let scene = ChannelHarness.connected(.v5, session: session)
    #expect(scene.receive(publish(.v5, "x", qos: .exactlyOnce, id: 3, dup: true)) == ChannelResponse([0x50, 2, 0, 3]))
  }
}
