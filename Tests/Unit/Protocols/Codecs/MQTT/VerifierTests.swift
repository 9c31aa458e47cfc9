import Core
import MQTT
import TestSupport
import Testing

/// The result must not depend on how the bytes are split, for valid and for damaged input.
@Suite struct VerifierTests {
  private static func conversation(_ role: MQTTRole, _ version: MQTTVersion) -> [PacketExample] {
    PacketTests.all.filter { specimen in
      guard specimen.role == role, specimen.version == version else { return false }
      if case .disconnect = specimen.packet { return false }
      return true
    }
  }

  @Test(
    "The result does not depend on how a client's packets are split, even if they are damaged",
    arguments: MQTTVersion.allCases)
  func toServer(version: MQTTVersion) throws {
    let message = written(
      MQTTPublishHead(qos: .atLeastOnce, packetIdentifier: 3), version, "a/ü", "payload", PublishTests.properties)
    let specimens = VerifierTests.conversation(.server, version)
    let connect = try #require(ConnectTests.examples.first { $0.version == version })
    let bytes = connect.bytes + message + specimens.flatMap(\.bytes) + [0xe0, 0]
    let outcomes = try CodecVerifier.verify(bytes) { receive($0, MQTTDecoder(serverWith: .standard)) }
    try #require(outcomes.count == specimens.count + 3)
    #expect(outcomes.first == .packet(connect.packet))
    #expect(Array(outcomes[2..<outcomes.count - 1]) == specimens.map { .packet($0.packet) })
    #expect(outcomes.last == .packet(.disconnect(MQTTDisconnect())))
  }

  @Test(
    "The result does not depend on how a server's packets are split, even if they are damaged",
    arguments: MQTTVersion.allCases)
  func toClient(version: MQTTVersion) throws {
    var head = MQTTPublishHead(qos: .exactlyOnce, isDuplicate: true, packetIdentifier: 3)
    if version == .v5 {
      head.topicAlias = 2
      head.subscriptionIdentifiers = [1, 300]
    }
    let specimens = VerifierTests.conversation(.client, version)
    let bytes = specimens.flatMap(\.bytes) + written(head, version, "a", "p", PublishTests.properties)
    let outcomes = try CodecVerifier.verify(bytes) { receive($0, MQTTDecoder(client: version)) }
    #expect(Array(outcomes.dropLast()) == specimens.map { .packet($0.packet) })
    for specimen in specimens.prefix(3) {
      try CodecVerifier.verify(specimen.bytes, followedBy: bytes) { receive($0, MQTTDecoder(client: version)) }
    }
  }

  @Test("Invalid packets are rejected with the same error however they are split")
  func refusals() throws {
    for offence in InvalidPacketTests.packets {
      for version in offence.versions {
        if offence.role == .client {
          try CodecVerifier.verify(offence.bytes) { receive($0, MQTTDecoder(client: version)) }
        } else {
          try CodecVerifier.verify(connectPacket(version) + offence.bytes) {
            receive($0, MQTTDecoder(serverWith: .standard))
          }
        }
      }
    }
  }
}
