public import Core

/// The period between two splits of a shard, during which the shard's set of topics is fixed. Each request names an
/// epoch, and a replica executes only requests for its current epoch.
public struct Epoch: Comparable, Coded {
  /// The epoch of a shard that was created with the cluster and has never been split.
  public static let first = Epoch(0)
  public static let blanks = [first]
  public static let canGrow = false
  /// How long a router waits for `End`, and for the first leader of a new shard.
  public static let answerTimeout = TimeSpan.seconds(1)

  /// The number of the shard that the epoch's opening split created.
  public let value: UInt16

  public init(_ value: UInt16) { self.value = value }

  /// The epoch of a shard that has applied its log up to this offset.
  public init(of shard: ShardID, in map: ShardMap, applied: Offset = Offset(.max)) {
    let newest = map.children(of: shard).last { map.inherited(by: $0) <= applied } ?? shard
    value = map.inherited(by: newest) == .zero ? 0 : newest.value
  }

  public static func < (a: Self, b: Self) -> Bool { a.value < b.value }
  public func coded(by c: Coder) -> Self { Self(c.number(value)) }

  /// Tells a router that the feeds of all epochs before `next` have ended. A replica sends it after its last results
  /// and pushes for those epochs. Any request of those epochs that the replica has not answered has had no effect.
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
