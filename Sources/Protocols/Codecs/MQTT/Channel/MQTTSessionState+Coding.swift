public import Core

/// The reason why bytes cannot be decoded as a session.
public enum MQTTSessionDecodeError: FieldReaderError, Equatable {
  case truncated
  case unknownVersion
  case trailingBytes
  /// A value that no session contains: a QoS of 3, an identifier of 0, or a duplicate.
  case invalidValue
}

/// The encoding of a session's subscriptions, little-endian: the version and the count, and for each subscription u32
/// identifier, u8 options, u16 length and the filter.
extension MQTTSessionState {
  /// The version, which is the first byte.
  static let codingVersion: UInt8 = 1
  /// The maximum number of subscriptions to decode. No channel has more.
  public static let maximumSubscriptions = 1 << 20

  public static func encode(_ subscriptions: [Subscription], into buffer: inout ByteBuffer) {
    buffer.append(codingVersion)
    buffer.append(littleEndian: UInt32(subscriptions.count))
    for held in subscriptions {
      buffer.append(littleEndian: held.identifier)
      buffer.append(held.subscription.options(.v5))
      buffer.append(littleEndian: UInt16(held.subscription.filter.count))
      buffer.append(held.subscription.filter.bytes)
    }
  }

  /// Decodes the output of `encode`. Rejects everything else.
  public static func subscriptions(decoding bytes: RawSpan) throws(MQTTSessionDecodeError) -> [Subscription] {
    var reader = FieldReader<MQTTSessionDecodeError>(bytes)
    guard try reader.u8() == codingVersion else { throw .unknownVersion }
    let count = Int(try reader.u32())
    // Each subscription needs at least seven bytes.
    guard count <= maximumSubscriptions, count * 7 <= reader.remaining else { throw .truncated }
    var subscriptions: [Subscription] = []
    subscriptions.reserveCapacity(count)
    var filters = Set<Bytes>()
    for _ in 0..<count {
      let identifier = try reader.u32()
      guard identifier <= MQTTVariableInteger.maximum else { throw .invalidValue }
      let options = try reader.u8()
      let filter = Bytes(copying: reader.bytes.extracting(try reader.skip(Int(try reader.u16()))))
      guard filters.insert(filter).inserted else { throw .invalidValue }
      do {
        subscriptions.append(Subscription(try MQTTSubscription(filter, options: options, .v5), identifier: identifier))
      } catch {
        throw .invalidValue
      }
    }
    guard reader.isAtEnd else { throw .trailingBytes }
    return subscriptions
  }
}
