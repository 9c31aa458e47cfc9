/// The Raft term and vote of a replica, which must survive a restart.
public struct HardState: Hashable, Sendable {
  public var term: UInt64
  public var vote: NodeID?

  public init(term: UInt64 = 0, vote: NodeID? = nil) {
    self.term = term
    self.vote = vote
  }
}
