public import Core
internal import ShardAPI

extension SessionTable {
  /// A part of a snapshot. The due wills follow the sessions, oldest first. Each is an item, because all together can
  /// be larger than an item may be.
  public enum Item: Coded {
    case session(client: Bytes, StoredSession)
    case will(DueWill)
    case newestWill(UInt64)

    public static let blanks: [Self] = [
      .session(client: Bytes(), .blank), .will(DueWill(number: 0, client: Bytes(), record: Bytes())), .newestWill(0),
    ]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .session(let client, let session): c.kind(0, .session(client: c.client(client), c.value(session)))
      case .will(let will):
        c.kind(
          1,
          .will(
            DueWill(
              number: c.number(will.number), client: c.client(will.client), record: c.will(will.record),
              late: c.added(1, will.late))))
      case .newestWill(let number): c.kind(2, .newestWill(c.number(number)))
      }
    }
  }
}

extension StoredSession: Coded {
  public static let blanks = [Self(epoch: 0, identity: 0, nonce: 0, expiry: 0)]

  public func coded(by c: Coder) -> Self {
    var session = Self(
      epoch: c.number(epoch), identity: c.number(identity), nonce: c.number(nonce), expiry: c.number(expiry))
    session.lastSave = c.number(lastSave)
    session.wasPresent = c.flag(wasPresent)
    session.wasExact = c.flag(wasExact)
    session.isExact = c.flag(isExact)
    session.owner = c.optional(owner)
    if session.owner == nil { session.disconnectedAt = c.value(disconnectedAt) }
    session.terms = c.value(terms)
    session.will = c.optional(will)
    if session.will != nil { session.willDue = c.optional(willDue) }
    session.subscriptions = c.part(subscriptions)
    session.progress = c.part(progress)
    if let anonymousAccount = c.anonymousAccount(anonymousAccount) { session.anonymousAccount = anonymousAccount }
    return session
  }
}
