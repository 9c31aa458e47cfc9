public import Core
public import ShardAPI

/// How a durable stream was created.
public struct StreamProperties: Sendable, Hashable {
  public var contentType: Bytes
  /// The stream expires when it has not been read or written for this many seconds.
  public var timeToLive: UInt32?
  public var expiresAt: WallTime?
  /// Set if the stream was forked from another one.
  public var origin: StreamOrigin?

  public init(contentType: Bytes, timeToLive: UInt32? = nil, expiresAt: WallTime? = nil, origin: StreamOrigin? = nil) {
    self.contentType = contentType
    self.timeToLive = timeToLive
    self.expiresAt = expiresAt
    self.origin = origin
  }

  /// Whether a request to create the stream again means the same stream.
  public func isSame(as other: StreamProperties) -> Bool {
    StreamProperties.isSameType(contentType, other.contentType) && timeToLive == other.timeToLive
      && expiresAt == other.expiresAt && origin?.source == other.origin?.source
      && origin?.position == other.origin?.position && origin?.subOffset == other.origin?.subOffset
  }

  /// Whether two media types are the same, regardless of case and parameters.
  public static func isSameType(_ a: Bytes, _ b: Bytes) -> Bool {
    a.withUnsafeBytes { a in
      b.withUnsafeBytes { b in essence(a).elementsEqual(essence(b)) { $0.lowercased == $1.lowercased } }
    }
  }

  private static func essence(_ type: UnsafeRawBufferPointer) -> Slice<UnsafeRawBufferPointer> {
    var essence = type.prefix { $0 != UInt8(ascii: ";") }
    while let last = essence.last, last == UInt8(ascii: " ") || last == UInt8(ascii: "\t") { essence.removeLast() }
    return essence
  }
}

/// Where a fork begins.
public struct StreamOrigin: Sendable, Hashable {
  /// The topic of the other stream.
  public var source: Bytes
  public var position: StreamPosition
  /// How many bytes, or messages of a JSON stream, the fork has after the position.
  public var subOffset: UInt32
  /// The number of messages that were copied up to the position, and the position of the last one. They are the fork's
  /// first records.
  public var inheritedCount: UInt16 = 0
  public var inheritedEnd = StreamPosition.start

  public init(source: Bytes, position: StreamPosition, subOffset: UInt32) {
    self.source = source
    self.position = position
    self.subOffset = subOffset
  }
}

/// What a shard knows about the durable stream of one topic.
public struct StreamStatus: Sendable, Hashable {
  /// Nil if the topic was never created as a stream, and only has messages.
  public var properties: StreamProperties?
  public var isClosed: Bool
  /// Only for a deleted stream: the topics of streams that were forked from it. While one of them exists, its name is
  /// reserved.
  public var forks: [Bytes]
  /// Messages up to this offset do not belong to the stream.
  public var start: Offset
  /// The newest message, or 0 if the stream has no messages.
  public var newest: Offset
  /// Whether a reader must renew the time to live.
  public var isRenewalDue: Bool

  public init(
    properties: StreamProperties?, isClosed: Bool, forks: [Bytes] = [], start: Offset, newest: Offset,
    isRenewalDue: Bool = false
  ) {
    self.properties = properties
    self.isClosed = isClosed
    self.forks = forks
    self.start = start
    self.newest = newest
    self.isRenewalDue = isRenewalDue
  }

  public var isDeleted: Bool { !forks.isEmpty }

  /// The part in the positions of the stream's own messages.
  public var ownPart: Int { properties?.origin.map { $0.position.part + 1 } ?? 0 }

  /// The stream's own messages are after this offset.
  private var ownStart: Offset { Offset(start.value &+ UInt64(properties?.origin?.inheritedCount ?? 0)) }
  private var inheritedEnd: StreamPosition { properties?.origin?.inheritedEnd ?? .start }

  /// The position after the last message.
  public var end: StreamPosition { newest > ownStart ? StreamPosition(part: ownPart, offset: newest) : inheritedEnd }

  /// The position after a message of the stream, whose record contains `change`.
  public func position(of record: RecordView, _ change: StreamChange?) -> StreamPosition {
    change?.inherited ?? StreamPosition(part: ownPart, offset: record.offset)
  }

  /// The log offset after which a reader at this position continues. The positions of inherited messages are stored
  /// only in their records, so a reader within those messages must scan from the first one.
  public func offset(at position: StreamPosition) -> Offset {
    if position.part >= ownPart { return max(position.offset, ownStart) }
    return position >= inheritedEnd ? ownStart : start
  }
}

/// Why a shard did not change a durable stream.
public enum StreamRefusal: Sendable, Hashable {
  case notFound
  /// The stream was deleted, and its name is reserved while one of its forks exists.
  case deletedWithForks
  case alreadyExists(isSame: Bool)
  /// The stream has expired, and must be removed before its name can be used again.
  case expired
  case closed
  case otherContentType
  /// The `Stream-Seq` is not greater than the last one.
  case sequenceTooLow
  /// The producer has sent this request before. Its last accepted sequence number is given.
  case alreadyAppended(UInt64)
  /// Another instance of the producer has written with this later epoch.
  case newerEpoch(UInt64)
  /// The first request of an epoch must have the sequence number 0.
  case epochStartsAtZero
  /// This sequence number of the producer was expected.
  case sequenceGap(expected: UInt64)
  case tooManyStreams
  case tooManyProducers
  /// Another read has just renewed the time to live.
  case renewedAlready

  /// All refusals, in the order of their codes in a `ShardError`.
  private static func all(_ number: UInt64) -> [StreamRefusal] {
    [
      .notFound, .deletedWithForks, .alreadyExists(isSame: number == 1), .expired, .closed, .otherContentType,
      .sequenceTooLow,
      .alreadyAppended(number), .newerEpoch(number), .epochStartsAtZero, .sequenceGap(expected: number),
      .tooManyStreams, .tooManyProducers,
      .renewedAlready,
    ]
  }

  public var error: ShardError {
    let number: UInt64 =
      switch self {
      case .alreadyExists(let isSame): isSame ? 1 : 0
      case .alreadyAppended(let number), .newerEpoch(let number), .sequenceGap(let number): number
      default: 0
      }
    return .feature(.streams, code: UInt8(Self.all(number).prefix { $0 != self }.count), number: number)
  }

  /// Nil if the error is another one.
  public init?(_ error: ShardError) {
    guard case .feature(.streams, let code, let number) = error,
      let refusal = Self.all(number).dropFirst(Int(code)).first
    else { return nil }
    self = refusal
  }
}
