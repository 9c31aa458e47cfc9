public import Core

/// The part of a PUBLISH that differs between subscribers. It is encoded before the part that all subscribers share.
///
/// ```
/// 3.1.1   first byte │ length │ topic │ id │                                  ║ payload
/// 5.0     first byte │ length │ topic │ id │ property length │ own properties ║ shared properties │ payload
///         ─────────────────────────── head ─────────────────────────────────── ──────────── rest ──────────
/// ```
///
/// In 5.0, the order of properties is free. A subscriber's own properties (topic alias, subscription identifiers) are
/// therefore first, and everything from the first shared property on is the same for all subscribers. The topic belongs
/// to the head, because the packet identifier follows it, and because an alias can replace it.
public struct MQTTPublishHead: Equatable, Sendable {
  public var qos: MQTTQoS
  public var isDuplicate: Bool
  public var isRetained: Bool
  /// The packet identifier. 0 if and only if the QoS is 0.
  public var packetIdentifier: UInt16
  /// The topic alias, or 0 if there is none. Only in 5.0.
  public var topicAlias: UInt16 = 0
  /// Whether the topic is omitted, because the subscriber already knows the alias.
  public var omitsTopic = false
  /// The identifiers of all matching subscriptions. Only in 5.0.
  public var subscriptionIdentifiers: [UInt32] = []

  public init(
    qos: MQTTQoS = .atMostOnce, isDuplicate: Bool = false, isRetained: Bool = false, packetIdentifier: UInt16 = 0
  ) {
    self.qos = qos
    self.isDuplicate = isDuplicate
    self.isRetained = isRetained
    self.packetIdentifier = packetIdentifier
  }

  /// Whether the head has no values of its own. The rendering can then be sent unchanged.
  public var isPlain: Bool {
    qos == .atMostOnce && !isRetained && !isDuplicate && topicAlias == 0 && subscriptionIdentifiers.isEmpty
  }

  private var firstByte: UInt8 {
    MQTTPacketType.publish.rawValue << 4 | (isDuplicate ? MQTTFixedHeader.duplicateFlag : 0) | qos.rawValue << 1
      | (isRetained ? MQTTFixedHeader.retainFlag : 0)
  }

  private var ownPropertySize: Int {
    var size = topicAlias == 0 ? 0 : 3
    for identifier in subscriptionIdentifiers { size += 1 + MQTTVariableInteger.size(of: Int(identifier)) }
    return size
  }

  /// The size of the part between the fixed header and the rest.
  private func middleSize(_ version: MQTTVersion, topicSize: Int, sharedPropertySize: Int) -> Int {
    var size = 2 + (omitsTopic ? 0 : topicSize) + (qos == .atMostOnce ? 0 : 2)
    if version == .v5 { size += MQTTVariableInteger.size(of: ownPropertySize + sharedPropertySize) + ownPropertySize }
    return size
  }

  /// The size of the whole packet in bytes, to compare with the client's Maximum Packet Size. A larger packet is not
  /// sent, and counts as sent ([MQTT-3.1.2-25]). `sharedPropertySize` is ignored before 5.0.
  public func encodedSize(_ version: MQTTVersion, topicSize: Int, sharedPropertySize: Int, payloadSize: Int) -> Int {
    let middle = middleSize(version, topicSize: topicSize, sharedPropertySize: sharedPropertySize)
    let remaining = middle + (version == .v5 ? sharedPropertySize : 0) + payloadSize
    return 1 + MQTTVariableInteger.size(of: remaining) + remaining
  }

  /// Appends only the head. The caller must send shared properties (5.0) and payload after it.
  public func append(
    _ version: MQTTVersion, topic: RawSpan, sharedPropertySize: Int, payloadSize: Int, into buffer: inout ByteBuffer
  ) {
    precondition(
      (qos == .atMostOnce) == (packetIdentifier == 0),
      "QoS 1 and 2 need a packet identifier, and QoS 0 must not have one")
    precondition(qos != .atMostOnce || !isDuplicate, "QoS 0 must not have the DUP flag")
    precondition(
      version == .v5 || (topicAlias == 0 && subscriptionIdentifiers.isEmpty), "properties exist only in MQTT 5.0")
    precondition(!omitsTopic || topicAlias != 0, "the topic can be omitted only with a topic alias")
    let shared = version == .v5 ? sharedPropertySize : 0
    buffer.append(firstByte)
    buffer.append(
      variable: middleSize(version, topicSize: topic.byteCount, sharedPropertySize: shared) + shared + payloadSize)
    if omitsTopic { buffer.append(bigEndian: UInt16(0)) } else { buffer.append(field: topic) }
    if qos != .atMostOnce { buffer.append(bigEndian: packetIdentifier) }
    guard version == .v5 else { return }
    buffer.append(variable: ownPropertySize + shared)
    if topicAlias != 0 {
      buffer.append(MQTTPropertyIdentifier.topicAlias.rawValue)
      buffer.append(bigEndian: topicAlias)
    }
    for identifier in subscriptionIdentifiers {
      buffer.append(MQTTPropertyIdentifier.subscriptionIdentifier.rawValue)
      buffer.append(variable: Int(identifier))
    }
  }

  /// Appends a whole packet. `properties` are encoded without their length, and omitted before 5.0.
  public func append(
    _ version: MQTTVersion, topic: RawSpan, properties: RawSpan, payload: RawSpan, into buffer: inout ByteBuffer
  ) {
    append(
      version, topic: topic, sharedPropertySize: properties.byteCount, payloadSize: payload.byteCount, into: &buffer)
    if version == .v5 { buffer.append(properties) }
    buffer.append(payload)
  }

  /// Appends a whole packet. Slower than the other functions, because it encodes the properties first.
  public func append(
    _ version: MQTTVersion, topic: Bytes, payload: Bytes, properties: MQTTProperties = MQTTProperties(),
    into buffer: inout ByteBuffer
  ) {
    var encoded = ByteBuffer()
    properties.append(into: &encoded)
    append(version, topic: topic.bytes, properties: encoded.bytes, payload: payload.bytes, into: &buffer)
  }
}
