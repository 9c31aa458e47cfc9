public import Core
internal import ShardAPI

/// What a record does to the durable stream of its topic. In a request with several messages, the last record contains
/// the change.
///
/// It is encoded as a `TopicChange` with these details:
///
/// ```
///  0  u8   action * 32 + flags: 1 producer, 2 sequence, 4 last message of an append, 8 inherited, 16 owner
///  1       u64 epoch, u64 sequence and name of the producer; sequence; u16 part and u64 offset in the source; owner; fields of the action
/// ```
/// Names begin with their length as u16.
public struct StreamChange: Sendable, Hashable {
  public enum Action: Sendable, Hashable {
    /// Creates the stream. The record can contain a message.
    case create(StreamProperties)
    case append
    /// A message of a request with several. It takes effect only together with the request's last record.
    case part
    /// Deletes all messages of the topic.
    case delete
    /// Removes what is left of a stream that has expired, or that was deleted while it had forks.
    case purge
    /// Starts the time to live again, because the stream was read.
    case renew
    /// Another stream was created with a copy of this one.
    case fork(into: Bytes)

    var effect: TopicChange.Effect {
      switch self {
      case .create: .begin
      case .part: .part
      case .delete, .purge: .delete
      case .append, .renew, .fork: .other
      }
    }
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

  public init(
    _ action: Action, index: UInt16 = 0, isLast: Bool = true, producer: StreamProducer? = nil, sequence: Bytes? = nil
  ) {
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
  /// The first one is also the action of a change without details.
  private enum Code: UInt8 { case delete, create, append, part, purge, renew, fork }

  private static let codeShift: UInt8 = 5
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
    TopicChange(action.effect, index: index).encode(into: &buffer)
    buffer.append(code.rawValue << StreamChange.codeShift | flags)
    if let producer {
      buffer.append(littleEndian: producer.epoch)
      buffer.append(littleEndian: producer.sequence)
      buffer.append(counted: producer.name)
    }
    if let sequence { buffer.append(counted: sequence) }
    if let inherited {
      // `StreamLimits.forkDepth` limits the part.
      buffer.append(littleEndian: UInt16(inherited.part))
      buffer.append(littleEndian: inherited.offset.value)
    }
    if !owner.isEmpty { buffer.append(counted: owner) }
    switch action {
    case .create(var properties):
      // The record contains the type.
      properties.contentType = Bytes()
      do { try Coder.encode(properties, into: &buffer) } catch {
        preconditionFailure("the properties of a stream were not checked: \(error)")
      }
    case .fork(let topic): buffer.append(counted: topic)
    case .append, .part, .delete, .purge, .renew: break
    }
  }

  /// The change in a record; nil if there is none, or if it is not valid.
  public init?(_ record: RecordView) {
    guard let header = TopicChange(record) else { return nil }
    let details = TopicChange.details(of: record)
    var reader = FieldReader<StreamChangeError>(details.bytes)
    do throws(StreamChangeError) {
      let flags = reader.isAtEnd ? 0 : try reader.u8()
      guard let code = Code(rawValue: flags >> StreamChange.codeShift) else { return nil }
      var change = StreamChange(.append, index: header.index, isLast: flags & StreamChange.isLastMessage != 0)
      if flags & StreamChange.hasProducer != 0 {
        let epoch = try reader.u64()
        let number = try reader.u64()
        change.producer = StreamProducer(name: try reader.counted(), epoch: epoch, sequence: number)
      }
      if flags & StreamChange.hasSequence != 0 { change.sequence = try reader.counted() }
      if flags & StreamChange.isInherited != 0 {
        change.inherited = StreamPosition(part: Int(try reader.u16()), offset: Offset(try reader.u64()))
      }
      if flags & StreamChange.hasOwner != 0 { change.owner = try reader.counted() }
      switch code {
      case .create:
        let rest = details.slice(try reader.skip(reader.remaining))
        guard var properties = try? Coder.decode(StreamProperties.self, from: rest.bytes) else { return nil }
        properties.contentType = Bytes(copying: record.contentType)
        change.action = .create(properties)
      case .append: break
      case .part: change.action = .part
      case .delete: change.action = .delete
      case .purge: change.action = .purge
      case .renew: change.action = .renew
      case .fork: change.action = .fork(into: try reader.counted())
      }
      guard reader.isAtEnd, change.action.effect == header.effect, change.isWithinLimits else { return nil }
      self = change
    } catch { return nil }
  }

  private var isWithinLimits: Bool {
    if let producer, max(producer.epoch, producer.sequence) > StreamLimits.largestNumber { return false }
    if case .fork(let topic) = action, Topic.validationError(topic.bytes) != nil { return false }
    return max(producer?.name.count ?? 0, sequence?.count ?? 0, owner.count) <= StreamLimits.nameLength
  }
}

struct StreamChangeError: FieldReaderError {
  static let truncated = StreamChangeError()
}

extension ByteBuffer {
  /// Appends a 16-bit length and the bytes.
  fileprivate mutating func append(counted bytes: Bytes) {
    precondition(bytes.count <= 0xffff, "a field is longer than 65,535 bytes")
    append(littleEndian: UInt16(bytes.count))
    append(bytes)
  }
}

extension FieldReader {
  /// Reads a 16-bit length and the bytes after it.
  @_lifetime(self: copy self)
  fileprivate mutating func counted() throws(Failure) -> Bytes {
    let count = Int(try u16())
    return Bytes(copying: bytes.extracting(try skip(count)))
  }
}
