public import Core

/// An instruction to a broker about one shard.
public enum PlacementOrder: Hashable, Sendable {
  /// Sent by the placement controller to the shard's leader.
  case step(PlacementStep)
  /// Sent to the shard's leader: this node holds a replica but is not a member.
  case dismiss(NodeID)
  /// Sent to a node that is no longer a member: it can delete its replica, because nothing will request it again. The
  /// sender is the shard's leader of this term, whose log ends at `last`.
  case deleteReplica(term: UInt64, last: Offset)
}

extension PlacementOrder: Coded {
  public static let blanks: [Self] = [.step(.blank), .dismiss(.blank), .deleteReplica(term: 0, last: .zero)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .step(let step): c.kind(0, .step(c.value(step)))
    case .dismiss(let node): c.kind(1, .dismiss(c.value(node)))
    case .deleteReplica(let term, let last): c.kind(2, .deleteReplica(term: c.number(term), last: c.value(last)))
    }
  }
}

extension PlacementStep: Coded {
  public static let blanks: [Self] = [
    .addLearner(.blank, .blank), .promote(.blank, .blank), .transferLeadership(.blank, to: .blank),
    .remove(.blank, .blank),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .addLearner(_, let node): c.kind(0, .addLearner(c.value(shard), c.value(node)))
    case .promote(_, let node): c.kind(1, .promote(c.value(shard), c.value(node)))
    case .transferLeadership(_, let node): c.kind(2, .transferLeadership(c.value(shard), to: c.value(node)))
    case .remove(_, let node): c.kind(3, .remove(c.value(shard), c.value(node)))
    }
  }
}
