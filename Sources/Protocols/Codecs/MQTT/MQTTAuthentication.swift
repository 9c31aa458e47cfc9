public import Core

/// AUTH, which exists only in 5.0: one step of an enhanced authentication.
public struct MQTTAuthentication: MQTTOwnedPacket {
  public var reasonCode: MQTTReasonCode
  public var properties: MQTTProperties

  public init(_ reasonCode: MQTTReasonCode, properties: MQTTProperties = MQTTProperties()) {
    self.reasonCode = reasonCode
    self.properties = properties
  }

  public var type: MQTTPacketType { .authentication }

  /// An empty packet means success without properties (section 3.15.2.1). All others must contain the authentication
  /// method.
  static func decode(_ reader: inout MQTTFieldReader, _ rules: MQTTDecodeRules) throws(MQTTDecodeError)
    -> MQTTAuthentication
  {
    let isEmpty = reader.isAtEnd
    let (reasonCode, properties) = try MQTTReasonAndProperties.decode(&reader, of: .authentication, rules)
    guard isEmpty || properties.first(.authenticationMethod) != nil else { throw .authenticationMethodMissing }
    return MQTTAuthentication(reasonCode, properties: properties)
  }

  public func bodySize(_ version: MQTTVersion) -> Int {
    MQTTReasonAndProperties.size(reasonCode, properties)
  }

  public func appendBody(_ version: MQTTVersion, into buffer: inout ByteBuffer) {
    precondition(version == .v5, "AUTH exists only in MQTT 5.0")
    MQTTReasonAndProperties.append(reasonCode, properties, into: &buffer)
  }
}
