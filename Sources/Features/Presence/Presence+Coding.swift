public import Core
public import ShardAPI

extension FeatureTag {
  public static let presence = FeatureTag(4)
}

extension Ticket.Owner {
  public static let presence = feature(.presence)
}

extension ShardRequest.Operation {
  public static func presence(_ operation: PresenceOperation) -> Self { .feature(FeatureRequest(operation, .repeated)) }
}

extension PresenceOperation: FeatureValue {
  public static let feature = FeatureTag.presence
  public static let blanks: [Self] = [.report(.blank), .query(.blank)]

  public var isBulk: Bool { if case .query = self { true } else { false } }

  public var effect: FeatureEffect { .reads }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .report(let report): c.kind(0, .report(c.value(report)))
    case .query(let request): c.kind(1, .query(c.value(request)))
    }
  }
}

extension PresenceAnswer: FeatureValue {
  public static let feature = FeatureTag.presence
  public static let blanks: [Self] = [.reported(refused: []), .list(.blank)]

  public var isBulk: Bool { if case .list = self { true } else { false } }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .reported(let refused): c.kind(0, .reported(refused: c.elements(refused)))
    case .list(let list): c.kind(1, .list(c.value(list)))
    }
  }
}

extension PresenceMember: Coded {
  public static let blanks = [Self(id: Bytes(), data: Bytes(), since: .blank, connections: 0)]

  public func coded(by c: Coder) -> Self {
    Self(
      id: c.id(id), data: c.text(data, atMost: PresenceLimits.dataBytes), since: c.value(since),
      connections: c.count(connections))
  }
}

extension PresenceEntry: Coded {
  public static let blanks = [Self(topic: .blank, id: Bytes())]

  public func coded(by c: Coder) -> Self {
    Self(
      topic: c.value(topic), id: c.id(id), data: c.text(data, atMost: PresenceLimits.dataBytes), since: c.value(since),
      owner: c.value(owner))
  }
}

extension PresenceRow {
  public static let blanks: [Self] = [.member(.blank), .watch(.blank)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .member(let entry): c.kind(0, .member(c.value(entry)))
    case .watch(let topic): c.kind(1, .watch(c.value(topic)))
    }
  }
}

extension PresenceListRequest: Coded {
  public static let blanks = [Self(filters: [], limit: 0)]

  public func coded(by c: Coder) -> Self {
    Self(
      filters: c.elements(filters), limit: c.number(limit, atMost: PresenceLimits.elements),
      after: c.optional(after, blank: Bytes(), c.id), wantsCountOnly: c.flag(wantsCountOnly))
  }
}

extension PresenceRejection: Coded {
  public static let blanks = [Self(topic: .blank, id: Bytes(), reason: .topicFull)]

  public func coded(by c: Coder) -> Self { Self(topic: c.value(topic), id: c.id(id), reason: c.choice(reason)) }
}

extension PresenceList: Coded {
  public static let blanks = [Self(topics: [], count: 0)]

  public func coded(by c: Coder) -> Self {
    Self(
      topics: c.elements(topics), count: c.count(count), isTruncated: c.flag(isTruncated), isPartial: c.flag(isPartial))
  }
}

extension PresenceList.Entry: Coded {
  public static let blanks = [Self(topic: .blank, count: 0)]

  public func coded(by c: Coder) -> Self {
    Self(topic: c.value(topic), count: c.count(count), members: c.elements(members))
  }
}

extension PresenceChange: FeatureValue {
  public static let feature = FeatureTag.presence
  public static let blanks = [Self(topic: .blank)]

  public var pushedBytes: Int { joined.reduce(topic.bytes.count) { $0 + $1.id.count + $1.data.count + 32 } }

  public func coded(by c: Coder) -> Self {
    Self(
      topic: c.value(topic), begins: c.flag(begins), completes: c.flag(completes), isPartial: c.flag(isPartial),
      joined: c.elements(joined), left: c.list(left, atMost: PresenceLimits.elements, blank: Bytes(), c.id))
  }
}

extension Coder {
  fileprivate func id(_ id: Bytes) -> Bytes { text(id, atMost: PresenceLimits.idBytes) }
  fileprivate func count(_ count: Int) -> Int { number(count, atMost: Int(UInt32.max)) }
  fileprivate func elements<T: Coded>(_ elements: [T]) -> [T] { list(elements, atMost: PresenceLimits.elements) }
}
