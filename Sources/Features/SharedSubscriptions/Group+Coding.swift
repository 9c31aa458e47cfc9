public import Core
public import Feeds

extension FeatureTag {
  public static let sharedSubscriptions = FeatureTag(3)
}

extension Ticket.Owner {
  public static let groups = feature(.sharedSubscriptions)
}

extension ShardError {
  /// Another member of the group has received one of the messages.
  public static let claimedByOther = feature(.sharedSubscriptions, code: 1)
  public static let noSuchGroup = feature(.sharedSubscriptions, code: 2)
  public static let groupHasMembers = feature(.sharedSubscriptions, code: 3)
}

extension ShardRequest.Operation {
  public static func group(
    _ group: GroupName, _ operation: GroupOperation, routing: FeatureRequest.Routing = .attaching
  ) -> Self {
    .feature(FeatureRequest(GroupRequest(group: group, operation: operation), routing))
  }
}

public struct GroupRequest: FeatureValue {
  public static let feature = FeatureTag.sharedSubscriptions
  public static let blanks = [Self(group: .blank, operation: .blank)]

  public let group: GroupName
  public let operation: GroupOperation

  public var effect: FeatureEffect {
    switch operation {
    case .release, .confirm: .reads
    case .join, .claim, .extendExpiry, .reset: .writes
    case .leave, .acknowledge, .finish, .delete: .releases
    }
  }

  public func coded(by c: Coder) -> Self { Self(group: c.value(group), operation: c.value(operation)) }
}

/// The answer to a request that has succeeded.
public struct GroupAnswer: FeatureValue {
  public static let feature = FeatureTag.sharedSubscriptions
  public static let blanks = [Self()]

  public func coded(by c: Coder) -> Self { self }
}

extension GroupReply {
  /// Nil unless the reply is a valid one about groups.
  public init?(_ reply: ShardReply) {
    if let answer = FeatureAnswer<GroupAnswer>(reply) {
      self.init(shard: reply.shard, .answer(answer.ticket, answer.result.refusal))
    } else if let (push, pieces) = reply.pushed(as: GroupPush.self) {
      self.init(
        shard: reply.shard,
        .push(
          GroupPush(group: push.group, opening: push.opening, pieces: pieces, gap: push.gap, finished: push.finished)))
    } else if case .feature(let reply) = reply, reply.feature == .sharedSubscriptions,
      case .ended(let reason) = reply.content
    {
      self.init(shard: reply.shard, .ended(reason))
    } else {
      return nil
    }
  }
}

extension Result where Failure == ShardError {
  var refusal: ShardError? { if case .failure(let refusal) = self { refusal } else { nil } }
}

/// The pieces travel beside the message, see `FeatureReply`.
extension GroupPush: FeatureValue {
  public static let feature = FeatureTag.sharedSubscriptions
  public static let blanks = [Self(group: .blank, opening: 0, pieces: [])]

  public func coded(by c: Coder) -> Self {
    Self(
      group: c.value(group), opening: c.number(opening), pieces: pieces, gap: c.optional(gap),
      finished: c.offsets(finished))
  }
}

extension GroupName: Coded {
  public static let blanks = [Self(name: Bytes(), filter: .blank)]

  public func coded(by c: Coder) -> Self {
    Self(name: c.bytes(name, atMost: GroupLimits.nameBytes), filter: c.value(filter))
  }
}

extension GroupOperation: Coded {
  public static let blanks: [Self] = [
    .join(.blank), .leave(opening: 0, isPermanent: false), .acknowledge([]), .release(opening: 0, []),
    .claim(session: 0, []),
    .extendExpiry(seconds: 0), .finish([]), .delete, .reset(.zero), .confirm(bytes: 0),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .join(let membership): c.kind(0, .join(c.value(membership)))
    case .leave(let opening, let isPermanent):
      c.kind(1, .leave(opening: c.number(opening), isPermanent: c.flag(isPermanent)))
    case .acknowledge(let offsets): c.kind(2, .acknowledge(c.offsets(offsets)))
    case .release(let opening, let offsets): c.kind(3, .release(opening: c.number(opening), c.offsets(offsets)))
    case .claim(let session, let offsets): c.kind(4, .claim(session: c.number(session), c.offsets(offsets)))
    case .extendExpiry(let seconds): c.kind(5, .extendExpiry(seconds: c.number(seconds)))
    case .finish(let offsets): c.kind(6, .finish(c.offsets(offsets)))
    case .delete: c.kind(7, .delete)
    case .reset(let offset): c.kind(8, .reset(c.value(offset)))
    case .confirm(let bytes): c.kind(9, .confirm(bytes: c.number(bytes)))
    }
  }
}

extension GroupMembership: Coded {
  public static let blanks = [Self(opening: 0, members: 0, credit: 0)]

  public func coded(by c: Coder) -> Self {
    Self(
      opening: c.number(opening), members: c.number(members, atMost: GroupLimits.members),
      credit: c.number(credit, atMost: GroupLimits.credit), holding: c.offsets(holding))
  }
}

extension GroupCommand: Coded {
  public static let blanks: [Self] = [
    .open(.blank), .acknowledge(.blank, []), .claim(.blank, session: 0, []), .close(.blank),
    .extendExpiry(.blank, seconds: 0),
    .reset(.blank, .zero),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .open(let group): c.kind(0, .open(c.value(group)))
    case .acknowledge(let group, let ranges): c.kind(1, .acknowledge(c.value(group), c.ranges(ranges)))
    case .claim(let group, let session, let offsets):
      c.kind(2, .claim(c.value(group), session: c.number(session), c.offsets(offsets)))
    case .close(let group): c.kind(3, .close(c.value(group)))
    case .extendExpiry(let group, let seconds): c.kind(4, .extendExpiry(c.value(group), seconds: c.number(seconds)))
    case .reset(let group, let offset): c.kind(5, .reset(c.value(group), c.value(offset)))
    }
  }
}

extension GroupProgress: Coded {
  public static let blanks = [Self(group: .blank, cursor: .zero, created: .blank, updated: .blank)]

  public func coded(by c: Coder) -> Self {
    Self(
      group: c.value(group), cursor: c.value(cursor), doneRanges: c.ranges(doneRanges), created: c.value(created),
      updated: c.value(updated), expiry: c.number(expiry),
      claims: c.list(claims, atMost: GroupLimits.claims, blank: GroupClaim(offset: .zero, session: 0)) {
        GroupClaim(offset: c.value($0.offset), session: c.number($0.session))
      })
  }
}

extension Coder {
  fileprivate func offsets(_ offsets: [Offset]) -> [Offset] { list(offsets, atMost: GroupLimits.offsets) }

  fileprivate func ranges(_ ranges: [OffsetRange]) -> [OffsetRange] {
    var end: Offset?
    return list(ranges, atMost: GroupLimits.doneRanges, blank: OffsetRange(first: .zero, last: .zero)) {
      let first = value($0.first)
      let last = value($0.last)
      require(first <= last && end.map { $0 < first } ?? true, .invalid("offset ranges out of order"))
      end = last
      return OffsetRange(first: first, last: max(first, last))
    }
  }
}
