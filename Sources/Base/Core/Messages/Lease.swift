/// How long the producer of a topic may send nothing. After that, the shard's leader closes the topic with a message of
/// the type `failed`.
///
/// It is encoded as the properties of a record: the byte 3, and the milliseconds as u32.
public struct Lease: Sendable, Hashable {
  public static let bounds = TimeSpan.seconds(1)...TimeSpan.seconds(3600)
  /// The default of 20 s gives a producer time to notice that its node hangs, and to renew the lease through another
  /// node.
  public static let standard = Lease(milliseconds: 20_000)
  /// The event type of the last message, if the lease runs out. Producers use it too, so readers need to know only one.
  public static let failedType = "failed"

  @usableFromInline static let layout: UInt8 = 3
  @usableFromInline static let encodedLength = 5

  public let milliseconds: UInt32

  public init(milliseconds: UInt32) { self.milliseconds = milliseconds }

  /// Returns nil if the time is outside `bounds`.
  public init?(_ span: TimeSpan) {
    guard Lease.bounds.contains(span) else { return nil }
    milliseconds = UInt32(span.milliseconds)
  }

  /// The lease in a record; nil if there is none.
  @inlinable @inline(__always) public init?(in record: RecordView) {
    let field = record.properties
    let properties = field.bytes
    guard properties.byteCount == Lease.encodedLength, properties.byte(at: 0) == Lease.layout else { return nil }
    self.init(milliseconds: properties.littleEndian(UInt32.self, at: 1))
  }

  public var span: TimeSpan { .milliseconds(Int(milliseconds)) }
  /// 25 % of the lease, so that several renewals can fail before the lease expires.
  public var renewalInterval: TimeSpan { .milliseconds(Int(milliseconds) / 4) }

  @usableFromInline func encode(at start: UnsafeMutableRawPointer) {
    start.storeBytes(of: Lease.layout, as: UInt8.self)
    start.storeBytes(of: milliseconds.littleEndian, toByteOffset: 1, as: UInt32.self)
  }
}
