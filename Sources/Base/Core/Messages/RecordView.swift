/// Reads an encoded log entry in place, without copying. The view is valid only as long as the underlying memory.
public struct RecordView {
  public let start: UnsafeRawPointer

  /// Creates a view of the entry at `start`, which `check` has accepted or which this process has encoded.
  @inlinable @inline(__always) public init(trusting start: UnsafeRawPointer) { self.start = start }

  @inlinable @inline(__always) func load<T: FixedWidthInteger & BitwiseCopyable>(_ offset: Int, as type: T.Type) -> T {
    T(littleEndian: start.loadUnaligned(fromByteOffset: offset, as: T.self))
  }

  @inlinable public var length: Int { Int(load(RecordLayout.length, as: UInt32.self)) }
  @inlinable public var checksum: UInt32 { load(RecordLayout.checksum, as: UInt32.self) }
  @inlinable @inline(always) public var kind: EntryKind? {
    EntryKind(rawValue: load(RecordLayout.kind, as: UInt8.self))
  }
  @inlinable public var flags: RecordFlags { RecordFlags(rawValue: load(RecordLayout.flags, as: UInt8.self)) }
  @inlinable public var offset: Offset { Offset(load(RecordLayout.offset, as: UInt64.self)) }
  @inlinable public var previous: Offset { Offset(load(RecordLayout.previous, as: UInt64.self)) }
  /// The last offset that the entry stands for. Only an `erased` entry stands for more than one.
  @inlinable public var lastOffset: Offset { kind == .erased ? previous : offset }
  @inlinable public var time: WallTime { WallTime(milliseconds: load(RecordLayout.time, as: Int64.self)) }
  @inlinable public var term: UInt64 { load(RecordLayout.term, as: UInt64.self) }
  @inlinable public var timeToLiveMilliseconds: UInt32 { load(RecordLayout.timeToLive, as: UInt32.self) }
  @inlinable public var publisher: UInt32 { load(RecordLayout.publisher, as: UInt32.self) }

  @inlinable var topicLength: Int { Int(load(RecordLayout.topicLength, as: UInt16.self)) }
  @inlinable var typeLength: Int { Int(load(RecordLayout.typeLength, as: UInt16.self)) }
  @inlinable var contentTypeLength: Int { Int(load(RecordLayout.contentTypeLength, as: UInt16.self)) }
  @inlinable var keyLength: Int { Int(load(RecordLayout.keyLength, as: UInt16.self)) }
  @inlinable var propertiesLength: Int { Int(load(RecordLayout.propertiesLength, as: UInt16.self)) }
  @inlinable var payloadLength: Int { Int(load(RecordLayout.payloadLength, as: UInt32.self)) }

  @inlinable @inline(__always) func part(_ offset: Int, _ count: Int) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: start + RecordLayout.headerSize + offset, count: count)
  }

  @inlinable @inline(__always) public var topic: UnsafeRawBufferPointer { part(0, topicLength) }
  @inlinable @inline(__always) public var type: UnsafeRawBufferPointer { part(topicLength, typeLength) }
  @inlinable public var contentType: UnsafeRawBufferPointer { part(topicLength + typeLength, contentTypeLength) }
  @inlinable @inline(__always) public var key: UnsafeRawBufferPointer {
    part(topicLength + typeLength + contentTypeLength, keyLength)
  }
  @inlinable @inline(__always) public var properties: UnsafeRawBufferPointer {
    part(topicLength + typeLength + contentTypeLength + keyLength, propertiesLength - senderFieldLength)
  }
  /// The verified name of the user that has published the message; empty if it was not stamped with one.
  @inlinable @inline(__always) public var sender: UnsafeRawBufferPointer {
    let length = senderFieldLength
    return part(
      topicLength + typeLength + contentTypeLength + keyLength + propertiesLength - length, max(0, length - 1))
  }
  @inlinable @inline(__always) public var payload: UnsafeRawBufferPointer {
    part(topicLength + typeLength + contentTypeLength + keyLength + propertiesLength, payloadLength)
  }

  /// The bytes of the sender and of its length, at the end of the properties. A wrong length cannot lead outside them.
  @inlinable @inline(__always) var senderFieldLength: Int {
    guard flags.contains(.sender),
      let last = part(topicLength + typeLength + contentTypeLength + keyLength, propertiesLength).last
    else { return 0 }
    return min(Int(last) + 1, propertiesLength)
  }

  /// Whether the lengths of the header and of all parts add up to the length of the record.
  public var hasConsistentLength: Bool {
    length == RecordLayout.headerSize + topicLength + typeLength + contentTypeLength + keyLength + propertiesLength
      + payloadLength
  }

  /// Whether subscribers do not see the record, because it only renews the lease of its topic, or contains a
  /// `TopicChange`.
  @inlinable public var isSilent: Bool { flags.isSuperset(of: .noMessage) && !flags.contains(.close) }

  @inlinable public var isUnstored: Bool { flags.contains(.unstored) }

  /// The content after the header of an entry that is not a message.
  @inlinable public var body: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: start + RecordLayout.entryHeaderSize, count: length - RecordLayout.entryHeaderSize)
  }

  @inlinable public var encoded: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: start, count: length) }

  /// Returns whether the message has a time to live that has passed.
  @inlinable public func isExpired(at now: WallTime) -> Bool {
    let allowed = timeToLiveMilliseconds
    return allowed != 0 && now.milliseconds - time.milliseconds >= Int64(allowed)
  }
}

extension RecordView {
  /// The maximum length of an entry: the largest message plus space for its topic, key and properties.
  public static let maximumLength = 128 << 20

  /// Checks whether `bytes` begin with a complete entry.
  public static func check(_ bytes: UnsafeRawBufferPointer) -> EntryCheck { EntryCheck(bytes.bytes) }

  /// The length of the record that `memory` begins with, if `RecordSpan(checking:)` accepts it.
  public static func draftLength(_ memory: UnsafeRawBufferPointer) -> Int? {
    RecordSpan(checking: memory.bytes)?.length
  }
}

// Views and tables give their topics as pointers. These overloads only make spans of them.
extension Topic {
  @inlinable public static func isSystem(_ bytes: UnsafeRawBufferPointer) -> Bool { isSystem(bytes.bytes) }
}

extension Filter {
  @inlinable public func matches(_ topic: UnsafeRawBufferPointer) -> Bool { matches(topic.bytes) }
}

extension Bytes {
  public func occurs(in text: UnsafeRawBufferPointer) -> Bool { occurs(in: text.bytes) }
}

/// Iterates over consecutive entries.
public struct RecordSequence: Sequence, IteratorProtocol {
  @usableFromInline var at: UnsafeRawPointer
  @usableFromInline let end: UnsafeRawPointer

  /// Creates a sequence over `bytes`, which must contain complete entries that were already checked.
  @inlinable public init(trusting bytes: UnsafeRawBufferPointer) {
    at = bytes.baseAddress ?? UnsafeRawPointer(emptyBytesAddress)
    end = at + bytes.count
  }

  @inlinable public mutating func next() -> RecordView? {
    guard at < end else { return nil }
    let view = RecordView(trusting: at)
    at += view.length
    return view
  }
}
