public import Core

/// The key that an edge gives to a message that has none.
///
/// It consists of a zero byte, with which no publisher's key begins, a random number that the edge chose at its start,
/// and the number of the message at this edge. The number tells in which order the edge received messages that are
/// stored in different shards.
///
/// It is also the idempotency key with which the edge can send the record again without creating a duplicate.
///
/// With access control, it begins with its `Owner`, as every key of a publisher does. `RecordView.messageKey` removes
/// it again.
public struct EdgeKey: Sendable {
  @inlinable static var mark: UInt8 { 0 }
  @inlinable public static var length: Int { 17 }

  private let edge: UInt64
  private var number: UInt64 = 0

  /// `edge` must be a new random number for every start of every event loop.
  public init(edge: UInt64) { self.edge = edge }

  /// Passes the next key to `body`. The key is valid only during the call.
  @inline(__always) public mutating func withNext<T>(_ body: (UnsafeRawBufferPointer) -> T) -> T {
    number += 1
    return EdgeKey.withKey(edge: edge, number: number, body)
  }

  @inline(__always) public static func withKey<T>(edge: UInt64, number: UInt64, _ body: (UnsafeRawBufferPointer) -> T)
    -> T
  {
    var memory: (UInt64, UInt64, UInt8) = (0, 0, 0)
    return withUnsafeMutableBytes(of: &memory) { key in
      key.storeBytes(of: edge.littleEndian, toByteOffset: 1, as: UInt64.self)
      key.storeBytes(of: number.littleEndian, toByteOffset: 9, as: UInt64.self)
      return body(UnsafeRawBufferPointer(key).slice(0..<length))
    }
  }

  /// The two numbers of the key; nil for all other keys.
  @inlinable @inline(__always) public static func parts(of key: UnsafeRawBufferPointer) -> (
    edge: UInt64, number: UInt64
  )? {
    guard isEdgeKey(key) else { return nil }
    let number = key.bytes.word(at: 9)
    return (key.bytes.word(at: 1), number)
  }

  @inlinable public static func isEdgeKey(_ key: UnsafeRawBufferPointer) -> Bool {
    key.count == length && key.bytes.byte(at: 0) == mark
  }
}

extension RecordView {
  /// Who has published the record, and whose quotas it uses. Empty for the implicit owner.
  public var owner: UnsafeRawBufferPointer { Owner.split(key).owner }

  /// Whether a node has written the record to announce that a client came or went.
  @inline(__always) public var isAnnouncement: Bool { key.first == UInt8(ascii: "a") && Owner.isOfApplication(owner) }

  /// The key that identifies the message: a publisher's key with its owner, or an `EdgeKey` without one.
  @inlinable @inline(__always) public var messageKey: UnsafeRawBufferPointer {
    let key = key
    guard key.count > EdgeKey.length else { return key }
    let name = Owner.split(key).name
    return key.first != EdgeKey.mark && EdgeKey.isEdgeKey(name) ? name : key
  }
}

/// Where a message belongs among the messages of other shards.
///
/// Messages that one edge received are ordered by their numbers, all others by the time at which their shards accepted
/// them. The clocks of brokers differ by milliseconds, so this order is usual but not guaranteed. Within a shard, only
/// the offset counts.
public struct PublishOrder: Equatable, Sendable {
  let time: Int64
  /// 0 if the publisher chose the key.
  package let edge: UInt64
  package let number: UInt64

  @inline(__always) public init(_ record: RecordView) {
    time = record.time.milliseconds
    (edge, number) = EdgeKey.parts(of: record.messageKey) ?? (0, 0)
  }

  @inline(__always) public func precedes(_ other: PublishOrder) -> Bool {
    edge == other.edge && edge != 0 ? number < other.number : time < other.time
  }
}
