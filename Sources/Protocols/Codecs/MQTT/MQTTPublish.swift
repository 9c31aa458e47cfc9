public import Core

/// A decoded PUBLISH packet, as ranges of the input. Nothing is copied.
///
/// To encode a message, use `MQTTPublishHead`, which accepts parts from anywhere.
public struct MQTTPublish: Equatable, Sendable {
  public var qos = MQTTQoS.atMostOnce
  public var isDuplicate = false
  public var isRetained = false
  /// Whether the payload is marked as UTF-8. This is not validated yet.
  public var isPayloadText = false
  /// The packet identifier, or 0 for QoS 0.
  public var packetIdentifier: UInt16 = 0
  /// The topic alias, or 0 if there is none.
  public var topicAlias: UInt16 = 0
  /// The message expiry in seconds.
  public var messageExpiry: UInt32?

  // Stored in small integers, because every `MQTTPacket` is as large as this type and is copied often.
  private var storedUserPropertyCount: UInt16 = 0
  private var storedSubscriptionIdentifierCount: UInt16 = 0
  private var topicRange = CompactRange(0..<0)
  private var propertyRange = CompactRange(0..<0)
  private var payloadRange = CompactRange(0..<0)
  private var contentTypeRange = CompactRange(nil)
  private var responseTopicRange = CompactRange(nil)
  private var correlationDataRange = CompactRange(nil)

  /// The range of the topic. Empty if the topic alias replaces it. The text is valid UTF-8, but `Topic` must check
  /// whether it is a valid topic.
  public var topic: Range<Int> {
    get { topicRange.range }
    set { topicRange = CompactRange(newValue) }
  }
  /// The range of all properties without their length. Read them with `MQTTPropertyReader`. Empty before 5.0.
  public var properties: Range<Int> {
    get { propertyRange.range }
    set { propertyRange = CompactRange(newValue) }
  }
  public var payload: Range<Int> {
    get { payloadRange.range }
    set { payloadRange = CompactRange(newValue) }
  }

  // The values of some properties, so that only user properties need a second pass.
  public var contentType: Range<Int>? { contentTypeRange.optional }
  public var responseTopic: Range<Int>? { responseTopicRange.optional }
  public var correlationData: Range<Int>? { correlationDataRange.optional }
  /// At most 65,535, even if there are more.
  public var userPropertyCount: Int { Int(storedUserPropertyCount) }
  /// The number of subscription identifiers, which only servers send.
  public var subscriptionIdentifierCount: Int { Int(storedSubscriptionIdentifierCount) }

  /// An optional range in half the memory.
  private struct CompactRange: Equatable, Sendable {
    private static let none = UInt32.max
    var start: UInt32
    var count: UInt32

    @inline(__always) init(_ range: Range<Int>?) {
      start = range.map { UInt32($0.lowerBound) } ?? CompactRange.none
      count = range.map { UInt32($0.count) } ?? 0
    }

    /// Empty ranges stay at 0.
    @inline(__always) func moved(by distance: Int) -> CompactRange {
      if count == 0 { return start == CompactRange.none ? self : CompactRange(0..<0) }
      return CompactRange(range.lowerBound + distance..<range.upperBound + distance)
    }

    @inline(__always) var range: Range<Int> { Int(start)..<Int(start) + Int(count) }
    @inline(__always) var optional: Range<Int>? { start == CompactRange.none ? nil : range }
  }

  public init() {}

  /// Returns the same packet with all ranges moved by `distance`.
  func moved(by distance: Int) -> MQTTPublish {
    var moved = self
    moved.topicRange = topicRange.moved(by: distance)
    moved.propertyRange = propertyRange.moved(by: distance)
    moved.payloadRange = payloadRange.moved(by: distance)
    moved.contentTypeRange = contentTypeRange.moved(by: distance)
    moved.responseTopicRange = responseTopicRange.moved(by: distance)
    moved.correlationDataRange = correlationDataRange.moved(by: distance)
    return moved
  }

  static func decode(
    _ reader: inout MQTTFieldReader, flags: UInt8, _ rules: MQTTDecodeRules
  ) throws(MQTTDecodeError) -> MQTTPublish {
    var publish = MQTTPublish()
    guard let qos = MQTTQoS(rawValue: (flags & MQTTFixedHeader.qosFlags) >> 1) else { throw .publishQoSThree }
    publish.qos = qos
    publish.isDuplicate = flags & MQTTFixedHeader.duplicateFlag != 0
    publish.isRetained = flags & MQTTFixedHeader.retainFlag != 0
    publish.topic = try reader.text()
    if qos != .atMostOnce { publish.packetIdentifier = try reader.packetIdentifier() }
    if rules.version == .v5 {
      try publish.readProperties(&reader, rules)
      guard !publish.topic.isEmpty || publish.topicAlias != 0 else { throw .topicMissing }
    }
    publish.payload = try reader.skip(reader.remaining)
    return publish
  }

  private mutating func readProperties(_ reader: inout MQTTFieldReader, _ rules: MQTTDecodeRules)
    throws(MQTTDecodeError)
  {
    let length = try reader.variableInteger()
    properties = try reader.skip(length)
    guard length > 0 else { return }
    var parts = MQTTPropertyReader(reader.bytes, properties, of: .publish, limits: rules.limits)
    while let part = try parts.next() {
      switch part.identifier {
      case .payloadFormat: isPayloadText = part.number == 1
      case .messageExpiry: messageExpiry = part.number
      case .contentType: contentTypeRange = CompactRange(part.value)
      case .responseTopic: responseTopicRange = CompactRange(part.value)
      case .correlationData: correlationDataRange = CompactRange(part.value)
      case .topicAlias: topicAlias = UInt16(part.number)
      case .userProperty: if storedUserPropertyCount < .max { storedUserPropertyCount += 1 }
      case .subscriptionIdentifier:
        guard rules.role == .client else { throw .subscriptionIdentifierFromClient }
        // There is one for each matching subscription.
        guard storedSubscriptionIdentifierCount < rules.limits.filters else { throw .tooManyFilters }
        storedSubscriptionIdentifierCount += 1
      default: preconditionFailure("the property reader must reject \(part.identifier) in a PUBLISH")
      }
    }
  }

  /// Appends the packet as it was received. The ranges refer to `source`. Before 5.0, properties are omitted.
  public func append(_ version: MQTTVersion, from source: RawSpan, into buffer: inout ByteBuffer) {
    // The properties are copied completely, including topic alias and subscription identifiers.
    let head = MQTTPublishHead(
      qos: qos, isDuplicate: isDuplicate, isRetained: isRetained, packetIdentifier: packetIdentifier)
    head.append(
      version, topic: source.extracting(topic), properties: source.extracting(properties),
      payload: source.extracting(payload), into: &buffer)
  }
}
