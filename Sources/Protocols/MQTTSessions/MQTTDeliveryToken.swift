public import Core
public import ShardAPI

/// A message of a resumed session that must be read from the log again.
public struct MQTTRedelivery {
  public var token: UInt64
  /// The message was sent before. It keeps its packet identifier.
  public var wasSent: Bool
  /// The message came through a group, and the group has confirmed that no other member has it.
  public var isConfirmed = false
  /// The search has ruled out the shards with lower numbers.
  public var searchedShards = 0
  /// The gap that retention has left around the message in one of the searched shards.
  public var gap: (gap: ReadGap, shard: ShardID)?

  public init(token: UInt64, wasSent: Bool) {
    self.token = token
    self.wasSent = wasSent
  }

  /// Where to look next. A token names no topic, so after a split the message can be in any shard that has inherited its
  /// entry. New shards have higher numbers, so a split during the search hides nothing.
  public func nextPlace(in map: ShardMap) -> Position? {
    guard let (shard, offset, _) = MQTTDeliveryToken.position(of: token), offset > .zero, shard.index < map.count
    else { return nil }
    let position = map.position(shard, offset)
    let next = (max(shard.index, searchedShards)..<map.count).first { map.holds(position, in: ShardID($0)) }
    return next.map { Position(ShardID($0), offset) }
  }
}

/// The token of a delivery in progress. It contains the message's position in the log, so that any edge can find the
/// message again.
public enum MQTTDeliveryToken {
  private static let isPositionFlag: UInt64 = 1 << 62
  private static let isCurrentFlag: UInt64 = 1 << 61
  /// The same message can be in progress twice: through a group, and through a subscription of the client itself.
  private static let isSharedFlag: UInt64 = 1 << 60
  private static let offsetBits: UInt64 = 48

  public static func make(_ shard: ShardID, _ offset: Offset, isCurrent: Bool, isShared: Bool = false) -> UInt64 {
    isPositionFlag | (isCurrent ? isCurrentFlag : 0) | (isShared ? isSharedFlag : 0) | UInt64(shard.value) << offsetBits
      | (offset.value & ((1 << offsetBits) - 1))
  }

  /// Whether the message came through a group.
  public static func isShared(_ token: UInt64) -> Bool {
    token & (isPositionFlag | isSharedFlag) == isPositionFlag | isSharedFlag && token >> 63 == 0
  }

  public static func position(of token: UInt64) -> (shard: ShardID, offset: Offset, isCurrent: Bool)? {
    guard token & isPositionFlag != 0, token >> 63 == 0 else { return nil }
    let shard = ShardID(
      UInt16(truncatingIfNeeded: (token & ~(isPositionFlag | isCurrentFlag | isSharedFlag)) >> offsetBits))
    return (shard, Offset(token & ((1 << offsetBits) - 1)), token & isCurrentFlag != 0)
  }
}
