public import Core
public import ShardAPI

extension FeatureTag {
  public static let sessions = FeatureTag(2)
}

extension Ticket.Owner {
  public static let sessions = feature(.sessions)
}

extension ShardError {
  /// The client has connected elsewhere, or its session has ended.
  public static let sessionLost = feature(.sessions, code: 1)
  /// An earlier change of the session was refused. Repeat this one.
  public static let sessionDiffers = feature(.sessions, code: 2)
}

extension ShardRequest.Operation {
  public static func session(_ operation: SessionOperation) -> Self { .feature(FeatureRequest(operation, .attached)) }
  /// For a request that the router may give up.
  public static func sessionQuery(_ operation: SessionOperation) -> Self {
    .feature(FeatureRequest(operation, .forClient))
  }
}

extension SessionOperation: FeatureValue {
  public static let feature = FeatureTag.sessions
  public static let blanks: [Self] = [
    .change(.blank), .unused(.blank), .claim([]), .search(.blank), .find(Bytes()), .holders(.blank),
  ]

  public var home: RequestHome? {
    switch self {
    case .change(.open(let opening)): .name(opening.client)
    case .change(.save(let save)): .name(save.claim.client)
    case .change(.close(let closing)): .name(closing.save.claim.client)
    case .unused(let claim): .name(claim.client)
    case .find(let client): .name(client)
    // If a split has moved the will, the new shard's leader sends the will again, and its idempotency key prevents a
    // duplicate.
    case .change: .sameShard
    case .claim, .search, .holders: nil
    }
  }

  public var requiredAccess: RequiredAccess {
    switch self {
    case .search, .find: .admin
    case .change, .unused, .claim, .holders: .node
    }
  }

  public var effect: FeatureEffect {
    switch self {
    case .change(.open(let opening)): opening.will == nil && opening.expiry == 0 ? .releases : .writes
    case .change(.save(let save)): save.subscriptions == nil ? .releases : .writes
    case .change: .releases
    case .unused, .claim, .search, .find, .holders: .reads
    }
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .change(let change): c.kind(0, .change(c.value(change)))
    case .unused(let claim): c.kind(1, .unused(c.value(claim)))
    case .claim(let claims): c.kind(2, .claim(c.claims(claims)))
    case .search(let search): c.kind(3, .search(c.value(search)))
    case .find(let client): c.kind(4, .find(c.client(client)))
    case .holders(let will): c.kind(5, .holders(c.value(will)))
    }
  }
}

extension SessionAnswer: FeatureValue {
  public static let feature = FeatureTag.sessions
  public static let blanks: [Self] = [.opened(.blank), .done, .lost([]), .found([], remaining: 0), .holders(.blank)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .opened(let opened): c.kind(0, .opened(c.value(opened)))
    case .done: c.kind(1, .done)
    case .lost(let claims): c.kind(2, .lost(c.claims(claims)))
    case .found(let sessions, let remaining):
      c.kind(3, .found(c.list(sessions, atMost: OwnedPage.maximumItems), remaining: c.number(remaining)))
    case .holders(let holders): c.kind(4, .holders(c.value(holders)))
    }
  }
}

extension SessionNotice: FeatureValue {
  public static let feature = FeatureTag.sessions
  public static let blanks: [Self] = [
    .takenOver(.blank, .blank), .willDue(.blank, number: 0, record: Bytes()),
    .lateWillDue(.blank, number: 0, record: Bytes(), .blank),
  ]

  /// Nil unless the reply is a valid notice.
  public init?(_ reply: ShardReply) {
    guard let notice = reply.pushed(as: Self.self)?.value, notice.shard == reply.shard else { return nil }
    self = notice
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .takenOver(let shard, let claim): c.kind(0, .takenOver(c.value(shard), c.value(claim)))
    case .willDue(let shard, let number, let record):
      c.kind(1, .willDue(c.value(shard), number: c.number(number), record: c.will(record)))
    case .lateWillDue(let shard, let number, let record, let late):
      c.kind(2, .lateWillDue(c.value(shard), number: c.number(number), record: c.will(record), c.value(late)))
    }
  }
}

extension SessionChange: Coded {
  public static let blanks: [Self] = [
    .open(.blank), .save(.blank), .close(.blank), .ownerLost(.blank), .expire(.blank), .removeWill(0),
    .saveByPatch(.blank), .closeByPatch(.blank),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .open(let opening): c.kind(0, .open(c.value(opening)))
    case .save(let save): c.kind(1, .save(c.value(save)))
    case .close(let closing): c.kind(2, .close(c.value(closing)))
    case .ownerLost(let owner): c.kind(3, .ownerLost(c.value(owner)))
    case .expire(let claim): c.kind(4, .expire(c.value(claim)))
    case .removeWill(let number): c.kind(5, .removeWill(c.number(number)))
    case .saveByPatch(let save): c.kind(6, .saveByPatch(c.value(save)))
    case .closeByPatch(let closing): c.kind(7, .closeByPatch(c.value(closing)))
    }
  }
}

extension SessionClaim: Coded {
  public static let blanks = [Self(client: Bytes(), epoch: 0)]

  public func coded(by c: Coder) -> Self { Self(client: c.client(client), epoch: c.number(epoch)) }
}

extension SessionWill: Coded {
  public static let blanks = [Self(record: Bytes(), delay: 0)]

  public func coded(by c: Coder) -> Self {
    var will = Self(record: c.will(record), delay: c.number(delay))
    will.connectedAt = c.added(1, connectedAt)
    return will
  }
}

extension SessionOpening: Coded {
  public static let blanks = [Self(client: Bytes(), owner: .blank, nonce: 0, isClean: false, expiry: 0, will: nil)]

  public func coded(by c: Coder) -> Self {
    Self(
      client: c.client(client), owner: c.value(owner), nonce: c.number(nonce), isClean: c.flag(isClean),
      expiry: c.number(expiry), will: c.optional(will), terms: c.value(terms))
  }
}

extension SessionSave: Coded {
  public static let blanks = [Self(.blank, number: 0, subscriptions: nil, progress: nil)]

  public func coded(by c: Coder) -> Self {
    Self(
      c.value(claim), number: c.number(number), subscriptions: c.optional(subscriptions, blank: Bytes(), c.part),
      progress: c.optional(progress, blank: Bytes(), c.part))
  }
}

extension SessionClosing: Coded {
  public static let blanks = [Self(.blank, expiry: 0, will: .discard)]

  public func coded(by c: Coder) -> Self { Self(c.value(save), expiry: c.number(expiry), will: c.value(will)) }
}

extension SessionClosing.WillAction: Coded {
  public static let blanks: [Self] = [.discard, .publish, .delay(seconds: 0), .publishNow]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .discard: c.kind(0, .discard)
    case .publish: c.kind(1, .publish)
    case .delay(let seconds): c.kind(2, .delay(seconds: c.number(seconds)))
    case .publishNow: c.kind(3, .publishNow)
    }
  }
}

extension SessionOpened: Coded {
  public static let blanks = [Self(epoch: 0, identity: 0, kept: nil)]

  public func coded(by c: Coder) -> Self {
    Self(epoch: c.number(epoch), identity: c.number(identity), kept: c.optional(kept))
  }
}

extension SavedSession: Coded {
  public static let blanks = [Self(subscriptions: Bytes(), progress: Bytes(), isExact: false)]

  public func coded(by c: Coder) -> Self {
    Self(subscriptions: c.part(subscriptions), progress: c.part(progress), isExact: c.flag(isExact))
  }
}

extension Coder {
  func client(_ client: Bytes) -> Bytes { bytes(client, atMost: SessionChange.maximumClientLength) }
  func part(_ part: Bytes) -> Bytes { bytes(part, atMost: SessionChange.maximumPartLength) }
  func will(_ record: Bytes) -> Bytes { bytes(record, atMost: SessionChange.maximumWillLength) }
  fileprivate func claims(_ claims: [SessionClaim]) -> [SessionClaim] {
    list(claims, atMost: SessionLimits.claimsPerRequest)
  }
}
