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
    case cursor(Cursor)
    /// The current values after a position, in the order of shards and offsets. Then all messages after the cursor.
    case remainingValues(Cursor, after: Position)

    public var cursor: Cursor? {
      switch self {
      case .cursor(let cursor), .remainingValues(let cursor, _): cursor
      case .latest, .earliest, .time, .last, .current: nil
      }
    }

    public var seen: DatabaseSnapshot? { if case .cursor(let cursor) = self { cursor.seen } else { nil } }

    /// Parses a cursor as a client has received it.
    public init(cursor text: String) throws(CursorError) {
      let (cursor, lastValue) = try Cursor.parse(text)
      self = lastValue.map { .remainingValues(cursor, after: $0) } ?? .cursor(cursor.startOfAnyFilters)
    }
  }

  public init(filters: [Filter], start: Start, wantsNewest: Bool = false) {
    self.filters = filters
    self.start = start
    self.wantsNewest = wantsNewest
  }
}
