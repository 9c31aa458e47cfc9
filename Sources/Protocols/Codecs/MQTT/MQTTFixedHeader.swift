import Core

/// The fixed header at the start of every packet: type, flags and length.
struct MQTTFixedHeader {
  static let duplicateFlag: UInt8 = 0b1000
  static let atLeastOnceFlag: UInt8 = 0b0010
  static let qosFlags: UInt8 = 0b0110
  static let retainFlag: UInt8 = 0b0001

  let type: MQTTPacketType
  let flags: UInt8
  /// The number of bytes after the header.
  let remaining: Int
  /// The size of the header itself.
  let size: Int
  /// Whether the length is in its shortest form. This is mandatory in 5.0, but not in 3.1.1.
  let hasMinimalLength: Bool
  /// Whether this is a message that exceeds the size limit, from a client that cannot receive an error.
  let isTooLarge: Bool

  /// Reads the header at `at`. Returns nil if it is incomplete.
  ///
  /// Each error is thrown at the first byte that proves it, so that nothing is buffered for an invalid packet.
  /// `version` is nil before CONNECT.
  static func read(
    _ input: RawSpan, at: Int, role: MQTTRole, version: MQTTVersion?, limits: MQTTLimits
  ) throws(MQTTDecodeError) -> MQTTFixedHeader? {
    let available = input.byteCount - at
    guard available > 0 else { return nil }
    let first = input.byte(at: at)
    let flags = first & 0x0f
    guard let type = MQTTPacketType(rawValue: first >> 4) else {
      throw version == nil ? .connectExpected : .reservedPacketType
    }
    try validate(type, flags, role, version)

    var remaining = 0
    var size = 1
    var byte: UInt8
    repeat {
      guard size < available else { return nil }
      byte = input.byte(at: at + size)
      remaining |= Int(byte & 0x7f) << (7 * (size - 1))
      size += 1
      guard byte < 0x80 || size <= MQTTVariableInteger.maximumSize else { throw .lengthTooLong }
    } while byte >= 0x80
    // Before the version is known, `MQTTConnect` checks this.
    let isMinimal = byte != 0 || size == 2
    guard isMinimal || version != .v5 else { throw .variableIntegerNotMinimal }
    let isTooLarge = remaining + size > (version == nil ? limits.connectSize : limits.maximumPacketSize)
    let canBeReported = type != .publish || role == .client || version == nil || version == .v5
    guard !isTooLarge || !canBeReported else { throw .packetTooLarge }
    if let version, let longest = type.maximumBodySize(version), remaining > longest { throw .trailingBytes }
    return MQTTFixedHeader(
      type: type, flags: flags, remaining: remaining, size: size, hasMinimalLength: isMinimal, isTooLarge: isTooLarge)
  }

  private static func validate(
    _ type: MQTTPacketType, _ flags: UInt8, _ role: MQTTRole, _ version: MQTTVersion?
  ) throws(MQTTDecodeError) {
    guard let version else {
      guard type == .connect else { throw .connectExpected }
      guard flags == 0 else { throw .reservedFlags }
      return
    }
    guard type != .authentication || version == .v5 else { throw .reservedPacketType }
    if type == .publish {
      guard flags & qosFlags != qosFlags else { throw .publishQoSThree }
      guard flags & qosFlags != 0 || flags & duplicateFlag == 0 else { throw .duplicateWithoutQoS }
      return
    }
    // MQTT 3.1 sends these three packet types with QoS 1 and sets the DUP flag when it repeats them.
    let mayRepeat = version == .v31 && type.fixedFlags != 0
    guard flags & (mayRepeat ? ~duplicateFlag : 0xff) == type.fixedFlags else { throw .reservedFlags }
    guard type.isSent(to: role, version) else { throw .wrongDirection }
    guard type != .connect else { throw .secondConnect }
  }
}
