public import Core
public import ShardAPI

/// What a leader tells an edge about a consumer group.
public enum GroupPush: Sendable {
  /// Assigns the accompanying records to the edge, until the edge acknowledges them, releases them or is lost. The edge
  /// delivers each record to one member. `gap` names earlier messages that have expired, and only one edge gets it.
  /// `failures` counts the earlier failed deliveries of records. For the `retried` ones, a worker has reported the last
  /// failure itself.
  case assigned(GroupName, gap: ReadGap?, failures: [Offset: Int] = [:], retried: [Offset] = [])
  /// Messages of this edge were acknowledged with `finish`.
  case finished(GroupName, [Offset])
  /// The group was removed or reset. An edge that has members joins again.
  case ended(GroupName)
  /// The leader has accepted `GroupOperation.changeLease` for a message of this edge.
  case leaseChanged(GroupName, Offset, attempt: Int, LeaseChange)
  case dismissed(GroupName, worker: String)
}
