/// The fields that every log entry begins with. Unlike `RecordView`, it can read bytes that nobody has checked yet.
public struct EntryHeader: ~Escapable {
  @usableFromInline let bytes: RawSpan

  /// Nil if the bytes are shorter than a header.
  @_lifetime(copy bytes)
  @inlinable public init?(_ bytes: RawSpan) {
    guard bytes.byteCount >= RecordLayout.entryHeaderSize else { return nil }
    self.bytes = bytes
  }

  @inlinable public var length: Int { Int(bytes.littleEndian(UInt32.self, at: RecordLayout.length)) }
  @inlinable public var checksum: UInt32 { bytes.littleEndian(UInt32.self, at: RecordLayout.checksum) }
  @inlinable @inline(always) public var kind: EntryKind? { EntryKind(rawValue: bytes.byte(at: RecordLayout.kind)) }
  @inlinable public var offset: Offset { Offset(bytes.word(at: RecordLayout.offset)) }
  @inlinable public var previous: Offset { Offset(bytes.word(at: RecordLayout.previous)) }
  /// The last offset that the entry stands for. Only an `erased` entry stands for more than one.
  @inlinable public var lastOffset: Offset { kind == .erased ? previous : offset }
  @inlinable public var time: WallTime { WallTime(milliseconds: bytes.littleEndian(Int64.self, at: RecordLayout.time)) }
  @inlinable public var term: UInt64 { bytes.word(at: RecordLayout.term) }

  /// Whether the entry is a record that lies completely within the bytes, and whose parts add up to its length.
  @inline(__always) var isCompleteRecord: Bool {
    let length = length
    guard kind == .record, length >= RecordLayout.headerSize, length <= bytes.byteCount,
      length <= RecordView.maximumLength
    else { return false }
    func part(_ field: Int) -> Int { Int(bytes.littleEndian(UInt16.self, at: field)) }
    let names = part(RecordLayout.topicLength) + part(RecordLayout.typeLength) + part(RecordLayout.contentTypeLength)
    let payload = Int(bytes.littleEndian(UInt32.self, at: RecordLayout.payloadLength))
    return length == RecordLayout.headerSize + names + part(RecordLayout.keyLength)
      + part(RecordLayout.propertiesLength) + payload
  }
}

/// The result of checking bytes where an entry is expected.
public enum EntryCheck: Equatable, Sendable {
  /// A complete, undamaged entry of this length.
  case valid(length: Int)
  /// The bytes end before the entry does.
  case incomplete
  /// The length, the kind, the length of a part or the checksum is wrong.
  case damaged

  /// Checks whether `bytes` begin with a complete entry.
  public init(_ bytes: RawSpan) { self = Self.check(bytes) }

  @inline(__always) private static func check(_ bytes: RawSpan) -> EntryCheck {
    guard let entry = EntryHeader(bytes) else { return .incomplete }
    let length = entry.length
    guard length >= RecordLayout.entryHeaderSize, length <= RecordView.maximumLength else { return .damaged }
    guard let kind = entry.kind else { return .damaged }
    guard length <= bytes.byteCount else { return .incomplete }
    guard CRC32C.of(bytes.extracting(RecordLayout.kind..<length)) == entry.checksum else { return .damaged }
    if kind == .record, !entry.isCompleteRecord { return .damaged }
    if kind == .erased {
      guard length == RecordLayout.entryHeaderSize, entry.previous >= entry.offset else { return .damaged }
    }
    return .valid(length: length)
  }
}
