public import Core

/// The state of cluster formation that a broker stores in its data directory.
public enum ClusterFormationRecord: Sendable, Hashable {
  /// The broker is free to join a proposal.
  case none
  /// The broker has promised to join this proposal, until it starts or is withdrawn.
  case promised(ClusterDefinition)
  /// The broker is a permanent member of this cluster.
  case formed(ClusterDefinition)
}

extension ClusterFormationRecord: Coded {
  public static let blanks: [Self] = [.none, .promised(.blank), .formed(.blank)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .none: c.kind(0, self)
    case .promised(let definition): c.kind(1, .promised(c.value(definition)))
    case .formed(let definition): c.kind(2, .formed(c.value(definition)))
    }
  }
}

/// Another broker that gossip reports as alive.
public struct ClusterFormationCandidate: Sendable, Hashable {
  public let id: NodeID
  public let expectedBrokers: Int
  /// The cluster that its data belongs to.
  public let cluster: ClusterID?

  public init(id: NodeID, expectedBrokers: Int, cluster: ClusterID? = nil) {
    self.id = id
    self.expectedBrokers = expectedBrokers
    self.cluster = cluster
  }
}

public struct ClusterFormationOutput: Sendable {
  /// Must be on disk before any message of this output is sent, and before the caller acts on `formed`.
  public var record: ClusterFormationRecord?
  public var messages: [(to: NodeID, message: ClusterFormationMessage)] = []
  /// The new cluster that this broker is now a member of. If it is one of the initial voters, start shard 0.
  public var formed: ClusterDefinition?

  public init() {}

  public mutating func removeAll() {
    record = nil
    messages.removeAll(keepingCapacity: true)
    formed = nil
  }
}

/// What a broker without a cluster is waiting for. Its description is shown to users.
public enum ClusterFormationStatus: Sendable, Hashable, CustomStringConvertible {
  case formed(ClusterID)
  case waitingToJoin(ClusterID)
  case waitingForInit
  case waitingForBrokers(found: Int, expected: Int, mismatched: Int)
  case waitingForProposal(from: NodeID)
  case proposing(unconfirmed: Int, lastRefusal: ClusterFormationRefusalReason?)
  case promised(to: NodeID)

  public var description: String { describe { "node \($0)" } }

  /// Describes the status for users. `name` returns the name of a node.
  public func describe(name: (NodeID) -> String) -> String {
    switch self {
    case .formed(let cluster): "member of cluster \(cluster)"
    case .waitingToJoin(let cluster): "waiting to join cluster \(cluster)"
    case .waitingForInit:
      "the brokers have empty data directories. If they had a cluster, mount their volumes again, or stop one broker and"
        + " restore a backup with 'tidings restore --data DIR --replace PLACE'. To create a new, empty cluster on purpose, run 'tidings init --data DIR' on one broker"
    case .waitingForBrokers(let seen, let expect, let otherwise):
      "\(seen) of \(expect) brokers found"
        + (otherwise > 0
          ? "; \(otherwise) more found with a different --bootstrap-expect, which must be the same on all brokers" : "")
    case .waitingForProposal(let id): "waiting for \(name(id)) to form the cluster"
    case .proposing(let missing, nil): "forming the cluster; brokers that have not agreed yet: \(missing)"
    case .proposing(_, .settingsDiffer?):
      "another broker has a different --shards, --retention, --replicas or other setting of the cluster;"
        + " they must be the same on all brokers that form it"
    case .proposing(_, let refusal?):
      "forming the cluster; another broker refused the last proposal because \(refusal.explanation)"
    case .promised(let id): "agreed to form a cluster with \(name(id)); waiting for it to start"
    }
  }
}
