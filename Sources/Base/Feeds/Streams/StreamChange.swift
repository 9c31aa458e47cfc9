public import Core

/// What a record does to the durable stream of its topic.
///
/// It is encoded in the properties of the record. So one entry of the log contains the message and the change, and a record that is sent again
/// after a failure changes the stream once.
///
/// A request with several messages has consecutive records. All but the last one are parts, and the last one contains the change. Parts without
/// their last record have no effect, and nobody can read them.
///
/// ```
///  0  u8   2: this layout
///  1  u8   action
///  2  u16  number of the record within its request
///  4  u8   1 producer, 2 sequence, 4 last message of an append, 8 inherited, 16 owner
///  5       u64 epoch, u64 sequence and name of the producer; sequence; u16 part and u64 offset in the source; owner; fields of the action
/// ```
/// Names begin with their length as u16.
public struct StreamChange: Sendable, Hashable {
  public enum Action: Sendable, Hashable {
    /// Creates the stream. The record can contain a message.
    case create(StreamProperties)
    case append
    /// A message that counts only together with the last record of its request.
    case part
    /// Deletes all messages of the topic.
    case delete
    /// Removes what is left of a stream that has expired, or that was deleted while it had forks.
    case purge
    /// Starts the time to live again, because the stream was read.
    case renew
    /// Another stream was created with a copy of this one.
    case fork(into: Bytes)
  }

  public var action: Action
  /// The number of parts before this record.
  public var index: UInt16
  /// Whether the message is the last one that was appended together. A fork keeps this from its source.
  public var isLast: Bool
  public var producer: StreamProducer?
  /// The `Stream-Seq` of the request.
  public var sequence: Bytes?
  /// Where the message is in the source of a fork. It has the same position in the fork.
  public var inherited: StreamPosition?
  /// Whose quota a new stream or a producer uses. Empty on a node without access control.
  public var owner = Bytes()

  public init(_ action: Action, index: UInt16 = 0, isLast: Bool = true, producer: StreamProducer? = nil, sequence: Bytes? = nil) {
    self.action = action
    self.index = index
    self.isLast = isLast
    self.producer = producer
    self.sequence = sequence
  }
}

/// A request of a producer that numbers its requests, so that a repeated one has no effect.
public struct StreamProducer: Sendable, Hashable {
  public var name: Bytes
  /// Increases when the producer starts again. An earlier instance can no longer write.
  public var epoch: UInt64
  public var sequence: UInt64

  public init(name: Bytes, epoch: UInt64, sequence: UInt64) {
    self.name = name
    self.epoch = epoch
    self.sequence = sequence
  }
}

extension StreamChange {
  @inlinable static var layout: UInt8 { 2 }

  /// Whether all earlier messages of the topic are deleted.
  public var deletesMessages: Bool {
    switch action {
    case .delete, .purge: true
    case .create, .append, .part, .renew, .fork: false
    }
  }

  /// Whether a record changes a stream.
  @inlinable @inline(__always) public static func isIn(_ record: RecordView) -> Bool { record.properties.first == layout }

  /// The number of the record within its request, if it is a part.
  @inlinable @inline(__always) public static func partIndex(of record: RecordView) -> Int? { isIn(record) ? partIndex(in: record.properties) : nil }

  @usableFromInline static func partIndex(in properties: UnsafeRawBufferPointer) -> Int? {
    guard properties.count >= 4, properties[1] == Code.part.rawValue else { return nil }
    return Int(properties[2]) | Int(properties[3]) << 8
  }

  private enum Code: UInt8 {
    case create = 1
    case append = 2
    case delete = 3
    case purge = 4
    case renew = 5
    case fork = 6
    case part = 8
  }

  private static let hasProducer: UInt8 = 1
  private static let hasSequence: UInt8 = 2
  private static let isLastMessage: UInt8 = 4
  private static let isInherited: UInt8 = 8
  private static let hasOwner: UInt8 = 16

  public func encode(into buffer: inout ByteBuffer) {
    let code: Code =
      switch action {
      case .create: .create
      case .append: .append
      case .part: .part
      case .delete: .delete
      case .purge: .purge
      case .renew: .renew
      case .fork: .fork
      }
    var flags = isLast ? StreamChange.isLastMessage : 0
    if producer != nil { flags |= StreamChange.hasProducer }
    if sequence != nil { flags |= StreamChange.hasSequence }
    if inherited != nil { flags |= StreamChange.isInherited }
    if !owner.isEmpty { flags |= StreamChange.hasOwner }
    buffer.append(StreamChange.layout)
    buffer.append(code.rawValue)
    buffer.append(littleEndian: index)
    buffer.append(flags)
    if let producer {
      buffer.append(littleEndian: producer.epoch)
      buffer.append(littleEndian: producer.sequence)
      buffer.append(counted: producer.name)
    }
    if let sequence { buffer.append(counted: sequence) }
    if let inherited { buffer.append(streamPosition: inherited) }
    if !owner.isEmpty { buffer.append(counted: owner) }
    switch action {
    case .create(let properties): properties.encode(into: &buffer)
    case .fork(let topic): buffer.append(counted: topic)
    case .append, .part, .delete, .purge, .renew: break
    }
  }

  /// The change in a record; nil if there is none, or if it is not valid.
  public init?(_ record: RecordView) {
    guard StreamChange.isIn(record) else { return nil }
    var reader = FieldReader<StreamChangeError>(record.properties.bytes)
    do throws(StreamChangeError) {
      _ = try reader.u8()
      guard let code = Code(rawValue: try reader.u8()) else { return nil }
      let index = try reader.u16()
      let flags = try reader.u8()
      var change = StreamChange(.append, index: index, isLast: flags & StreamChange.isLastMessage != 0)
      if flags & StreamChange.hasProducer != 0 {
        let (epoch, number) = (try reader.u64(), try reader.u64())
        change.producer = StreamProducer(name: try reader.counted(), epoch: epoch, sequence: number)
      }
      if flags & StreamChange.hasSequence != 0 { change.sequence = try reader.counted() }
      if flags & StreamChange.isInherited != 0 { change.inherited = try reader.streamPosition() }
      if flags & StreamChange.hasOwner != 0 { change.owner = try reader.counted() }
      switch code {
      case .create:
        guard let properties = try StreamProperties(&reader, contentType: Bytes(copying: record.contentType)) else { return nil }
        change.action = .create(properties)
      case .append: break
      case .part: change.action = .part
      case .delete: change.action = .delete
      case .purge: change.action = .purge
      case .renew: change.action = .renew
      case .fork: change.action = .fork(into: try reader.counted())
      }
      guard reader.isAtEnd, change.isWithinLimits else { return nil }
      self = change
    } catch { return nil }
  }

  private var isWithinLimits: Bool {
    if let producer, max(producer.epoch, producer.sequence) > StreamLimits.largestNumber { return false }
    if case .fork(let topic) = action, topic.withUnsafeBytes(Topic.validationError) != nil { return false }
    let longest = max(producer?.name.count ?? 0, sequence?.count ?? 0, owner.count)
    return Int(index) < StreamLimits.messages && longest <= StreamLimits.nameLength
  }
}

struct StreamChangeError: FieldReaderError {
  static let truncated = StreamChangeError()
}

extension StreamProperties {
  private static let hasTimeToLive: UInt8 = 1
  private static let hasExpiry: UInt8 = 2
  private static let hasOrigin: UInt8 = 4

  /// Encodes everything except the content type, which the record contains.
  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(
      (timeToLive != nil ? StreamProperties.hasTimeToLive : 0) | (expiresAt != nil ? StreamProperties.hasExpiry : 0)
        | (origin != nil ? StreamProperties.hasOrigin : 0))
    if let timeToLive { buffer.append(littleEndian: timeToLive) }
    if let expiresAt { buffer.append(littleEndian: expiresAt.milliseconds) }
    guard let origin else { return }
    buffer.append(counted: origin.source)
    buffer.append(streamPosition: origin.position)
    buffer.append(littleEndian: origin.subOffset)
    buffer.append(littleEndian: origin.inheritedCount)
    buffer.append(streamPosition: origin.inheritedEnd)
  }

  /// Returns nil if the properties were written by a newer release, or are damaged.
  public init?<Failure>(_ reader: inout FieldReader<Failure>, contentType: Bytes) throws(Failure) {
    let flags = try reader.u8()
    guard flags <= StreamProperties.hasTimeToLive | StreamProperties.hasExpiry | StreamProperties.hasOrigin else { return nil }
    self.init(contentType: contentType)
    if flags & StreamProperties.hasTimeToLive != 0 { timeToLive = try reader.u32() }
    if flags & StreamProperties.hasExpiry != 0 { expiresAt = WallTime(milliseconds: try reader.i64()) }
    guard flags & StreamProperties.hasOrigin != 0 else { return }
    var found = StreamOrigin(source: try reader.counted(), position: try reader.streamPosition(), subOffset: try reader.u32())
    found.inheritedCount = try reader.u16()
    found.inheritedEnd = try reader.streamPosition()
    origin = found
  }
}

extension ByteBuffer {
  /// Appends a 16-bit length and the bytes.
  public mutating func append(counted bytes: Bytes) {
    precondition(bytes.count <= 0xffff, "a field is longer than 65,535 bytes")
    append(littleEndian: UInt16(bytes.count))
    append(bytes)
  }

  /// `StreamLimits.forkDepth` limits the part.
  fileprivate mutating func append(streamPosition position: StreamPosition) {
    append(littleEndian: UInt16(position.part))
    append(littleEndian: position.offset.value)
  }
}

extension FieldReader {
  /// Reads a 16-bit length and the bytes after it.
  @_lifetime(self: copy self)
  public mutating func counted() throws(Failure) -> Bytes {
    let count = Int(try u16())
    return Bytes(copying: bytes.extracting(try skip(count)))
  }

  @_lifetime(self: copy self)
  fileprivate mutating func streamPosition() throws(Failure) -> StreamPosition {
    let part = Int(try u16())
    return StreamPosition(part: part, offset: Offset(try u64()))
  }
}
