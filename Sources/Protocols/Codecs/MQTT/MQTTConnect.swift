public import Core

/// CONNECT: the client's version, identity, credentials and will.
public struct MQTTConnect: MQTTOwnedPacket {
  public var version: MQTTVersion
  /// Clean Start in 5.0, Clean Session in earlier versions.
  public var isCleanStart = true
  /// Whether the client is another broker. Before 5.0, Mosquitto and others say so in the highest bit of the protocol level.
  public var isBridge = false
  /// The keep-alive interval in seconds, or 0 for none.
  public var keepAlive: UInt16 = 0
  /// The client identifier in UTF-8. Compared byte by byte, like all texts in this module. If it is empty, the server
  /// generates one or refuses the client.
  public var clientIdentifier: Bytes
  public var will: MQTTWill?
  public var userName: Bytes?
  public var password: Bytes?
  public var properties = MQTTProperties()

  public init(_ version: MQTTVersion, clientIdentifier: Bytes) {
    self.version = version
    self.clientIdentifier = clientIdentifier
  }

  public var type: MQTTPacketType { .connect }

  private static var bridgeBit: UInt8 { 0x80 }

  enum Flag {
    static let reserved: UInt8 = 0x01
    static let cleanStart: UInt8 = 0x02
    static let will: UInt8 = 0x04
    static let willQoSShift: UInt8 = 3
    static let willQoS: UInt8 = 0x18
    static let willRetain: UInt8 = 0x20
    static let password: UInt8 = 0x40
    static let userName: UInt8 = 0x80
  }
}

extension MQTTConnect {
  /// Decodes the body. Sets `version` as soon as it is known, so that later errors can be reported in this version. For
  /// an unsupported version, it is the closest supported one.
  static func decode(
    _ reader: inout MQTTFieldReader, isLengthMinimal: Bool, role: MQTTRole, limits: MQTTLimits,
    version: inout MQTTVersion?
  ) throws(MQTTDecodeError) -> MQTTConnect {
    let (decodedVersion, isBridge) = try readVersion(&reader, &version)
    let isLenient = decodedVersion == .v31
    guard isLengthMinimal || decodedVersion != .v5 else { throw .variableIntegerNotMinimal }
    let rules = MQTTDecodeRules(role: role, version: decodedVersion, limits: limits)
    let flags = try reader.byte()
    guard flags & Flag.reserved == 0 else { throw .connectReservedFlag }
    let hasWill = flags & Flag.will != 0
    guard hasWill || flags & (Flag.willQoS | Flag.willRetain) == 0 else { throw .willFlagsWithoutWill }
    let willQoS = MQTTQoS(rawValue: (flags & Flag.willQoS) >> Flag.willQoSShift)
    guard willQoS != nil || !hasWill else { throw .willQoSThree }
    let hasName = flags & Flag.userName != 0
    let hasPassword = flags & Flag.password != 0
    guard hasName || !hasPassword || decodedVersion == .v5 else { throw .passwordWithoutUserName }

    var connect = MQTTConnect(decodedVersion, clientIdentifier: Bytes())
    connect.isCleanStart = flags & Flag.cleanStart != 0
    connect.isBridge = isBridge
    connect.keepAlive = try reader.u16()
    connect.properties = try MQTTProperties.decode(&reader, of: .connect, rules)
    if connect.properties.first(.authenticationData) != nil, connect.properties.first(.authenticationMethod) == nil {
      throw .authenticationDataWithoutMethod
    }
    connect.clientIdentifier = reader.copy(try reader.text())
    if hasWill, let willQoS {
      connect.will = try MQTTWill.decode(&reader, qos: willQoS, isRetained: flags & Flag.willRetain != 0, rules)
    }
    // In 3.1, the length of the packet takes precedence over the flags. A missing field is not an error.
    if hasName, !(isLenient && reader.isAtEnd) { connect.userName = reader.copy(try reader.text()) }
    if hasPassword, !(isLenient && reader.isAtEnd) { connect.password = reader.copy(try reader.binary()) }
    return connect
  }

  private static func readVersion(
    _ reader: inout MQTTFieldReader, _ version: inout MQTTVersion?
  ) throws(MQTTDecodeError) -> (MQTTVersion, isBridge: Bool) {
    let name = try reader.binary()
    let isOld = reader.bytes.extracting(name).isEqual(to: MQTTVersion.v31.protocolName)
    guard isOld || reader.bytes.extracting(name).isEqual(to: MQTTVersion.v5.protocolName) else {
      throw .unknownProtocolName
    }
    let level = try reader.byte()
    let isBridge = level & bridgeBit != 0
    if let decodedVersion = MQTTVersion(rawValue: level & ~bridgeBit), (decodedVersion == .v31) == isOld,
      !isBridge || decodedVersion != .v5
    {
      version = decodedVersion
      return (decodedVersion, isBridge)
    }
    version = isOld ? .v31 : level > MQTTVersion.v5.rawValue && level < 0x80 ? .v5 : .v311
    throw .unsupportedVersion
  }

  private var flags: UInt8 {
    var flags: UInt8 = isCleanStart ? Flag.cleanStart : 0
    if let will {
      flags |= Flag.will | will.qos.rawValue << Flag.willQoSShift | (will.isRetained ? Flag.willRetain : 0)
    }
    if userName != nil { flags |= Flag.userName }
    if password != nil { flags |= Flag.password }
    return flags
  }

  /// Appends the packet in its own version.
  public func append(into buffer: inout ByteBuffer) {
    append(version, into: &buffer)
  }

  /// The size in the packet's own version. The parameter is ignored.
  public func bodySize(_: MQTTVersion) -> Int {
    var size = 2 + version.protocolName.utf8CodeUnitCount + 1 + 1 + 2 + 2 + clientIdentifier.count
    if version == .v5 { size += properties.fieldSize }
    if let will { size += will.encodedSize(version) }
    if let userName { size += 2 + userName.count }
    if let password { size += 2 + password.count }
    return size
  }

  public func appendBody(_: MQTTVersion, into buffer: inout ByteBuffer) {
    buffer.append(field: version.protocolName)
    buffer.append(version.rawValue | (isBridge ? Self.bridgeBit : 0))
    buffer.append(flags)
    buffer.append(bigEndian: keepAlive)
    if version == .v5 { properties.appendField(into: &buffer) }
    buffer.append(field: clientIdentifier)
    will?.append(version, into: &buffer)
    if let userName { buffer.append(field: userName) }
    if let password { buffer.append(field: password) }
  }
}
