import Core

/// One property in the input: a number, or ranges of bytes.
public struct MQTTPropertyPart: Equatable, Sendable {
  public var identifier: MQTTPropertyIdentifier
  /// The value of a property that is a number.
  public var number: UInt32 = 0
  /// The name of a user property.
  public var name = 0..<0
  /// The range of a text, of binary data, or of the value of a user property.
  public var value = 0..<0

  init(_ identifier: MQTTPropertyIdentifier) { self.identifier = identifier }
}

/// Iterates over the properties of a packet without copying them, and rejects invalid ones.
///
/// Use it also to read properties again after decoding, such as `MQTTPublish.properties`.
public struct MQTTPropertyReader: ~Escapable {
  private var fields: MQTTFieldReader
  private let location: MQTTPropertyLocations
  private let userPropertyLimit: Int
  private var seen: UInt64 = 0
  private var userProperties = 0

  /// Creates a reader. `properties` is the range of the properties in `input`, without their length. `allowedLocation`
  /// is the type of the packet.
  @_lifetime(copy input)
  public init(
    _ input: RawSpan, _ properties: Range<Int>, of allowedLocation: MQTTPropertyLocations,
    limits: MQTTLimits = .standard
  ) {
    fields = MQTTFieldReader(input, properties)
    self.location = allowedLocation
    userPropertyLimit = limits.userProperties
  }

  /// Returns the next property, or nil if there is none.
  @_lifetime(self: copy self)
  public mutating func next() throws(MQTTDecodeError) -> MQTTPropertyPart? {
    guard !fields.isAtEnd else { return nil }
    // Identifiers are variable integers, but all existing ones have one byte.
    guard let identifier = MQTTPropertyIdentifier(rawValue: try fields.byte()) else { throw .unknownProperty }
    guard identifier.allowedLocations.contains(location) else { throw .propertyNotAllowed }
    try checkRepetition(identifier)
    var part = MQTTPropertyPart(identifier)
    switch identifier.form {
    case .bit:
      part.number = UInt32(try fields.byte())
      guard part.number <= 1 else { throw .propertyOutOfRange }
    case .two: part.number = UInt32(try fields.u16())
    case .four: part.number = try fields.u32()
    case .variable: part.number = UInt32(try fields.variableInteger())
    case .text: part.value = try fields.text()
    case .binary: part.value = try fields.binary()
    case .pair:
      part.name = try fields.text()
      part.value = try fields.text()
    }
    try validate(part)
    return part
  }

  /// Checks that a property does not occur too often. Only user properties can be repeated, and in a PUBLISH also
  /// subscription identifiers.
  @_lifetime(self: copy self)
  private mutating func checkRepetition(_ identifier: MQTTPropertyIdentifier) throws(MQTTDecodeError) {
    if identifier == .userProperty {
      userProperties += 1
      // A PUBLISH with too many is refused like any other message, which leaves its connection open.
      guard userProperties <= userPropertyLimit || location == .publish else { throw .tooManyUserProperties }
      return
    }
    let bit: UInt64 = 1 << UInt64(identifier.rawValue)
    guard seen & bit == 0 || (identifier == .subscriptionIdentifier && location == .publish) else {
      throw .repeatedProperty
    }
    seen |= bit
  }

  private func validate(_ part: MQTTPropertyPart) throws(MQTTDecodeError) {
    switch part.identifier {
    case .receiveMaximum, .maximumPacketSize, .subscriptionIdentifier:
      guard part.number != 0 else { throw .propertyOutOfRange }
    case .topicAlias:
      guard part.number != 0 else { throw .topicAliasZero }
    case .responseTopic:
      let name = fields.bytes.extracting(part.value)
      guard !name.isEmpty, !Filter.hasWildcard(name) else { throw .responseTopicInvalid }
    default: break
    }
  }
}
