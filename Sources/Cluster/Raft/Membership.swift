public import Core

/// The members of a Raft group.
///
/// A change of voters uses a joint membership (§4.3). While `outgoing` is not empty, elections and commits need a
/// majority of `voters` and a majority of `outgoing`. Two majorities can therefore never decide independently. Learners
/// receive the log, but do not vote or count for commits (§4.2.1).
public struct Membership: Hashable, Sendable {
  /// The maximum number of members, which limits the work that a group can cause.
  public static let maximumMembers = 32

  /// The voters, or the future voters of a joint membership. All lists are in ascending order.
  public let voters: [NodeID]
  /// The previous voters. It is empty unless the membership is joint.
  public let outgoing: [NodeID]
  /// Members without a vote. A learner that is also in `outgoing` votes until the change is completed.
  public let learners: [NodeID]

  public init(voters: [NodeID], outgoing: [NodeID] = [], learners: [NodeID] = []) {
    self.voters = Membership.sortedWithoutDuplicates(voters)
    self.outgoing = Membership.sortedWithoutDuplicates(outgoing)
    let voting = self.voters
    self.learners = Membership.sortedWithoutDuplicates(learners.filter { !voting.contains($0) })
  }

  public var isJoint: Bool { !outgoing.isEmpty }
  public func isVoter(_ node: NodeID) -> Bool { voters.contains(node) || outgoing.contains(node) }
  public func contains(_ node: NodeID) -> Bool { isVoter(node) || learners.contains(node) }
  /// All members in ascending order, each once.
  public var members: [NodeID] { Membership.sortedWithoutDuplicates(voters + outgoing + learners) }

  /// Returns whether the nodes for which `agrees` returns true are a quorum.
  public func isQuorum(_ agrees: (NodeID) -> Bool) -> Bool {
    Membership.isMajority(of: voters, agrees) && (outgoing.isEmpty || Membership.isMajority(of: outgoing, agrees))
  }

  /// Returns the next step to `target`: a joint membership, or `target` itself if both have the same voters.
  func nextStep(towards target: Membership) -> Membership {
    if voters == target.voters { return target }
    return Membership(voters: target.voters, outgoing: voters, learners: target.learners)
  }

  /// The membership that follows a joint one.
  var final: Membership { Membership(voters: voters, learners: learners) }

  private static func isMajority(of nodes: [NodeID], _ agrees: (NodeID) -> Bool) -> Bool {
    nodes.reduce(0) { $0 + (agrees($1) ? 1 : 0) } > nodes.count / 2
  }

  private static func sortedWithoutDuplicates(_ nodes: [NodeID]) -> [NodeID] {
    var result: [NodeID] = []
    for node in nodes.sorted() where result.last != node { result.append(node) }
    return result
  }
}

extension Membership: CustomStringConvertible {
  public var description: String {
    func list(_ nodes: [NodeID]) -> String { nodes.map { String($0.value, radix: 16) }.joined(separator: " ") }
    return list(voters) + (isJoint ? " outgoing " + list(outgoing) : "")
      + (learners.isEmpty ? "" : " learners " + list(learners))
  }
}
