public import Core

/// DISCONNECT, the last packet of a connection. Before 5.0, only clients send it, and it has no content.
public struct MQTTDisconnect: MQTTOwnedPacket {
  public var reasonCode: MQTTReasonCode
  public var properties: MQTTProperties

  public init(_ reasonCode: MQTTReasonCode = .success, properties: MQTTProperties = MQTTProperties()) {
    self.reasonCode = reasonCode
    self.properties = properties
  }

  public var type: MQTTPacketType { .disconnect }

  static func decode(_ reader: inout MQTTFieldReader, _ rules: MQTTDecodeRules) throws(MQTTDecodeError)
    -> MQTTDisconnect
  {
    guard rules.version == .v5 else { return MQTTDisconnect() }
    let (reasonCode, properties) = try MQTTReasonAndProperties.decode(&reader, of: .disconnect, rules)
    guard rules.role == .server || properties.first(.sessionExpiry) == nil else { throw .sessionExpiryFromServer }
    return MQTTDisconnect(reasonCode, properties: properties)
  }

  public func bodySize(_ version: MQTTVersion) -> Int {
    version == .v5 ? MQTTReasonAndProperties.size(reasonCode, properties) : 0
  }

  public func appendBody(_ version: MQTTVersion, into buffer: inout ByteBuffer) {
    if version == .v5 { MQTTReasonAndProperties.append(reasonCode, properties, into: &buffer) }
  }
}
