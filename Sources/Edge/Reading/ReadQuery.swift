public import Core

/// What a client wants to read: filters, and where to start.
public struct ReadQuery {
  public var filters: [Filter]
  public var start: Start
  /// Whether the client wants only the newest message of each topic while it is behind.
  public var wantsNewest: Bool
  /// For a poll or a replay: messages and values after this cursor are left out.
  public var end: Cursor?
  /// For a subscription: the log is known to reach this far, so the client has not caught up before.
  public var knownEnd: Cursor?

  public enum Start: Equatable {
    case latest
    case earliest
    case time(WallTime)
    case last(Int)
    /// The current values first, then all later messages.
    case current
    /// What the client lacks after its cursor.
    case resume(ClientCursor)

    /// Resumes after a cursor that the node has made or stored itself.
    public static func cursor(_ cursor: Cursor) -> Start { .resume(ClientCursor(cursor)) }

    public var clientCursor: ClientCursor? { if case .resume(let cursor) = self { cursor } else { nil } }

    /// Whether only messages after a cursor follow, and no current values.
    public var isAfterCursor: Bool { clientCursor?.isAmongValues == false }

    public var seen: DatabaseSnapshot? { clientCursor?.seen }
  }

  public init(filters: [Filter], start: Start, wantsNewest: Bool = false) {
    self.filters = filters
    self.start = start
    self.wantsNewest = wantsNewest
  }
}
