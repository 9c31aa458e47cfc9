public import Core

/// Any packet. Each type has its own struct, except that the four acknowledgements for QoS 1 and 2 share one, and pings
/// have no content.
public enum MQTTPacket: Equatable, Sendable {
  // Indirect, because CONNECT occurs only once and would make all other cases larger.
  indirect case connect(MQTTConnect)
  case connectAck(MQTTConnectAck)
  case publish(MQTTPublish)
  case deliveryAck(MQTTDeliveryAck)
  case subscribe(MQTTSubscribe)
  case subscribeAck(MQTTSubscribeAck)
  case unsubscribe(MQTTUnsubscribe)
  case unsubscribeAck(MQTTUnsubscribeAck)
  case pingRequest
  case pingResponse
  case disconnect(MQTTDisconnect)
  case authentication(MQTTAuthentication)

  /// Appends the packet. The ranges of a PUBLISH refer to `source`. A CONNECT is encoded in its own version.
  public func append(_ version: MQTTVersion, from source: RawSpan, into buffer: inout ByteBuffer) {
    switch self {
    case .connect(let packet): packet.append(into: &buffer)
    case .connectAck(let packet): packet.append(version, into: &buffer)
    case .publish(let packet): packet.append(version, from: source, into: &buffer)
    case .deliveryAck(let packet): packet.append(version, into: &buffer)
    case .subscribe(let packet): packet.append(version, into: &buffer)
    case .subscribeAck(let packet): packet.append(version, into: &buffer)
    case .unsubscribe(let packet): packet.append(version, into: &buffer)
    case .unsubscribeAck(let packet): packet.append(version, into: &buffer)
    case .pingRequest: MQTTPacket.appendPing(.pingRequest, into: &buffer)
    case .pingResponse: MQTTPacket.appendPing(.pingResponse, into: &buffer)
    case .disconnect(let packet): packet.append(version, into: &buffer)
    case .authentication(let packet): packet.append(version, into: &buffer)
    }
  }

  private static func appendPing(_ type: MQTTPacketType, into buffer: inout ByteBuffer) {
    buffer.append(type.firstByte)
    buffer.append(0)
  }

  static func decode(
    _ header: MQTTFixedHeader, _ reader: inout MQTTFieldReader, _ rules: MQTTDecodeRules
  ) throws(MQTTDecodeError) -> MQTTPacket {
    switch header.type {
    case .publish: .publish(try MQTTPublish.decode(&reader, flags: header.flags, rules))
    case .publishAck: .deliveryAck(try MQTTDeliveryAck.decode(.acknowledged, &reader, rules))
    case .publishReceived: .deliveryAck(try MQTTDeliveryAck.decode(.received, &reader, rules))
    case .publishRelease: .deliveryAck(try MQTTDeliveryAck.decode(.release, &reader, rules))
    case .publishComplete: .deliveryAck(try MQTTDeliveryAck.decode(.complete, &reader, rules))
    case .subscribe: .subscribe(try MQTTSubscribe.decode(&reader, rules))
    case .subscribeAck: .subscribeAck(try MQTTSubscribeAck.decode(&reader, rules))
    case .unsubscribe: .unsubscribe(try MQTTUnsubscribe.decode(&reader, rules))
    case .unsubscribeAck: .unsubscribeAck(try MQTTUnsubscribeAck.decode(&reader, rules))
    case .pingRequest: .pingRequest
    case .pingResponse: .pingResponse
    case .connectAck: .connectAck(try MQTTConnectAck.decode(&reader, rules))
    case .disconnect: .disconnect(try MQTTDisconnect.decode(&reader, rules))
    case .authentication: .authentication(try MQTTAuthentication.decode(&reader, rules))
    case .connect: preconditionFailure("MQTTConnect.decode decodes CONNECT")
    }
  }
}

/// The rules for decoding the content of a packet.
struct MQTTDecodeRules {
  let role: MQTTRole
  let version: MQTTVersion
  let limits: MQTTLimits
}

/// A packet that owns its fields: all types except PUBLISH and the pings.
public protocol MQTTOwnedPacket: Equatable, Sendable {
  var type: MQTTPacketType { get }
  /// The properties. Encoded only in 5.0.
  var properties: MQTTProperties { get set }
  /// The size of the packet without its fixed header, in bytes.
  func bodySize(_ version: MQTTVersion) -> Int
  /// Appends the packet without its fixed header.
  func appendBody(_ version: MQTTVersion, into buffer: inout ByteBuffer)
  /// Appends the packet.
  func append(_ version: MQTTVersion, into buffer: inout ByteBuffer)
}

extension MQTTOwnedPacket {
  /// The size of the packet in bytes, as Maximum Packet Size counts it.
  public func encodedSize(_ version: MQTTVersion) -> Int {
    let size = bodySize(version)
    return 1 + MQTTVariableInteger.size(of: size) + size
  }

  public func append(_ version: MQTTVersion, into buffer: inout ByteBuffer) {
    appendPacket(version, into: &buffer)
  }

  func appendPacket(_ version: MQTTVersion, into buffer: inout ByteBuffer) {
    let size = bodySize(version)
    buffer.append(type.firstByte)
    buffer.append(variable: size)
    let start = buffer.count
    appendBody(version, into: &buffer)
    assert(buffer.count == start + size, "bodySize must return the size that appendBody writes")
  }

  /// Returns the packet without its user properties, and if necessary without its reason string, if it would exceed the
  /// peer's maximum packet size ([MQTT-3.2.2-19] and the same rule for other responses). A packet that is still too
  /// large must not be sent.
  public func fitted(to maximumPacketSize: Int, _ version: MQTTVersion) -> Self {
    guard version == .v5, !properties.isEmpty, encodedSize(version) > maximumPacketSize else { return self }
    var fitted = self
    fitted.properties.set(.userProperty, nil)
    if fitted.encodedSize(version) > maximumPacketSize { fitted.properties.set(.reasonString, nil) }
    return fitted
  }
}
