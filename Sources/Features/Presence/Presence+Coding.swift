public import Core
public import Feeds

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
  public static let blanks: [Self] = [.announce(.blank), .query(.blank)]

  public var isBulk: Bool { if case .query = self { true } else { false } }

  public var effect: FeatureEffect { .reads }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .announce(let announcement): c.kind(0, .announce(c.value(announcement)))
    case .query(let request): c.kind(1, .query(c.value(request)))
    }
  }
}

extension PresenceAnswer: FeatureValue {
  public static let feature = FeatureTag.presence
  public static let blanks: [Self] = [.receipt(.blank), .list(.blank)]

  /// A receipt must stay in order with the pushes that it counts.
  public var isBulk: Bool { if case .list = self { true } else { false } }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .receipt(let receipt): c.kind(0, .receipt(c.value(receipt)))
    case .list(let list): c.kind(1, .list(c.value(list)))
    }
  }
}

extension PresencePush: FeatureValue {
  public static let feature = FeatureTag.presence
  public static let blanks = [Self(shard: .blank, table: 0, number: 0, changes: [])]

  /// Nil unless the reply is a valid push about presence.
  public init?(_ reply: ShardReply) {
    guard let push = reply.pushed(as: Self.self)?.value, push.shard == reply.shard else { return nil }
    self = push
  }

  public func coded(by c: Coder) -> Self {
    Self(shard: c.value(shard), table: c.number(table), number: c.number(number), changes: c.elements(changes))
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
  public static let blanks = [Self(topic: .blank, member: .blank)]

  public func coded(by c: Coder) -> Self { Self(topic: c.value(topic), member: c.value(member), owner: c.value(owner)) }
}

extension PresenceAnnouncement: Coded {
  public static let blanks = [Self(source: 0, sequence: 0)]

  public func coded(by c: Coder) -> Self {
    Self(
      source: c.number(source), sequence: c.number(sequence), begins: c.flag(begins), completes: c.flag(completes),
      entries: c.elements(entries), watch: c.elements(watch), unwatch: c.elements(unwatch))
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

extension PresenceReceipt: Coded {
  public static let blanks = [Self(table: 0, sequence: 0, pushes: 0)]

  public func coded(by c: Coder) -> Self {
    Self(
      table: c.number(table), sequence: c.number(sequence), pushes: c.number(pushes), wantsWhole: c.flag(wantsWhole),
      refused: c.elements(refused))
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

extension PresenceChange: Coded {
  public static let blanks = [Self(topic: .blank)]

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
