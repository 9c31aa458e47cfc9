public import Core

/// The time between two splits of a shard, in which it has the same topics. A replica executes only requests of its own
/// epoch.
public struct Epoch: Comparable, Coded {
  /// Of a shard that has existed from the start, and was not split since.
  public static let first = Epoch(0)
  public static let blanks = [first]
  public static let canGrow = false
  /// The longest wait for its `End`, and for the first leader of a child.
  public static let answerTimeout = TimeSpan.seconds(1)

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

  /// From a replica to a router, behind its last results and pushes: the feeds of all earlier epochs have ended. Their
  /// requests that this replica has not answered have no effect.
  public struct End: Equatable, Coded {
    public static let blanks = [End(before: .first, .blank)]

    public let next: Epoch
    public let map: ShardMap

    public init(before next: Epoch, _ map: ShardMap) {
      self.next = next
      self.map = map
    }

    public func coded(by c: Coder) -> Self { Self(before: c.value(next), c.value(map)) }
  }
}
