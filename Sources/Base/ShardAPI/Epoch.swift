public import Core

/// The time between two splits of a shard, in which it has the same topics. A replica executes only requests of its own
/// epoch.
///
/// Unstored messages are never repeated, so their publishers pause from before a split until all subscribers are back:
///
/// ```
///   router ◀─ holdUnstored ── leader of the parent
///          ── unstoredHeld ─▶ with all answers: appends the split
///          ◀─ ended ───────── behind its last results and pushes
///          ── ready ────────▶
///          ◀─ resume ──────── when all edges that had feeds are ready
/// ```
public struct Epoch: Comparable, Coded {
  /// Of a shard that has existed from the start, and was not split since.
  public static let first = Epoch(0)
  public static let blanks = [first]
  /// The longest wait for `unstoredHeld`, for `ended`, and for the first leader of a child.
  public static let answerTimeout = TimeSpan.seconds(1)
  /// The longest wait for `ready`, and for `resume`.
  public static let readyTimeout = TimeSpan.seconds(2)

  /// The number of the shard that the split has created.
  public let value: UInt16

  public init(_ value: UInt16) { self.value = value }

  /// The epoch of a shard that has applied its log up to this offset.
  public init(of shard: ShardID, in map: ShardMap, applied: Offset = Offset(.max)) {
    let newest = map.children(of: shard).last { map.inherited(by: $0) <= applied } ?? shard
    value = map.inherited(by: newest) == .zero ? 0 : newest.value
  }

  public static func < (a: Self, b: Self) -> Bool { a.value < b.value }
  public func coded(by c: Coder) -> Self { Self(c.number(value)) }

  /// From a router to a replica.
  public enum Signal: Coded {
    case unstoredHeld
    /// The router has heard of the split from its node, and asks for `ended`.
    case awaitsEnd
    /// The subscribers of the edge receive from both halves.
    case ready

    public static let blanks: [Self] = [.unstoredHeld, .awaitsEnd, .ready]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .unstoredHeld: c.kind(0, self)
      case .awaitsEnd: c.kind(1, self)
      case .ready: c.kind(2, self)
      }
    }
  }

  /// From a replica to a router.
  public enum Notice: Equatable, Coded {
    case holdUnstored
    /// The feeds of all earlier epochs have ended. Their requests that this replica has not answered have no effect.
    case ended(before: Epoch, ShardMap)
    case resume(Epoch)

    public static let blanks: [Self] = [.holdUnstored, .ended(before: .first, .blank), .resume(.first)]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .holdUnstored: c.kind(0, self)
      case .ended(let epoch, let map): c.kind(1, .ended(before: c.value(epoch), c.value(map)))
      case .resume(let epoch): c.kind(2, .resume(c.value(epoch)))
      }
    }
  }
}
