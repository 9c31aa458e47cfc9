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

    /// A poll that ends among the current values appends this and the position of the last one to its cursor.
    public static let valuesMark = "~values~"

    public var cursor: Cursor? {
      switch self {
      case .cursor(let cursor), .remainingValues(let cursor, _): cursor
      case .latest, .earliest, .time, .last, .current: nil
      }
    }

    public var seen: DatabaseSnapshot? { if case .cursor(let cursor) = self { cursor.seen } else { nil } }

    /// Parses a cursor as a client has received it.
    public init(cursor text: String) throws(CursorError) {
      let parts = text.split(separator: "~", omittingEmptySubsequences: false)
      guard parts.count >= 4, "~\(parts[parts.count - 2])~" == Self.valuesMark else {
        self = .cursor(try Cursor(parsing: text).startOfAnyFilters)
        return
      }
      let last = try Position(parsing: parts[parts.count - 1])
      self = .remainingValues(try Cursor(parsing: parts.dropLast(2).joined(separator: "~")), after: last)
    }
  }

  public init(filters: [Filter], start: Start, wantsNewest: Bool = false) {
    self.filters = filters
    self.start = start
    self.wantsNewest = wantsNewest
  }
}
