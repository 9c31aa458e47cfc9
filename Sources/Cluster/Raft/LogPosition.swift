public import Core

/// The number of an election. Each term has at most one leader.
public typealias Term = UInt64

/// Identifies an entry. Two entries with the same offset and term are equal, and so are the logs before them (§3.5).
///
/// Positions are ordered as in elections: a later term is newer, and in the same term the longer log (§3.6.1).
public struct LogPosition: Hashable, Comparable, Sendable, CustomStringConvertible {
  public var offset: Offset
  public var term: Term

  public init(offset: Offset, term: Term) {
    self.offset = offset
    self.term = term
  }

  public static let zero = LogPosition(offset: .zero, term: 0)
  public static func < (a: LogPosition, b: LogPosition) -> Bool { (a.term, a.offset) < (b.term, b.offset) }
  public var description: String { "\(offset)@\(term)" }
}
