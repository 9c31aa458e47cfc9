public import Core

/// What a record does to its topic, apart from adding a message.
///
/// It is encoded in the properties of the record. So one entry of the log contains the message and the change, and a
/// record that is sent again after a failure has its effect once.
///
/// A request with several messages has consecutive records. All but the last one are parts. Parts without their last
/// record have no effect, and nobody can read them.
///
/// ```
///  0  u8   2: this layout
///  1  u8   effect
///  2  u16  number of the record within its request
///  4       details, which only the feature with the `TopicTable` reads
/// ```
public struct TopicChange: Sendable {
  public enum Effect: UInt8, Sendable {
    /// Only the details matter.
    case other
    /// The message counts only together with the last record of its request.
    case part
    /// Unless the topic has messages, it begins with this request, and readers need not look for earlier ones.
    case begin
    /// Deletes all messages of the topic.
    case delete
  }

  /// The most records of one request.
  public static let maximumRecords = 10_000
  @inlinable public static var layout: UInt8 { 2 }
  private static let headerSize = 4

  public let effect: Effect
  /// The number of parts before this record.
  public let index: UInt16

  public init(_ effect: Effect, index: UInt16 = 0) {
    self.effect = effect
    self.index = index
  }

  /// Whether a record has this layout.
  @inlinable @inline(__always) public static func isIn(_ record: RecordView) -> Bool {
    record.properties.first == layout
  }

  /// The change in a record; nil if there is none, or if it is not valid.
  public init?(_ record: RecordView) {
    let bytes = record.properties
    guard bytes.count >= Self.headerSize, bytes[0] == Self.layout, let effect = Effect(rawValue: bytes[1]) else {
      return nil
    }
    self.init(effect, index: UInt16(bytes[2]) | UInt16(bytes[3]) << 8)
    guard index < Self.maximumRecords else { return nil }
  }

  /// Whether the record is the part with this number.
  @inlinable @inline(__always) public static func isPart(_ index: Int, _ record: RecordView) -> Bool {
    isIn(record) && TopicChange(record).map { $0.effect == .part && $0.index == index } == true
  }

  public static func details(of record: RecordView) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(rebasing: record.properties.dropFirst(headerSize))
  }

  /// The details can be appended afterwards.
  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(Self.layout)
    buffer.append(effect.rawValue)
    buffer.append(littleEndian: index)
  }
}
