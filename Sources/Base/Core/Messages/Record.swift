/// The layout of an encoded message.
///
/// The node that receives a message encodes it once, and the leader of the shard stamps it once. The journal, the links
/// between nodes, the caches and all output formats use these same bytes.
///
/// ```
///  0  u32  length of the whole entry, this field included
///  4  u32  CRC-32C of bytes 8 ..< length
///  8  u8   kind (EntryKind)
///  9  u8   flags (RecordFlags)
/// 10  u16  topic length
/// 12  u16  event type length
/// 14  u16  content type length
/// 16  u64  offset                            stamped by the leader
/// 24  u64  offset of the topic's previous record, 0 if none     stamped
/// 32  i64  time, ms since 1970               stamped
/// 40  u64  term                              stamped
/// 48  u32  time to live in ms, 0 if none
/// 52  u16  idempotency key length
/// 54  u16  properties length
/// 56  u32  payload length
/// 60  u32  publisher number, 0 if none
/// 64       topic, event type, content type, idempotency key, properties, payload
/// ```
///
/// The first byte of the properties says what they are: 1 those of MQTT, 2 a `TopicChange`, 3 a `Lease`. With the flag
/// `sender`, they are followed by the sender's name and its length as u8, which both count in the properties length.
///
/// All other entries in the log of a shard have the same first 48 bytes. The journal therefore does not depend on what
/// an entry contains.
public enum RecordLayout {
  public static let length = 0
  public static let checksum = 4
  public static let kind = 8
  public static let flags = 9
  public static let topicLength = 10
  public static let typeLength = 12
  public static let contentTypeLength = 14
  public static let offset = 16
  public static let previous = 24
  public static let time = 32
  public static let term = 40
  public static let timeToLive = 48
  public static let keyLength = 52
  public static let propertiesLength = 54
  public static let payloadLength = 56
  public static let publisher = 60
  public static let headerSize = 64
  /// The size of the header that every kind of entry has.
  public static let entryHeaderSize = 48
  /// The longest name of a sender.
  public static let longestSender = 128
  /// An account at its limit can still close a topic or clear a current value, if the record's type, content type,
  /// properties and payload have at most this many bytes together.
  public static let largestRelease = 256
  /// The most bytes of properties that leave room for a sender.
  public static let longestProperties = 0xffff - longestSender - 1
}

public enum EntryKind: UInt8, Sendable {
  /// A published message.
  case record = 1
  /// An entry without content: the first entry of a new leader, or an offset that was given up.
  case noOp = 2
  /// A command to the state machine of the shard other than a message, for example for consumers and sessions.
  case command = 3
  /// The replicas of the shard from this entry on. Only consensus reads it; the state machine skips it.
  case membership = 4
  /// Entries that were erased, because nobody needs them any longer. `previous` is the offset of the last one.
  case erased = 5
}

public struct RecordFlags: OptionSet, Sendable {
  public let rawValue: UInt8
  public init(rawValue: UInt8) { self.rawValue = rawValue }

  /// The message becomes the current value of its topic.
  public static let retain = RecordFlags(rawValue: 1)
  /// The message clears the current value of its topic. It has no payload.
  public static let clear = RecordFlags(rawValue: 2)
  /// The payload is valid UTF-8.
  public static let text = RecordFlags(rawValue: 4)
  /// The content type is JSON, and the payload is one valid JSON value.
  public static let json = RecordFlags(rawValue: 8)
  /// The message is the last one of its topic, which is closed from now on.
  public static let close = RecordFlags(rawValue: 16)
  /// There is no message. The record only closes its topic, renews its lease, or changes it in another way.
  public static let noMessage = RecordFlags(rawValue: 32)
  /// The message is in no log. Its offset is 0, it has no checksum, and its time is that of the edge.
  @inlinable public static var unstored: RecordFlags { RecordFlags(rawValue: 64) }
  /// The record contains the name of the user that has published it.
  public static let sender = RecordFlags(rawValue: 128)
}

/// The properties of a message that the publisher sets, before the leader stamps it.
public struct RecordDraft {
  public var flags: RecordFlags = []
  public var timeToLiveMilliseconds: UInt32 = 0
  public var publisher: UInt32 = 0
  /// The name that the node has verified; empty if the message is not stamped with one.
  public var sender = Bytes()
  /// A record with a lease has no other properties.
  public var lease: Lease?

  @inlinable public init() {}

  /// The bytes that the lease and the sender add to the properties.
  @inlinable public var addedLength: Int {
    (lease == nil ? 0 : Lease.encodedLength) + (sender.isEmpty ? 0 : sender.count + 1)
  }

  /// Starts or renews the lease of the topic with this message, or without one.
  public mutating func renew(_ lease: Lease, hasMessage: Bool) {
    self.lease = lease
    if !hasMessage { flags.insert(.noMessage) }
  }

  /// Closes the topic with this message, or without one.
  public mutating func close(hasMessage: Bool) { flags.formUnion(hasMessage ? .close : [.close, .noMessage]) }

  /// Appends an encoded record without a stamp. Every part must fit its length field, which the limits of the edges
  /// ensure.
  @inlinable @inline(__always) public func encode(
    topic: RawSpan, type: RawSpan = RawSpan(), contentType: RawSpan = RawSpan(),
    key: RawSpan = RawSpan(), properties: RawSpan = RawSpan(), payload: RawSpan, into buffer: inout ByteBuffer
  ) {
    let propertiesLength = properties.byteCount + addedLength
    precondition(
      topic.byteCount | type.byteCount | contentType.byteCount | key.byteCount | propertiesLength <= 0xffff
        && payload.byteCount <= 0x7fff_ffff)
    let total =
      RecordLayout.headerSize &+ topic.byteCount &+ type.byteCount &+ contentType.byteCount &+ key.byteCount
      &+ propertiesLength
      &+ payload.byteCount
    let start = buffer.reserve(total)
    start.initializeMemory(as: UInt8.self, repeating: 0, count: RecordLayout.headerSize)
    start.storeBytes(of: UInt32(total).littleEndian, as: UInt32.self)
    start.storeBytes(of: EntryKind.record.rawValue, toByteOffset: RecordLayout.kind, as: UInt8.self)
    start.storeBytes(
      of: (sender.isEmpty ? flags : flags.union(.sender)).rawValue, toByteOffset: RecordLayout.flags, as: UInt8.self)
    start.storeBytes(
      of: UInt16(truncatingIfNeeded: topic.byteCount).littleEndian, toByteOffset: RecordLayout.topicLength,
      as: UInt16.self)
    start.storeBytes(
      of: UInt16(truncatingIfNeeded: type.byteCount).littleEndian, toByteOffset: RecordLayout.typeLength,
      as: UInt16.self)
    start.storeBytes(
      of: UInt16(truncatingIfNeeded: contentType.byteCount).littleEndian, toByteOffset: RecordLayout.contentTypeLength,
      as: UInt16.self)
    start.storeBytes(of: timeToLiveMilliseconds.littleEndian, toByteOffset: RecordLayout.timeToLive, as: UInt32.self)
    start.storeBytes(
      of: UInt16(truncatingIfNeeded: key.byteCount).littleEndian, toByteOffset: RecordLayout.keyLength, as: UInt16.self)
    start.storeBytes(
      of: UInt16(truncatingIfNeeded: propertiesLength).littleEndian, toByteOffset: RecordLayout.propertiesLength,
      as: UInt16.self)
    start.storeBytes(
      of: UInt32(truncatingIfNeeded: payload.byteCount).littleEndian, toByteOffset: RecordLayout.payloadLength,
      as: UInt32.self)
    start.storeBytes(of: publisher.littleEndian, toByteOffset: RecordLayout.publisher, as: UInt32.self)
    var at = start + RecordLayout.headerSize
    @inline(__always) func put(_ part: RawSpan) {
      guard !part.isEmpty else { return }
      part.withUnsafeBytes { at.copyMemory(from: $0.baseAddress.unsafelyUnwrapped, byteCount: $0.count) }
      at += part.byteCount
    }
    put(topic)
    put(type)
    put(contentType)
    put(key)
    put(properties)
    if let lease {
      lease.encode(at: at)
      at += Lease.encodedLength
    }
    if !sender.isEmpty {
      put(sender.bytes)
      at.storeBytes(of: UInt8(sender.count), as: UInt8.self)
      at += 1
    }
    put(payload)
    buffer.advance(total)
  }

  /// Appends an encoded record. This variant allocates, so do not use it on the hot path.
  public func encode(
    topic: String, type: String = "", contentType: String = "", key: String = "", properties: [UInt8] = [],
    payload: [UInt8], into buffer: inout ByteBuffer
  ) {
    let (topic, type, contentType, key) = (Bytes(topic), Bytes(type), Bytes(contentType), Bytes(key))
    let (properties, payload) = (Bytes(properties), Bytes(payload))
    encode(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, key: key.bytes,
      properties: properties.bytes, payload: payload.bytes, into: &buffer)
  }
}

/// The header fields that the leader writes into a record.
public struct RecordStamp {
  public var offset: Offset
  public var previous: Offset
  public var time: WallTime
  public var term: UInt64

  public init(offset: Offset, previous: Offset, time: WallTime, term: UInt64) {
    self.offset = offset
    self.previous = previous
    self.time = time
    self.term = term
  }

  /// Stamps the entry at `start` and writes its checksum. The length field must already be correct.
  public func stamp(_ start: UnsafeMutableRawPointer) {
    start.storeBytes(of: offset.value.littleEndian, toByteOffset: RecordLayout.offset, as: UInt64.self)
    start.storeBytes(of: previous.value.littleEndian, toByteOffset: RecordLayout.previous, as: UInt64.self)
    start.storeBytes(of: time.milliseconds.littleEndian, toByteOffset: RecordLayout.time, as: Int64.self)
    start.storeBytes(of: term.littleEndian, toByteOffset: RecordLayout.term, as: UInt64.self)
    let length = Int(UInt32(littleEndian: start.loadUnaligned(as: UInt32.self)))
    let sealed = UnsafeRawBufferPointer(start: start + RecordLayout.kind, count: length - RecordLayout.kind)
    start.storeBytes(of: CRC32C.of(sealed).littleEndian, toByteOffset: RecordLayout.checksum, as: UInt32.self)
  }
}

/// Encodes entries that are not messages.
public enum ControlEntry {
  public static func append(
    _ kind: EntryKind, body: UnsafeRawBufferPointer, stamp: RecordStamp, into buffer: inout ByteBuffer
  ) {
    let total = RecordLayout.entryHeaderSize + body.count
    let start = buffer.reserve(total)
    start.initializeMemory(as: UInt8.self, repeating: 0, count: RecordLayout.entryHeaderSize)
    start.storeBytes(of: UInt32(total).littleEndian, as: UInt32.self)
    start.storeBytes(of: kind.rawValue, toByteOffset: RecordLayout.kind, as: UInt8.self)
    if let source = body.baseAddress, body.count > 0 {
      (start + RecordLayout.entryHeaderSize).copyMemory(from: source, byteCount: body.count)
    }
    stamp.stamp(start)
    buffer.advance(total)
  }
}
