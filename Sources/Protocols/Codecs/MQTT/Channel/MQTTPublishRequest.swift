public import Core

/// A user property: a name and a value.
public struct MQTTUserProperty: Hashable, Sendable {
  public var name: Bytes
  public var value: Bytes

  public init(_ name: Bytes, _ value: Bytes) {
    self.name = name
    self.value = value
  }
}

/// A message from a client. It has its own copy of the bytes, and topic, payload and properties are slices of this
/// copy.
public struct MQTTPublishRequest: Sendable {
  /// Pass the ticket to `published` exactly once, for every QoS.
  public let ticket: MQTTTicket
  private let topicOfAlias: Bytes?
  private let body: Bytes
  private let publish: MQTTPublish

  /// Creates a request. The ranges in `publish` refer to `input`.
  init(_ ticket: MQTTTicket, _ publish: MQTTPublish, in input: RawSpan, topic resolved: Bytes?) {
    self.ticket = ticket
    // Topic, properties and payload are adjacent, with few other bytes between them.
    let start = publish.topic.lowerBound
    body = Bytes(copying: input.extracting(start..<publish.payload.upperBound))
    self.publish = publish.moved(by: -start)
    topicOfAlias = resolved
  }

  /// The validated topic. A topic alias is already resolved.
  public var topic: Bytes { topicOfAlias ?? body.slice(publish.topic) }
  /// Whether the message has only a topic and a payload, like most.
  public var isPlain: Bool { publish.properties.isEmpty && topicOfAlias == nil && !publish.isRetained }
  public var payloadCount: Int { publish.payload.count }

  /// Passes on the topic and the payload of a plain message.
  @inline(__always) public func withTopicAndPayload<R>(_ use: (RawSpan, RawSpan) -> R)
    -> R
  {
    let all = body.bytes
    return use(all.extracting(publish.topic), all.extracting(publish.payload))
  }

  public var qos: MQTTQoS { publish.qos }
  public var isRetained: Bool { publish.isRetained }
  /// Whether the client marked the message as possibly sent before. Do not use this to detect duplicates: for QoS 2,
  /// the channel has already removed them.
  public var isDuplicate: Bool { publish.isDuplicate }
  /// The packet identifier, or 0 for QoS 0.
  public var packetIdentifier: UInt16 { publish.packetIdentifier }
  public var payload: Bytes { body.slice(publish.payload) }
  /// Whether the payload is marked as UTF-8. If so, it has been validated.
  public var isPayloadText: Bool { publish.isPayloadText }
  /// The message expiry in seconds.
  public var messageExpiry: UInt32? { publish.messageExpiry }
  public var contentType: Bytes? { publish.contentType.map { body.slice($0) } }
  public var responseTopic: Bytes? { publish.responseTopic.map { body.slice($0) } }
  public var correlationData: Bytes? { publish.correlationData.map { body.slice($0) } }
  public var userPropertyCount: Int { publish.userPropertyCount }

  /// The user properties in their order ([MQTT-3.3.2-18]).
  public var userProperties: [MQTTUserProperty] {
    guard publish.userPropertyCount > 0 else { return [] }
    var found: [MQTTUserProperty] = []
    found.reserveCapacity(publish.userPropertyCount)
    var parts = MQTTPropertyReader(body.bytes, publish.properties, of: .publish)
    do {
      while let part = try parts.next() {
        guard part.identifier == .userProperty else { continue }
        found.append(MQTTUserProperty(body.slice(part.name), body.slice(part.value)))
      }
    } catch {
      preconditionFailure("the decoder must reject invalid properties: \(error)")
    }
    return found
  }
}
