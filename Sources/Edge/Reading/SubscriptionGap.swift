public import Core
public import ShardAPI

/// Some messages after the cursor of a subscription may be gone, or its cursor is not valid here.
public struct SubscriptionGap {
  public enum Reason: String, Sendable {
    case expired, foreign, future, deleted, restored
    /// The subscription asked for more last messages than it can get, and starts with the newest of them.
    case truncated
  }

  public var reason: Reason
  /// The subscription's cursors before and after the gap. `to` is before the next message that is kept.
  public var from: String
  public var to: String
  /// The number of matching messages that are no longer available; nil if it is unknown.
  public var skipped: UInt64?
  /// Those of the subscription's filters that may have lost messages.
  public var filters: [Filter]
  /// The client's ID of the subscription; empty if there is none.
  public var subscription: String
  /// The gap in the shard; nil for `foreign` and `truncated`, which concern the whole subscription.
  public var shardGap: (gap: ReadGap, shard: ShardID)?
  /// See `ReadGap.isExplained`.
  public var isExplained: Bool

  public init(
    reason: Reason, from: String, to: String, skipped: UInt64? = nil, filters: [Filter], subscription: String = "",
    shardGap: (gap: ReadGap, shard: ShardID)? = nil
  ) {
    self.reason = reason
    self.from = from
    self.to = to
    self.skipped = skipped
    self.subscription = subscription
    self.shardGap = shardGap
    isExplained = shardGap?.gap.isExplained ?? false
    self.filters = filters
  }
}

extension SubscriptionGap.Reason {
  /// `foreign` is missing here because the reader detects cursors of another cluster itself.
  public init(_ reason: ReadGap.Reason) {
    switch reason {
    case .expired, .foreign: self = .expired
    case .future: self = .future
    case .deleted: self = .deleted
    case .restored: self = .restored
    }
  }
}
