public import Core
public import Feeds

extension StreamStatus: Coded {
  public static let blanks = [Self(properties: nil, isClosed: false, start: .zero, newest: .zero)]

  public func coded(by c: Coder) -> Self {
    Self(
      properties: c.optional(properties), isClosed: c.flag(isClosed),
      forks: c.list(forks, atMost: StreamLimits.rememberedForks, blank: Topic.blank.bytes) { c.value(Topic(trusting: $0)).bytes },
      start: c.value(start), newest: c.value(newest), isRenewalDue: c.flag(isRenewalDue))
  }
}

extension StreamProperties: Coded {
  public static let blanks = [Self(contentType: Bytes())]

  public func coded(by c: Coder) -> Self {
    Self(
      contentType: c.field(contentType), timeToLive: c.optional(timeToLive, blank: 0, c.number), expiresAt: c.optional(expiresAt),
      origin: c.optional(origin))
  }
}

extension StreamOrigin: Coded {
  public static let blanks = [Self(source: Bytes(), position: .start, subOffset: 0)]

  public func coded(by c: Coder) -> Self {
    var origin = Self(source: c.field(source), position: c.position(position), subOffset: c.number(subOffset))
    (origin.inheritedCount, origin.inheritedEnd) = (c.number(inheritedCount), c.position(inheritedEnd))
    return origin
  }
}

extension StreamRefusal: Coded {
  public static let blanks: [Self] = [
    .notFound, .deletedWithForks, .alreadyExists(isSame: false), .expired, .closed, .otherContentType, .sequenceTooLow, .alreadyAppended(0),
    .newerEpoch(0), .epochStartsAtZero, .sequenceGap(expected: 0), .tooManyStreams, .tooManyProducers, .incomplete,
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .notFound: c.kind(0, self)
    case .deletedWithForks: c.kind(1, self)
    case .alreadyExists(let isSame): c.kind(2, .alreadyExists(isSame: c.flag(isSame)))
    case .expired: c.kind(3, self)
    case .closed: c.kind(4, self)
    case .otherContentType: c.kind(5, self)
    case .sequenceTooLow: c.kind(6, self)
    case .alreadyAppended(let last): c.kind(7, .alreadyAppended(c.number(last)))
    case .newerEpoch(let epoch): c.kind(8, .newerEpoch(c.number(epoch)))
    case .epochStartsAtZero: c.kind(9, self)
    case .sequenceGap(let expected): c.kind(10, .sequenceGap(expected: c.number(expected)))
    case .tooManyStreams: c.kind(11, self)
    case .tooManyProducers: c.kind(12, self)
    case .incomplete: c.kind(13, self)
    }
  }
}

extension Coder {
  /// A field of the record that has created a stream. Records store its length as u16.
  fileprivate func field(_ value: Bytes) -> Bytes { bytes(value, atMost: Int(UInt16.max)) }

  fileprivate func position(_ position: StreamPosition) -> StreamPosition {
    StreamPosition(part: number(position.part, atMost: StreamLimits.forkDepth), offset: clientOffset(position.offset))
  }
}
