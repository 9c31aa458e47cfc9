/// Limits for what a peer can send. Each limit has its own error and its own test.
public struct MQTTLimits: Equatable, Sendable {
  // Stored in small integers, because the decoder of every connection has a copy.
  private var packetBytes: UInt32
  private var connectBytes: UInt32
  private var filterCount: UInt16
  private var userPropertyCount: UInt16

  /// Creates limits. The default packet size is a message of 1 MiB plus 64 KiB for everything else in the packet.
  public init(
    maximumPacketSize: Int = (1 << 20) + (64 << 10), connectSize: Int = 256 << 10, filters: Int = 1024,
    userProperties: Int = 256
  ) {
    precondition(
      maximumPacketSize > 0 && connectSize > 0 && filters > 0 && userProperties >= 0, "all limits must be positive")
    packetBytes = UInt32(clamping: maximumPacketSize)
    connectBytes = UInt32(clamping: connectSize)
    filterCount = UInt16(clamping: filters)
    userPropertyCount = UInt16(clamping: userProperties)
  }

  /// The limits for clients of a server.
  public static let standard = MQTTLimits()

  /// The maximum size of a packet in bytes, including its fixed header, like Maximum Packet Size in 5.0. A larger
  /// packet is refused with 0x95 (packet too large).
  public var maximumPacketSize: Int { Int(packetBytes) }
  /// The maximum size of CONNECT in bytes. This limit is lower, because the client is not authenticated yet. The
  /// default fits a will, a user name and a password of 64 KiB each. A larger CONNECT is refused with 0x95.
  public var connectSize: Int { min(Int(connectBytes), Int(packetBytes)) }
  /// The maximum number of filters in a SUBSCRIBE or UNSUBSCRIBE, of reason codes in their responses, and of
  /// subscription identifiers in a PUBLISH. More are refused with 0x97 (quota exceeded).
  public var filters: Int { Int(filterCount) }
  /// The maximum number of user properties in a will, or in a packet other than PUBLISH. More are refused with 0x97.
  public var userProperties: Int { Int(userPropertyCount) }
}
