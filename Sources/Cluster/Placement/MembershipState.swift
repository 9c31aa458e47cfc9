public import Core

/// The replicated record of which nodes operators have drained, told to leave, or removed. The placement of shards is
/// not included, because each shard's own Raft group agrees on that.
///
/// It is stored as the current value of a topic of shard 0 and changed by conditional publishes: read it, apply a
/// command, and publish the result on condition that nobody else has changed it since.
public struct MembershipState: Sendable, Hashable {
  /// The limit of `draining`, and again of `leaving`. The whole state is one message, and with full lists it has 24 KiB.
  public static let maximumDrainingOrLeaving = 1024
  /// The limit of `removed`. A cluster replaces brokers for years, so a full list forgets its oldest entry. The data
  /// directory of that broker would then be accepted again.
  public static let maximumRemoved = 1024

  /// Nodes that lead no shard and move their clients to other nodes, sorted by identity.
  public private(set) var draining: [NodeID] = []
  /// Nodes that give up all their replicas, sorted by identity.
  public private(set) var leaving: [NodeID] = []
  /// Nodes that have left permanently, oldest first. Their data must not be used again.
  public private(set) var removed: [NodeID] = []

  public init() {}

  /// Applies a command, or throws and changes nothing.
  public mutating func apply(_ command: MembershipCommand) throws(MembershipError) {
    switch command {
    case .drain(let node):
      try checkCanDrain(node)
      guard !draining.contains(node) else { return }
      guard draining.count < Self.maximumDrainingOrLeaving else { throw .tooMany }
      draining = (draining + [node]).sorted()
    case .resume(let node):
      try checkCanDrain(node)
      draining.removeAll { $0 == node }
    case .leave(let node, let successors, let replicas):
      guard !removed.contains(node) else { throw .wasRemoved(node) }
      guard !leaving.contains(node) else { return }
      if let successors { try checkCanLeave(node, successors: successors, replicas: replicas) }
      guard leaving.count < Self.maximumDrainingOrLeaving else { throw .tooMany }
      draining.removeAll { $0 == node }
      leaving = (leaving + [node]).sorted()
    case .remove(let node):
      guard !removed.contains(node) else { return }
      guard leaving.contains(node) else { throw .isNotLeaving(node) }
      leaving.removeAll { $0 == node }
      if removed.count == Self.maximumRemoved { removed.removeFirst() }
      removed.append(node)
    }
  }

  /// Checks that enough brokers stay. If two operators remove the last two brokers through different nodes, each node
  /// sees one that stays. So the check is part of the conditional write, where the second command sees the first.
  private func checkCanLeave(_ node: NodeID, successors: [NodeID], replicas: Int?) throws(MembershipError) {
    let staying = successors.filter { !leaving.contains($0) && !removed.contains($0) }
    guard !staying.isEmpty else { throw .isLastBroker(node) }
    // A draining broker takes no more replicas.
    let inService = staying.count { !draining.contains($0) }
    if let replicas, inService < replicas { throw .costsReplicas(node, brokers: inService, replicas: replicas) }
  }

  /// A node that is leaving or was removed can no longer be drained or resumed.
  private func checkCanDrain(_ node: NodeID) throws(MembershipError) {
    guard !removed.contains(node) else { throw .wasRemoved(node) }
    guard !leaving.contains(node) else { throw .isLeaving(node) }
  }
}

/// A change to the membership state of one node.
public enum MembershipCommand: Sendable, Hashable {
  /// The node hands over its leaderships and its clients.
  case drain(NodeID)
  /// The node takes part again.
  case resume(NodeID)
  /// The node gives up all its replicas. It is removed when it holds none. A broker can leave only if one of its
  /// `successors` stays. With `keepingReplicas`, they must also be enough for that number of replicas.
  case leave(NodeID, successors: [NodeID]? = nil, keepingReplicas: Int? = nil)
  /// Removes a leaving node that holds no replica.
  case remove(NodeID)
}

/// Why a `MembershipCommand` is refused.
public enum MembershipError: Error, Sendable, Hashable, CustomStringConvertible {
  case wasRemoved(NodeID)
  case isLeaving(NodeID)
  case isNotLeaving(NodeID)
  case isLastBroker(NodeID)
  /// Without the node, fewer brokers are in service than a shard should have replicas.
  case costsReplicas(NodeID, brokers: Int, replicas: Int)
  case tooMany

  public var description: String { describe { "node \($0)" } }

  /// Describes the error for users. `name` returns the name of a node.
  public func describe(name: (NodeID) -> String) -> String {
    switch self {
    case .wasRemoved(let id):
      "\(name(id)) has left the cluster permanently; to add it again, start it with an empty data directory"
    case .isLeaving(let id):
      "\(name(id)) is leaving the cluster, which cannot be undone; afterwards you can start it again with an empty data directory"
    case .isNotLeaving(let id): "\(name(id)) is not leaving"
    case .isLastBroker(let id):
      "\(name(id)) is the only remaining broker, so no other can store its messages; add another broker first"
    case .costsReplicas(let id, let brokers, let replicas):
      "without \(name(id)), \(Self.cost(brokers: brokers, replicas: replicas))"
    case .tooMany: "more than \(MembershipState.maximumDrainingOrLeaving) nodes are draining or leaving"
    }
  }

  private static func cost(brokers: Int, replicas: Int) -> String {
    let shards =
      "shards will have \(brokers) \(brokers == 1 ? "replica" : "replicas") instead of \(replicas) on running, undrained brokers"
    return switch brokers {
    case ...1:
      "\(shards); after that, publishing stops if any broker stops, and one lost disk can lose all messages"
    case 2: "\(shards); after that, publishing stops if any broker stops"
    default: "\(shards); after that, publishing stops if more than \((brokers - 1) / 2) of them stop"
    }
  }
}

extension MembershipState: Coded {
  public static let blanks = [Self()]
  public static let maximumLength = 64 << 10

  public func coded(by c: Coder) -> Self {
    c.version(3)
    var state = self
    state.draining = c.ascending(draining, atMost: Self.maximumDrainingOrLeaving)
    state.leaving = c.ascending(leaving, atMost: Self.maximumDrainingOrLeaving)
    state.removed = c.list(removed, atMost: Self.maximumRemoved)
    let all = state.draining + state.leaving + state.removed
    c.require(Set(all).count == all.count, .invalid("a node is listed twice"))
    return state
  }
}
