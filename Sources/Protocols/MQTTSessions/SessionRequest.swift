public import Core
public import ShardAPI

/// A request of an edge to the shard that stores a client's session.
public enum SessionOperation: Sendable {
  /// Is written to the log, and answered when it is committed.
  case change(SessionChange)
  /// The answer to `SessionNotice.takenOver` from an edge that has nothing to close.
  case unused(SessionClaim)
  /// Asks which of these sessions no longer belong to the edge. Between two attachments, it may have missed notices.
  case claim([SessionClaim])
  /// For administrators. Both are answered with `found`.
  case search(SessionSearch)
  case find(Bytes)
  /// Asks which connected clients have this will.
  case holders(WillIdentity)
}

public typealias SessionReply = FeatureAnswer<SessionAnswer>

/// A leader's answer to a `SessionOperation`.
public enum SessionAnswer: Sendable, Equatable {
  case opened(SessionOpened)
  case done
  /// The claimed sessions that no longer belong to the owner.
  case lost([SessionClaim])
  /// A search is complete when no sessions remain to be examined.
  case found([SessionSummary], remaining: UInt32)
  case holders(WillHolders)
}

/// What a shard reports about its sessions without a request.
public enum SessionNotice: Sendable, Equatable {
  /// The client has connected elsewhere.
  case takenOver(ShardID, SessionClaim)
  /// The receiver publishes the will and then reports `SessionChange.removeWill`. The notice goes to the edge on the
  /// node of the shard's leader.
  case willDue(ShardID, number: UInt64, record: Bytes)
  /// The same for a will whose client may be back. It never leaves the node, so it needs no format level.
  case lateWillDue(ShardID, number: UInt64, record: Bytes, LateWill)

  public var shard: ShardID {
    switch self {
    case .takenOver(let shard, _), .willDue(let shard, _, _), .lateWillDue(let shard, _, _, _): shard
    }
  }
}

public enum SessionLimits {
  /// The maximum number of sessions in one claim.
  public static let claimsPerRequest = 1000
}
