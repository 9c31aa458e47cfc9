public import Core

/// An effect that a record has on its topic besides adding a message, such as deleting the topic.
///
/// The change is encoded in the record's properties. So a single log entry holds both the message and the change, and a
/// record that is sent again after a failure takes effect only once.
///
/// A request with several messages is stored as consecutive records. All but the last are *parts*. Without the last
/// record, the parts have no effect and are never delivered.
///
/// ```
///  0  u8   2: this layout
///  1  u8   effect
///  2  u16  number of the record within its request
///  4       details, which are for the feature with the `TopicTable`, unless a message is removed
/// ```
public struct TopicChange: Sendable {
  public enum Effect: UInt8, Sendable {
    /// Only the details matter.
    case other
    /// The message counts only together with the last record of its request.
    case part
    /// If the topic has no messages, it begins with this request, and readers need not look for earlier messages.
    case begin
    /// Deletes all messages of the topic.
    case delete
    /// Removes one message of the topic. The details are a `MessageRemoval`.
    case remove
  }

  /// The maximum number of records in one request.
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
    let properties = record.properties
    let bytes = properties.bytes
    guard bytes.byteCount >= Self.headerSize, bytes.byte(at: 0) == Self.layout,
      let effect = Effect(rawValue: bytes.byte(at: 1))
    else {
      return nil
    }
    self.init(effect, index: UInt16(bytes.byte(at: 2)) | UInt16(bytes.byte(at: 3)) << 8)
    guard index < Self.maximumRecords else { return nil }
  }

  /// Whether the record is the part with this number.
  @inlinable @inline(__always) public static func isPart(_ index: Int, _ record: RecordView) -> Bool {
    isIn(record) && TopicChange(record).map { $0.effect == .part && $0.index == index } == true
  }

  public static func details(of record: RecordView) -> UnsafeRawBufferPointer {
    let properties = record.properties
    return properties.slice(min(headerSize, properties.count)..<properties.count)
  }

  /// Appends the 4-byte header. The caller appends the details, if there are any.
  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(Self.layout)
    buffer.append(effect.rawValue)
    buffer.append(littleEndian: index)
  }
}

extension RecordView {
  /// Whether the topic's current value has changed with this message, which has expired before a subscriber got it.
  public func hidesChange(at time: WallTime) -> Bool {
    isExpired(at: time) && !flags.isDisjoint(with: [.retain, .clear])
  }

  /// Whether this is a silent record that subscribers get as an event if they keep a copy of their topics. The record
  /// deletes its topic, or removes a message and so leaves the topic without a current value.
  ///
  /// Only the shard knows the current value. Its leader marks such a removal with the removed offset in `previous`.
  public var isDeletion: Bool {
    guard isSilent, let effect = TopicChange(self)?.effect else { return false }
    return effect == .delete || MessageRemoval(in: self)?.offset == previous
  }

  /// For a `MessageRemoval`: whether the removed message has cleared a current value. A reader that misses that message
  /// would keep the value. The edge has read the message, and marks the removal by giving it an event type.
  public var removesClear: Bool { !type.isEmpty }
}

/// Identifies the message that a record removes. The edge has already read that message, so the shard need not read it
/// from disk.
public struct MessageRemoval: Hashable, Sendable {
  public let offset: Offset
  /// The previous message of the same topic. A history follows these links backwards, and must be able to step over the
  /// erased message.
  public let previous: Offset

  public init?(offset: Offset, previous: Offset) {
    guard previous < offset else { return nil }
    self.offset = offset
    self.previous = previous
  }

  /// Nil unless the record removes a message.
  public init?(in record: RecordView) {
    let details = TopicChange.details(of: record)
    guard record.isSilent, TopicChange(record)?.effect == .remove, details.count == 16 else { return nil }
    func offset(at start: Int) -> Offset {
      Offset(details.bytes.word(at: start))
    }
    self.init(offset: offset(at: 0), previous: offset(at: 8))
  }

  /// The properties of the record.
  public var encoded: Bytes {
    var buffer = ByteBuffer()
    TopicChange(.remove).encode(into: &buffer)
    buffer.append(littleEndian: offset.value)
    buffer.append(littleEndian: previous.value)
    return buffer.freeze()
  }
}
