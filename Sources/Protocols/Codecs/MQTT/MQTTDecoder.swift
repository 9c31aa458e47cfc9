internal import Core

/// The result of decoding some input.
public enum MQTTStep: Equatable, Sendable {
  /// The decoder needs at least this many more bytes. Pass the bytes that it did not consume again.
  case needMore(atLeast: Int)
  /// A complete packet. The ranges in a PUBLISH refer to the input of this call.
  case packet(MQTTPacket)
  /// A message that exceeds the size limit, from a client before 5.0. The decoder has skipped its bytes. This is not an
  /// error, because the client would send the message again on every new connection.
  case tooLarge(MQTTQoS, packetIdentifier: UInt16)
  /// The peer violated the protocol. The decoder ignores everything after this.
  case failed(MQTTDecodeError)
  /// The connection has already ended with DISCONNECT or an error. The input is ignored.
  case finished
}

/// Decodes the packets of one connection.
///
/// The decoder stores no bytes. It decodes packets in place when they are complete. Packets that are too large are
/// rejected, or skipped, as soon as their fixed header arrives.
///
/// ```
///   server: connect ──CONNECT──▶ packets ──DISCONNECT or error──▶ finished
///   client:                      packets ──DISCONNECT or error──▶ finished
/// ```
public struct MQTTDecoder: Sendable {
  /// The limits for the peer.
  public internal(set) var limits: MQTTLimits
  /// The protocol version, or nil before CONNECT. It is known as soon as the version was read, even if the rest of
  /// CONNECT is invalid. For an unsupported version, it is the closest supported one, in which the client can be
  /// refused.
  public private(set) var version: MQTTVersion?
  private let role: MQTTRole
  private var isFinished = false
  /// The rest of a message that is too large and is being skipped.
  private var skippedMessage = SkippedMessage()

  private struct SkippedMessage {
    var remaining: UInt32 = 0
    var packetIdentifier: UInt16 = 0
    var qos = MQTTQoS.atMostOnce
  }

  /// Whether the decoder is skipping a message. The client is then alive, even though no packet is complete.
  public var isSkipping: Bool { skippedMessage.remaining > 0 }

  /// Creates a decoder for a server. It learns the version from CONNECT and accepts no other packet before.
  public init(serverWith limits: MQTTLimits = .standard) {
    role = .server
    self.limits = limits
  }

  /// Creates a decoder for a client, which knows its version.
  public init(client version: MQTTVersion, limits: MQTTLimits = .standard) {
    role = .client
    self.version = version
    self.limits = limits
  }

  /// Decodes input from `offset` and advances `offset` past the consumed bytes. The decoder does not need them again.
  public mutating func next(_ input: RawSpan, _ offset: inout Int) -> MQTTStep {
    guard !isFinished else {
      offset = input.byteCount
      return .finished
    }
    do {
      return try step(input, &offset)
    } catch {
      isFinished = true
      offset = input.byteCount
      return .failed(error)
    }
  }

  private mutating func step(_ input: RawSpan, _ offset: inout Int) throws(MQTTDecodeError) -> MQTTStep {
    if isSkipping { return skip(input, &offset) }
    let header = try MQTTFixedHeader.read(input, at: offset, role: role, version: version, limits: limits)
    // Every packet has at least two bytes.
    guard let header else { return .needMore(atLeast: max(1, 2 - (input.byteCount - offset))) }
    let start = offset + header.size
    let end = start + header.remaining
    if header.isTooLarge { return try beginSkipping(header, input, from: start, &offset) }
    guard end <= input.byteCount else { return .needMore(atLeast: end - input.byteCount) }
    var reader = MQTTFieldReader(input, start..<end)
    let packet = try decode(header, &reader)
    guard reader.isAtEnd else { throw .trailingBytes }
    offset = end
    if header.type == .disconnect { isFinished = true }
    return .packet(packet)
  }

  /// Waits for the topic and the packet identifier. The bytes after them are not stored.
  private mutating func beginSkipping(
    _ header: MQTTFixedHeader, _ input: RawSpan, from start: Int, _ offset: inout Int
  ) throws(MQTTDecodeError) -> MQTTStep {
    guard input.byteCount >= start + 2 else { return .needMore(atLeast: start + 2 - input.byteCount) }
    guard let qos = MQTTQoS(rawValue: (header.flags & MQTTFixedHeader.qosFlags) >> 1) else { throw .publishQoSThree }
    let topicLength = Int(input.byte(at: start)) << 8 | Int(input.byte(at: start + 1))
    let fieldsSize = 2 + topicLength + (qos == .atMostOnce ? 0 : 2)
    guard fieldsSize <= header.remaining else { throw .truncated }
    guard input.byteCount >= start + fieldsSize else { return .needMore(atLeast: start + fieldsSize - input.byteCount) }
    var identifier: UInt16 = 0
    if qos != .atMostOnce {
      let identifierStart = start + 2 + topicLength
      identifier = UInt16(input.byte(at: identifierStart)) << 8 | UInt16(input.byte(at: identifierStart + 1))
      guard identifier != 0 else { throw .packetIdentifierZero }
    }
    skippedMessage = SkippedMessage(
      remaining: UInt32(header.size + header.remaining), packetIdentifier: identifier, qos: qos)
    return skip(input, &offset)
  }

  private mutating func skip(_ input: RawSpan, _ offset: inout Int) -> MQTTStep {
    let count = min(Int(skippedMessage.remaining), input.byteCount - offset)
    offset += count
    skippedMessage.remaining -= UInt32(count)
    guard skippedMessage.remaining == 0 else { return .needMore(atLeast: 1) }
    return .tooLarge(skippedMessage.qos, packetIdentifier: skippedMessage.packetIdentifier)
  }

  private mutating func decode(_ header: MQTTFixedHeader, _ reader: inout MQTTFieldReader) throws(MQTTDecodeError)
    -> MQTTPacket
  {
    if let version {
      return try MQTTPacket.decode(header, &reader, MQTTDecodeRules(role: role, version: version, limits: limits))
    }
    return .connect(
      try MQTTConnect.decode(
        &reader, isLengthMinimal: header.hasMinimalLength, role: role, limits: limits, version: &version))
  }
}
