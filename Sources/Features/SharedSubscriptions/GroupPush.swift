public import Core
public import ShardAPI

/// What a leader tells an edge about a group.
public enum GroupPush: Sendable {
  /// The records beside this push are assigned to the edge, until it acknowledges or releases them or is lost. It
  /// delivers each of them to one member. The gap names earlier messages that have expired; only one edge gets it.
  /// `failures` says how often workers had some of the records in vain.
  case assigned(GroupName, gap: ReadGap?, failures: [Offset: Int] = [:])
  /// Messages of this edge were acknowledged with `finish`.
  case finished(GroupName, [Offset])
  /// The group was removed or reset. An edge that has members joins again.
  case ended(GroupName)
}
