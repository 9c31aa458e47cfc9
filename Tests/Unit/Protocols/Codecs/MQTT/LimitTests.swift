import Core
import MQTT
import Testing

/// For each limit: the largest accepted value and the smallest rejected one.
@Suite struct LimitTests {
  /// Whether the result is one packet without an error.
  private func isAccepted(_ outcomes: [Outcome]) -> Bool {
    if case .failed? = outcomes.last { false } else { outcomes.count == 1 }
  }

  @Test("A packet that is too large is rejected when its fixed header arrives")
  func packetSize() {
    let limits = MQTTLimits(maximumPacketSize: 200)
    // The header has 3 bytes and the rest has 197.
    let fitting = wire(0x30, 0xc5, 1, 0, 1, "a") + [UInt8](repeating: 7, count: 194)
    #expect(fitting.count == 200)
    #expect(isAccepted(serverReceives(fitting, .v311, limits)))
    #expect(serverReceives([0x30, 0xc6, 1], .v5, limits) == [.failed(.packetTooLarge)])
    #expect(serverReceives([0x30, 0xc5, 1], .v5, limits).isEmpty)
    #expect(serverReceives([0x30, 0xff, 0xff, 0xff, 0x7f], .v5) == [.failed(.packetTooLarge)])
    #expect(MQTTDecodeError.packetTooLarge.reasonCode == .packetTooLarge)
  }

  @Test(
    "Before 5.0, a message that is too large is skipped, and the following packets are decoded",
    arguments: [MQTTVersion.v31, .v311])
  func passedOver(version: MQTTVersion) {
    let limits = MQTTLimits(maximumPacketSize: 20)
    let ping: [UInt8] = [0xc0, 0]
    func message(_ flags: UInt8, _ identifier: [UInt8]) -> [UInt8] {
      packet(0x30 | flags, text("a"), Wire(bytes: identifier + [UInt8](repeating: 7, count: 300)))
    }
    #expect(
      serverReceives(message(0, []) + ping, version, limits) == [.tooLarge(.atMostOnce, 0), .packet(.pingRequest)])
    #expect(
      serverReceives(message(2, [1, 2]) + ping, version, limits) == [
        .tooLarge(.atLeastOnce, 0x102), .packet(.pingRequest),
      ])
    #expect(
      serverReceives(message(4, [0, 3]) + ping, version, limits) == [.tooLarge(.exactlyOnce, 3), .packet(.pingRequest)])
    #expect(serverReceives(message(2, [0, 0]), version, limits) == [.failed(.packetIdentifierZero)])
    #expect(serverReceives([0x32, 0x80, 1, 0, 127], version, limits) == [.failed(.truncated)])
  }

  @Test("The limit can be set to the maximum packet size of the protocol")
  func largest() {
    let limits = MQTTLimits(maximumPacketSize: MQTTVariableInteger.maximum + 5)
    #expect(clientReceives([0x30, 0xff, 0xff, 0xff, 0x7f], .v5, limits).isEmpty)
  }

  @Test("CONNECT has its own size limit, which cannot exceed the general one")
  func connectSize() {
    let size = connectPacket(.v5).count
    #expect(isAccepted(receive([connectPacket(.v5)], MQTTDecoder(serverWith: MQTTLimits(connectSize: size)))))
    #expect(
      receive([connectPacket(.v5).prefix(2) + []], MQTTDecoder(serverWith: MQTTLimits(connectSize: size - 1))) == [
        .failed(.packetTooLarge)
      ])
    #expect(
      receive([connectPacket(.v5).prefix(2) + []], MQTTDecoder(serverWith: MQTTLimits(maximumPacketSize: size - 1)))
        == [.failed(.packetTooLarge)])
    // This limit does not apply to later packets.
    #expect(
      isAccepted(
        serverReceives(
          packet(0x30, text("a"), Wire(bytes: [UInt8](repeating: 1, count: 100))), .v311, MQTTLimits(connectSize: size))
      ))
  }

  @Test("The numbers of filters and reason codes in a packet are limited")
  func filters() {
    let limits = MQTTLimits(filters: 3)
    let pair = wire(0, 1, "a", 0)
    let filter = wire(0, 1, "a")
    #expect(isAccepted(serverReceives(packet(0x82, [0, 1] + pair + pair + pair), .v311, limits)))
    #expect(
      serverReceives(packet(0x82, [0, 1] + pair + pair + pair + pair), .v311, limits) == [.failed(.tooManyFilters)])
    #expect(isAccepted(serverReceives(packet(0xa2, [0, 1, 0] + filter + filter + filter), .v5, limits)))
    #expect(
      serverReceives(packet(0xa2, [0, 1, 0] + filter + filter + filter + filter), .v5, limits) == [
        .failed(.tooManyFilters)
      ])
    #expect(isAccepted(clientReceives([0x90, 5, 0, 1, 0, 0, 0], .v311, limits)))
    #expect(clientReceives([0x90, 6, 0, 1, 0, 0, 0, 0], .v311, limits) == [.failed(.tooManyFilters)])
    #expect(clientReceives([0xb0, 7, 0, 1, 0, 0, 0, 0, 0], .v5, limits) == [.failed(.tooManyFilters)])
    #expect(isAccepted(clientReceives(wire(0x30, 10, 0, 1, "a", 6, 0x0b, 1, 0x0b, 2, 0x0b, 3), .v5, limits)))
    #expect(
      clientReceives(wire(0x30, 12, 0, 1, "a", 8, 0x0b, 1, 0x0b, 2, 0x0b, 3, 0x0b, 4), .v5, limits) == [
        .failed(.tooManyFilters)
      ])
    #expect(MQTTDecodeError.tooManyFilters.reasonCode == .quotaExceeded)
  }

  @Test(
    "The number of user properties in a packet is limited. Those of a message are counted by the server, which refuses only the message"
  )
  func userProperties() {
    let limits = MQTTLimits(userProperties: 2)
    let property = wire(0x26, 0, 0, 0, 0)
    for (first, before, after) in [(UInt8(0x40), wire(0, 1, 0), []), (0x82, [0, 1], wire(0, 1, "a", 0))] {
      #expect(isAccepted(serverReceives(packet(first, before + [10] + property + property + after), .v5, limits)))
      #expect(
        serverReceives(packet(first, before + [15] + property + property + property + after), .v5, limits) == [
          .failed(.tooManyUserProperties)
        ])
    }
    #expect(isAccepted(serverReceives(packet(0x30, wire(0, 1, "a", 15) + property + property + property), .v5, limits)))
    #expect(MQTTDecodeError.tooManyUserProperties.reasonCode == .quotaExceeded)
  }

  @Test("needMore returns the number of missing bytes")
  func needMore() {
    let body = wire(0, 1, "a") + [UInt8](repeating: 7, count: 300)
    let input = packet(0x30, body)
    for shown in 0..<input.count {
      var decoder = MQTTDecoder(client: .v311)
      var offset = 0
      guard case .needMore(let least) = decoder.next(Array(input[..<shown]).span.bytes, &offset) else {
        Issue.record("\(shown) of \(input.count) bytes were decoded as a packet")
        return
      }
      // The length has two bytes here, so the size is unknown before the third byte.
      #expect(least == (shown < 3 ? max(1, 2 - shown) : input.count - shown), "after \(shown)")
    }
  }

  @Test("If a packet is too large for the peer, its user properties are omitted, then its reason string")
  func fitting() {
    var properties = MQTTProperties()
    properties.reasonString = Bytes("because")
    properties.appendUserProperty(Bytes("key"), Bytes("value"))
    properties.serverReference = Bytes("x")
    let whole = MQTTDisconnect(.serverMoved, properties: properties)
    let size = whole.encodedSize(.v5)
    #expect(size == written(.disconnect(whole), .v5).count)
    #expect(whole.fitted(to: size, .v5) == whole)
    let withoutUser = whole.fitted(to: size - 1, .v5)
    #expect(withoutUser.properties.list.map(\.identifier) == [.reasonString, .serverReference])
    let smaller = withoutUser.encodedSize(.v5)
    #expect(whole.fitted(to: smaller, .v5) == withoutUser)
    #expect(whole.fitted(to: smaller - 1, .v5).properties.list.map(\.identifier) == [.serverReference])
    #expect(whole.fitted(to: 1, .v311) == whole)
    for packet in [MQTTDeliveryAck.Step.acknowledged, .received, .release, .complete].map({
      MQTTDeliveryAck($0, 1, .success, properties: PacketTests.reason)
    }) {
      #expect(
        written(.deliveryAck(packet.fitted(to: 4, .v5)), .v5)
          == written(.deliveryAck(MQTTDeliveryAck(packet.step, 1)), .v5))
    }
  }
}
