import Core
import MQTT
import TestSupport

/// The results of decoding, as values that can be compared. The parts of a PUBLISH are copied, because their ranges
/// depend on how the input was split.
enum Outcome: Equatable {
  case packet(MQTTPacket)
  case publish(Message)
  case tooLarge(MQTTQoS, UInt16)
  case failed(MQTTDecodeError)
}

/// A PUBLISH packet with copies of its parts.
struct Message: Equatable {
  var qos = MQTTQoS.atMostOnce
  var isDuplicate = false
  var isRetained = false
  var packetIdentifier: UInt16 = 0
  var topicAlias: UInt16 = 0
  var topic = ""
  var payload: [UInt8] = []
  var isPayloadText = false
  var messageExpiry: UInt32?
  var contentType: String?
  var responseTopic: String?
  var correlationData: [UInt8]?
  var userProperties: [[String]] = []
  var subscriptionIdentifiers: [UInt32] = []

  init(_ topic: String = "", _ payload: String = "", qos: MQTTQoS = .atMostOnce, id: UInt16 = 0) {
    self.topic = topic
    self.payload = Array(payload.utf8)
    self.qos = qos
    packetIdentifier = id
  }

  init(_ publish: MQTTPublish, in input: RawSpan) {
    func copy(_ range: Range<Int>) -> [UInt8] { input.extracting(range).withUnsafeBytes { [UInt8]($0) } }
    qos = publish.qos
    isDuplicate = publish.isDuplicate
    isRetained = publish.isRetained
    packetIdentifier = publish.packetIdentifier
    topicAlias = publish.topicAlias
    topic = input.text(publish.topic)
    payload = copy(publish.payload)
    isPayloadText = publish.isPayloadText
    messageExpiry = publish.messageExpiry
    contentType = publish.contentType.map { input.text($0) }
    responseTopic = publish.responseTopic.map { input.text($0) }
    correlationData = publish.correlationData.map { copy($0) }
    var parts = MQTTPropertyReader(input, publish.properties, of: .publish, limits: MQTTLimits(userProperties: 0xffff))
    do {
      while let part = try parts.next() {
        if part.identifier == .userProperty { userProperties.append([input.text(part.name), input.text(part.value)]) }
        if part.identifier == .subscriptionIdentifier { subscriptionIdentifiers.append(part.number) }
      }
    } catch {
      preconditionFailure("the decoder must reject invalid properties: \(error)")
    }
    precondition(userProperties.count == publish.userPropertyCount, "wrong number of user properties")
    precondition(
      subscriptionIdentifiers.count == publish.subscriptionIdentifierCount, "wrong number of subscription identifiers")
  }
}

/// Passes pieces to a decoder as a connection would, and returns the results. An error is the last result.
func receive(_ pieces: [[UInt8]], _ decoder: MQTTDecoder) -> [Outcome] {
  var decoder = decoder
  var outcomes: [Outcome] = []
  CodecVerifier.feed(pieces) { shown in
    var offset = 0
    let step = decoder.next(shown, &offset)
    precondition(offset >= 0 && offset <= shown.byteCount, "the decoder consumed more bytes than it was given")
    switch step {
    case .needMore(let least):
      precondition(
        least > 0 && (offset == 0 || decoder.isSkipping),
        "the decoder must request more bytes, and consume bytes only with a result")
      return offset == 0 ? .needMore : .consumed(offset)
    case .tooLarge(let qos, let identifier): outcomes.append(.tooLarge(qos, identifier))
    case .packet(.publish(let publish)): outcomes.append(.publish(Message(publish, in: shown)))
    case .packet(let packet): outcomes.append(.packet(packet))
    case .failed(let failure):
      outcomes.append(.failed(failure))
      return .stop
    case .finished: return .stop
    }
    return .consumed(offset)
  }
  return outcomes
}

/// Decodes bytes as a server that has already received a CONNECT of `version`.
func serverReceives(_ bytes: [UInt8], _ version: MQTTVersion, _ limits: MQTTLimits = .standard) -> [Outcome] {
  let outcomes = receive([connectPacket(version) + bytes], MQTTDecoder(serverWith: limits))
  precondition(
    outcomes.first == .packet(.connect(MQTTConnect(version, clientIdentifier: Bytes("c")))),
    "CONNECT was rejected: \(outcomes)")
  return Array(outcomes.dropFirst())
}

func clientReceives(_ bytes: [UInt8], _ version: MQTTVersion, _ limits: MQTTLimits = .standard) -> [Outcome] {
  receive([bytes], MQTTDecoder(client: version, limits: limits))
}

/// Decodes bytes as `role`, within a connection.
func received(_ bytes: [UInt8], by role: MQTTRole, _ version: MQTTVersion, _ limits: MQTTLimits = .standard)
  -> [Outcome]
{
  role == .server ? serverReceives(bytes, version, limits) : clientReceives(bytes, version, limits)
}

/// A minimal CONNECT.
func connectPacket(_ version: MQTTVersion) -> [UInt8] {
  switch version {
  case .v31: wire(0x10, 15, 0, 6, "MQIsdp", 3, 0x02, 0, 0, 0, 1, "c")
  case .v311: wire(0x10, 13, 0, 4, "MQTT", 4, 0x02, 0, 0, 0, 1, "c")
  case .v5: wire(0x10, 14, 0, 4, "MQTT", 5, 0x02, 0, 0, 0, 0, 1, "c")
  }
}

/// Concatenates bytes. Numbers are single bytes, strings are their UTF-8 bytes.
func wire(_ pieces: Wire...) -> [UInt8] { pieces.flatMap(\.bytes) }

/// A packet whose length is computed, even if its content is invalid.
func packet(_ first: UInt8, _ body: [UInt8]) -> [UInt8] {
  [first] + variable(body.count) + body
}

func packet(_ first: UInt8, _ pieces: Wire...) -> [UInt8] { packet(first, pieces.flatMap(\.bytes)) }

func variable(_ value: Int) -> [UInt8] {
  var rest = value
  var bytes: [UInt8] = []
  repeat {
    bytes.append(UInt8(rest % 128) + (rest >= 128 ? 128 : 0))
    rest /= 128
  } while rest > 0
  return bytes
}

func text(_ text: String) -> Wire {
  Wire(bytes: [UInt8(text.utf8.count >> 8), UInt8(text.utf8.count & 0xff)] + Array(text.utf8))
}

func field(_ bytes: [UInt8]) -> [UInt8] { [UInt8(bytes.count >> 8), UInt8(bytes.count & 0xff)] + bytes }

struct Wire: ExpressibleByIntegerLiteral, ExpressibleByStringLiteral {
  let bytes: [UInt8]

  init(bytes: [UInt8]) { self.bytes = bytes }
  init(integerLiteral value: UInt8) { bytes = [value] }
  init(stringLiteral value: String) { bytes = Array(value.utf8) }
}

/// Returns the bytes that an encoder writes.
func written(_ body: (inout ByteBuffer) -> Void) -> [UInt8] {
  var buffer = ByteBuffer()
  body(&buffer)
  return buffer.freeze().array
}

func written(_ packet: MQTTPacket, _ version: MQTTVersion) -> [UInt8] {
  written { packet.append(version, from: RawSpan(), into: &$0) }
}

/// Returns an encoded message.
func written(
  _ head: MQTTPublishHead, _ version: MQTTVersion, _ topic: String, _ payload: String,
  _ properties: MQTTProperties = MQTTProperties()
) -> [UInt8] {
  written { head.append(version, topic: Bytes(topic), payload: Bytes(payload), properties: properties, into: &$0) }
}
