public import Core

extension StreamStatus: Coded {
  public static let blanks = [Self(properties: nil, isClosed: false, start: .zero, newest: .zero)]

  public func coded(by c: Coder) -> Self {
    Self(
      properties: c.optional(properties), isClosed: c.flag(isClosed),
      forks: c.forks(forks),
      start: c.value(start), newest: c.value(newest), isRenewalDue: c.flag(isRenewalDue))
  }
}

extension StreamProperties: Coded {
  public static let blanks = [Self(contentType: Bytes())]

  public func coded(by c: Coder) -> Self {
    Self(
      contentType: c.field(contentType), timeToLive: c.optional(timeToLive, blank: 0, c.number),
      expiresAt: c.optional(expiresAt), origin: c.optional(origin))
  }
}

extension StreamOrigin: Coded {
  public static let blanks = [Self(source: Bytes(), position: .start, subOffset: 0)]

  public func coded(by c: Coder) -> Self {
    var origin = Self(source: c.field(source), position: c.position(position), subOffset: c.number(subOffset))
    origin.inheritedCount = c.number(inheritedCount)
    origin.inheritedEnd = c.position(inheritedEnd)
    return origin
  }
}

extension StoredStream: Coded {
  public static let blanks = [Self(topic: Bytes(), stream: DurableStream())]

  public func coded(by c: Coder) -> Self {
    var new = DurableStream()
    new.properties = c.optional(stream.properties)
    new.owner = c.field(stream.owner)
    new.lastChange = c.value(stream.lastChange)
    new.renewed = c.value(stream.renewed)
    new.sequence = c.optional(stream.sequence, blank: Bytes(), c.field)
    new.closedBy = c.optional(stream.closedBy)
    new.newestBeforeClose = c.optional(stream.newestBeforeClose)
    new.forks = c.forks(stream.forks)
    // Decoding accepts any number of producers. Only the leader enforces the limit.
    let producers = c.list(
      stream.producers.sorted { $0.key.precedes($1.key) }, atMost: .max, blank: (key: .blank, value: .blank)
    ) {
      (key: c.value($0.key), value: c.value($0.value))
    }
    for (key, progress) in producers { new.producers[key] = progress }
    return Self(topic: c.field(topic), stream: new)
  }
}

extension DurableStream.ProducerKey: Coded {
  static let blanks = [Self(owner: Bytes(), name: Bytes())]

  func coded(by c: Coder) -> Self { Self(owner: c.field(owner), name: c.field(name)) }

  fileprivate func precedes(_ other: Self) -> Bool {
    owner == other.owner ? name.precedes(other.name) : owner.precedes(other.owner)
  }
}

extension DurableStream.ProducerProgress: Coded {
  static let blanks = [Self(epoch: 0, sequence: 0, lastWrite: .blank)]

  func coded(by c: Coder) -> Self {
    Self(epoch: c.number(epoch), sequence: c.number(sequence), lastWrite: c.value(lastWrite))
  }
}

extension Coder {
  /// A field of a record, which stores its length as u16.
  fileprivate func field(_ value: Bytes) -> Bytes { bytes(value, atMost: Int(UInt16.max)) }

  fileprivate func position(_ position: StreamPosition) -> StreamPosition {
    StreamPosition(
      part: number(position.part, atMost: StreamLimits.forkDepth), offset: Offset(number(position.offset.value)))
  }

  fileprivate func forks(_ topics: [Bytes]) -> [Bytes] {
    list(topics, atMost: StreamLimits.rememberedForks, blank: Topic.blank.bytes) { value(Topic(trusting: $0)).bytes }
  }
}
