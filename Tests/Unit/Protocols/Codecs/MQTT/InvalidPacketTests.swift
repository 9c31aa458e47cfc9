import Core
import MQTT
import Testing

/// An invalid packet and the expected error.
struct InvalidPacket: Sendable, CustomStringConvertible {
  let description: String
  let role: MQTTRole
  let versions: [MQTTVersion]
  let bytes: [UInt8]
  let failure: MQTTDecodeError

  init(_ description: String, _ role: MQTTRole, _ versions: [MQTTVersion], _ bytes: [UInt8], _ failure: MQTTDecodeError)
  {
    self.description = description
    self.role = role
    self.versions = versions
    self.bytes = bytes
    self.failure = failure
  }
}

@Suite struct InvalidPacketTests {
  static let every = MQTTVersion.allCases
  static let old: [MQTTVersion] = [.v31, .v311]
  static let strict: [MQTTVersion] = [.v311, .v5]

  static let packets: [InvalidPacket] = headers + identifiers + texts + contents + codes

  static let headers: [InvalidPacket] = [
    InvalidPacket("type 0", .server, every, [0x00, 0], .reservedPacketType),
    InvalidPacket("AUTH before 5.0", .server, old, [0xf0, 0], .reservedPacketType),
    InvalidPacket("QoS 3", .server, every, [0x36, 5, 0, 1, 0x61, 0, 1], .publishQoSThree),
    InvalidPacket("DUP with QoS 0", .client, every, [0x38, 3, 0, 1, 0x61], .duplicateWithoutQoS),
    InvalidPacket("PUBREL without its flag", .server, every, [0x60, 2, 0, 1], .reservedFlags),
    InvalidPacket("SUBSCRIBE without its flag", .server, every, [0x80, 0], .reservedFlags),
    InvalidPacket("UNSUBSCRIBE without its flag", .server, every, [0xa0, 0], .reservedFlags),
    InvalidPacket("PUBREL with the DUP flag", .server, strict, [0x6a, 2, 0, 1], .reservedFlags),
    InvalidPacket("a second CONNECT", .server, every, connectPacket(.v311), .secondConnect),
    InvalidPacket("a ping with a body", .server, every, [0xc0, 1], .trailingBytes),
    InvalidPacket("a ping response with a body", .client, every, [0xd0, 1], .trailingBytes),
    InvalidPacket("a long PUBACK", .server, old, [0x40, 3], .trailingBytes),
    InvalidPacket("a long UNSUBACK", .client, old, [0xb0, 3], .trailingBytes),
    InvalidPacket("a DISCONNECT with a reason", .server, old, [0xe0, 1], .trailingBytes),
    InvalidPacket("a length of five bytes", .server, every, [0x30, 0x80, 0x80, 0x80, 0x80], .lengthTooLong),
    InvalidPacket(
      "a length that is not in its shortest form", .server, [.v5], [0xc0, 0x80, 0x00], .variableIntegerNotMinimal),
    InvalidPacket(
      "a property length that is not in its shortest form", .server, [.v5], [0x30, 5, 0, 1, 0x61, 0x80, 0x00],
      .variableIntegerNotMinimal),
    InvalidPacket(
      "a property length of five bytes", .server, [.v5], packet(0x30, 0, 1, 0x61, 0x80, 0x80, 0x80, 0x80, 0x00),
      .lengthTooLong),
    InvalidPacket("properties that extend beyond the packet", .server, [.v5], packet(0x30, 0, 1, 0x61, 1), .truncated),
    InvalidPacket("properties without a length", .server, [.v5], packet(0x30, 0, 1, 0x61), .truncated),
  ]

  static let identifiers: [InvalidPacket] = [
    InvalidPacket(
      "PUBLISH with identifier 0", .server, every, packet(0x32, 0, 1, 0x61, 0, 0, 0), .packetIdentifierZero),
    InvalidPacket("PUBACK with identifier 0", .server, every, [0x40, 2, 0, 0], .packetIdentifierZero),
    InvalidPacket("PUBREC with identifier 0", .client, every, [0x50, 2, 0, 0], .packetIdentifierZero),
    InvalidPacket("PUBREL with identifier 0", .server, every, [0x62, 2, 0, 0], .packetIdentifierZero),
    InvalidPacket("PUBCOMP with identifier 0", .client, every, [0x70, 2, 0, 0], .packetIdentifierZero),
    InvalidPacket(
      "SUBSCRIBE with identifier 0", .server, every, packet(0x82, 0, 0, 0, 0, 1, 0x61, 0), .packetIdentifierZero),
    InvalidPacket(
      "UNSUBSCRIBE with identifier 0", .server, every, packet(0xa2, 0, 0, 0, 0, 1, 0x61), .packetIdentifierZero),
    InvalidPacket("SUBACK with identifier 0", .client, every, packet(0x90, 0, 0, 0), .packetIdentifierZero),
    InvalidPacket("UNSUBACK with identifier 0", .client, every, packet(0xb0, 0, 0), .packetIdentifierZero),
  ]

  static let texts: [InvalidPacket] = [
    ("a lone continuation", [0x80], MQTTDecodeError.textNotUTF8), ("an overlong encoding", [0xc1, 0xa1], .textNotUTF8),
    ("an overlong null", [0xc0, 0x80], .textNotUTF8), ("a surrogate", [0xed, 0xa0, 0x80], .textNotUTF8),
    ("a truncated character", [0x61, 0xe2, 0x82], .textNotUTF8),
    ("beyond U+10FFFF", [0xf4, 0x90, 0x80, 0x80], .textNotUTF8),
    ("a null", [0x61, 0x00, 0x61], .textHasNull), ("a null among others", [0xc3, 0xbc, 0x00], .textHasNull),
  ].flatMap { name, bytes, failure in
    [
      InvalidPacket("a topic with \(name)", .server, old, packet(0x30, Wire(bytes: field(bytes))), failure),
      InvalidPacket("a topic with \(name)", .client, [.v5], packet(0x30, Wire(bytes: field(bytes)), 0), failure),
      InvalidPacket("a filter with \(name)", .server, old, packet(0x82, 0, 1, Wire(bytes: field(bytes)), 0), failure),
      InvalidPacket("a filter with \(name)", .server, [.v5], packet(0xa2, 0, 1, 0, Wire(bytes: field(bytes))), failure),
    ]
  }

  static let contents: [InvalidPacket] = [
    InvalidPacket("PUBLISH without a topic", .server, every, packet(0x30), .truncated),
    InvalidPacket("a topic that extends beyond the packet", .server, every, packet(0x30, 0, 2, 0x61), .truncated),
    InvalidPacket("PUBLISH of QoS 1 without an identifier", .server, every, packet(0x32, 0, 1, 0x61, 0), .truncated),
    InvalidPacket("PUBACK of one byte", .server, every, [0x40, 1, 0], .truncated),
    InvalidPacket("SUBSCRIBE without filters", .server, old, packet(0x82, 0, 1), .nothingToSubscribe),
    InvalidPacket("SUBSCRIBE without filters", .server, [.v5], packet(0x82, 0, 1, 0), .nothingToSubscribe),
    InvalidPacket("UNSUBSCRIBE without filters", .server, old, packet(0xa2, 0, 1), .nothingToUnsubscribe),
    InvalidPacket("UNSUBSCRIBE without filters", .server, [.v5], packet(0xa2, 0, 1, 0), .nothingToUnsubscribe),
    InvalidPacket("SUBACK without reason codes", .client, old, packet(0x90, 0, 1), .nothingAcknowledged),
    InvalidPacket("SUBACK without reason codes", .client, [.v5], packet(0x90, 0, 1, 0), .nothingAcknowledged),
    InvalidPacket("UNSUBACK without reason codes", .client, [.v5], packet(0xb0, 0, 1, 0), .nothingAcknowledged),
    InvalidPacket("a subscription without options", .server, old, packet(0x82, 0, 1, text("a")), .truncated),
    InvalidPacket("a subscription of QoS 3", .server, old, packet(0x82, 0, 1, text("a"), 3), .subscriptionQoSThree),
    InvalidPacket(
      "a subscription of QoS 3", .server, [.v5], packet(0x82, 0, 1, 0, text("a"), 3), .subscriptionQoSThree),
    InvalidPacket(
      "a subscription with options of 5.0", .server, old, packet(0x82, 0, 1, text("a"), 4), .subscriptionReservedBits),
    InvalidPacket(
      "a subscription with reserved bits", .server, [.v5], packet(0x82, 0, 1, 0, text("a"), 0x40),
      .subscriptionReservedBits),
    InvalidPacket(
      "a subscription with reserved bits", .server, [.v5], packet(0x82, 0, 1, 0, text("a"), 0x80),
      .subscriptionReservedBits),
    InvalidPacket("retain handling 3", .server, [.v5], packet(0x82, 0, 1, 0, text("a"), 0x30), .retainHandlingThree),
    InvalidPacket("reserved flags of CONNACK", .client, [.v311], [0x20, 2, 2, 0], .connectAckReservedFlags),
    InvalidPacket("reserved flags of CONNACK", .client, [.v5], [0x20, 3, 0x80, 0, 0], .connectAckReservedFlags),
    InvalidPacket("a refusal with Session Present", .client, [.v311], [0x20, 2, 1, 5], .sessionPresentInRefusal),
    InvalidPacket("a refusal with Session Present", .client, [.v5], [0x20, 3, 1, 0x87, 0], .sessionPresentInRefusal),
    InvalidPacket("CONNACK of one byte", .client, every, [0x20, 1, 0], .truncated),
    InvalidPacket("CONNACK without properties", .client, [.v5], [0x20, 2, 0, 0], .truncated),
    InvalidPacket(
      "PUBACK with extra bytes after its properties", .server, [.v5], [0x40, 5, 0, 1, 0, 0, 0], .trailingBytes),
    InvalidPacket(
      "DISCONNECT with extra bytes after its properties", .server, [.v5], [0xe0, 3, 0, 0, 0], .trailingBytes),
    InvalidPacket(
      "CONNACK with extra bytes after its properties", .client, [.v5], [0x20, 4, 0, 0, 0, 0], .trailingBytes),
    InvalidPacket(
      "AUTH with extra bytes after its properties", .server, [.v5], wire(0xf0, 7, 0x18, 4, 0x15, 0, 1, "M", 0),
      .trailingBytes),
  ]

  static let codes: [InvalidPacket] = [
    InvalidPacket("return code 6", .client, old, [0x20, 2, 0, 6], .reasonCodeNotAllowed),
    InvalidPacket("SUBACK with 3", .client, old, packet(0x90, 0, 1, 3), .reasonCodeNotAllowed),
    InvalidPacket("SUBACK with a code of 5.0", .client, old, packet(0x90, 0, 1, 0x87), .reasonCodeNotAllowed),
  ]

  @Test("Invalid packets are rejected with the right error", arguments: packets)
  func rejected(offence: InvalidPacket) {
    for version in offence.versions {
      #expect(received(offence.bytes, by: offence.role, version) == [.failed(offence.failure)], "\(version)")
    }
  }

  @Test("Invalid flags are rejected at the first byte")
  func reservedFlags() {
    for type in MQTTPacketType.allCases where type != .publish && type != .connect {
      let right: UInt8 = [.publishRelease, .subscribe, .unsubscribe].contains(type) ? 2 : 0
      for flags: UInt8 in 0...15 where flags != right {
        for version in InvalidPacketTests.strict where version == .v5 || type != .authentication {
          for role in [MQTTRole.server, .client] {
            #expect(
              received([type.rawValue << 4 | flags], by: role, version) == [.failed(.reservedFlags)],
              "\(type) \(flags) \(version)")
          }
        }
      }
    }
    for flags: UInt8 in 1...15 {
      #expect(receive([[0x10 | flags]], MQTTDecoder(serverWith: .standard)) == [.failed(.reservedFlags)])
    }
  }

  @Test("A packet that only the other side can send is rejected at its first byte")
  func direction() {
    let toServer: Set<MQTTPacketType> = [.connect, .subscribe, .unsubscribe, .pingRequest]
    let toClient: Set<MQTTPacketType> = [.connectAck, .subscribeAck, .unsubscribeAck, .pingResponse]
    for version in MQTTVersion.allCases {
      for type in MQTTPacketType.allCases where version == .v5 || type != .authentication {
        let first = [type.rawValue << 4 | ([.publishRelease, .subscribe, .unsubscribe].contains(type) ? 2 : 0)]
        #expect(
          (received(first, by: .server, version) == [.failed(.wrongDirection)]) == toClient.contains(type), "\(type)")
        let isForServer = toServer.contains(type) || (type == .disconnect && version != .v5)
        #expect((received(first, by: .client, version) == [.failed(.wrongDirection)]) == isForServer, "\(type)")
      }
    }
  }

  @Test("No other packet is accepted before CONNECT [MQTT-3.1.0-1]")
  func connectFirst() {
    for first in UInt8.min...UInt8.max where first >> 4 != 1 {
      #expect(receive([[first]], MQTTDecoder(serverWith: .standard)) == [.failed(.connectExpected)], "\(first)")
    }
  }

  /// Tests every code in every packet that contains one. Table 2-6 lists the allowed ones.
  @Test("Reason codes that are not allowed in a packet are rejected")
  func reasonCodes() {
    let failures: Set<UInt8> = [0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99]
    let table: [(MQTTRole, Set<UInt8>, (UInt8) -> [UInt8])] = [
      (
        .client,
        [
          0, 0x80, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x8a, 0x8c, 0x90, 0x95, 0x97, 0x99, 0x9a, 0x9b,
          0x9c, 0x9d, 0x9f,
        ],
        { [0x20, 3, 0, $0, 0] }
      ),
      (.server, failures.union([0, 0x10]), { [0x40, 3, 0, 1, $0] }),
      (.server, failures.union([0, 0x10]), { [0x50, 3, 0, 1, $0] }),
      (.server, [0, 0x92], { [0x62, 3, 0, 1, $0] }), (.server, [0, 0x92], { [0x70, 3, 0, 1, $0] }),
      (.client, [0, 1, 2, 0x80, 0x83, 0x87, 0x8f, 0x91, 0x97, 0x9e, 0xa1, 0xa2], { [0x90, 4, 0, 1, 0, $0] }),
      (.client, [0, 0x11, 0x80, 0x83, 0x87, 0x8f, 0x91], { [0xb0, 4, 0, 1, 0, $0] }),
      (
        .client, Set([0, 4, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8b, 0x8d, 0x8e, 0x8f, 0x90]).union(0x93...0xa2),
        { [0xe0, 1, $0] }
      ),
      (.server, [0, 0x18, 0x19], { wire(0xf0, 6) + [$0] + wire(4, 0x15, 0, 1, "M") }),
    ]
    for (role, allowed, bytes) in table {
      for code in UInt8.min...UInt8.max {
        let outcomes = received(bytes(code), by: role, .v5)
        #expect(
          (outcomes == [.failed(.reasonCodeNotAllowed)]) == !allowed.contains(code), "\(bytes(code)): \(outcomes)")
      }
    }
  }

  @Test("Every error has a valid reason code and its own explanation")
  func explanations() {
    var sentences: Set<String> = []
    for failure in MQTTDecodeError.allCases {
      let answer = failure.reasonCode
      #expect(
        answer.isFailure && (answer.isAllowed(in: .disconnect) || answer == .unsupportedProtocolVersion), "\(failure)")
      #expect(answer == .topicAliasInvalid || answer.isAllowed(in: .connectAck), "\(failure)")
      sentences.insert("\(failure.explanation)")
      #expect("\(failure.explanation)".hasSuffix("."))
    }
    #expect(sentences.count == MQTTDecodeError.allCases.count)
    #expect(MQTTDecodeError.connectAckReservedFlags.reasonCode == .malformedPacket)
    #expect(MQTTDecodeError.connectExpected.reasonCode == .protocolError)
    #expect(MQTTDecodeError.authenticationMethodMissing.reasonCode == .protocolError)
  }

  @Test("Nothing is decoded after an error or DISCONNECT")
  func end() {
    for bytes in [[0xe0, 0, 0xc0, 0], [0xe0, 0, 0x00], [0x00, 0, 0xc0, 0]] as [[UInt8]] {
      var decoder = MQTTDecoder(serverWith: .standard)
      let input = connectPacket(.v311) + bytes
      var offset = 0
      guard case .packet(.connect) = decoder.next(input.span.bytes, &offset) else {
        Issue.record("no CONNECT")
        return
      }
      _ = decoder.next(input.span.bytes, &offset)
      #expect(decoder.next(input.span.bytes, &offset) == .finished)
      #expect(offset == input.count)
      offset = 0
      #expect(decoder.next(input.span.bytes, &offset) == .finished)
    }
  }

  @Test("A byte order mark and control characters are accepted unchanged")
  func oddTexts() {
    let odd = "\u{feff}a\u{01}\u{7f}\u{9f}\u{ffff}"
    #expect(serverReceives(packet(0x30, text(odd)), .v311) == [.publish(Message(odd))])
  }
}
