public import Core

/// The settings that brokers must agree on before they form a cluster.
public struct ClusterFormationSettings: Sendable, Hashable {
  public var expectedBrokers: Int
  /// The first settings of the cluster. The shards of their plan exist from the start.
  public var first: ClusterSettings

  public init(expectedBrokers: Int, first: ClusterSettings) {
    self.expectedBrokers = expectedBrokers
    self.first = first
  }
}

/// A proposed or existing cluster, as its first members agreed on it.
public struct ClusterDefinition: Sendable, Hashable {
  /// A new random number for each proposal, so it also identifies the proposal.
  public let cluster: ClusterID
  public let settings: ClusterFormationSettings
  /// Sorted by identity. The first member proposes the cluster.
  public let members: [NodeID]

  public init(cluster: ClusterID, settings: ClusterFormationSettings, members: [NodeID]) {
    self.cluster = cluster
    self.settings = settings
    self.members = members
  }

  public static let maximumMembers = 255
}

/// The messages that brokers without data exchange to form a cluster.
public enum ClusterFormationMessage: Sendable, Hashable {
  case propose(ClusterDefinition)
  case confirm(ClusterID)
  case refuse(ClusterID, ClusterFormationRefusalReason)
  case withdraw(ClusterID)
  case start(ClusterDefinition)
  case started(ClusterID)
}

/// Why a broker refuses a proposal.
public enum ClusterFormationRefusalReason: UInt8, Sendable, Hashable, CaseIterable {
  case alreadyInCluster = 1
  case clusterExists = 2
  case settingsDiffer = 3
  case promisedToAnother = 4
  case lowerBrokerExists = 5
  case malformed = 6
  case levelsDiffer = 7

  /// Completes "the proposal was refused because".
  public var explanation: String {
    switch self {
    case .alreadyInCluster: "it is already in a cluster"
    case .clusterExists: "it knows a cluster that exists"
    case .settingsDiffer: "its --shards or settings differ"
    case .levelsDiffer: "its release has another format level; start all brokers of a new cluster with the same release"
    case .promisedToAnother: "it has agreed to the proposal of another broker"
    case .lowerBrokerExists: "the broker with the lowest ID forms the cluster"
    case .malformed: "it could not read the proposal; both brokers must have the same version"
    }
  }
}

extension ClusterFormationMessage: Coded {
  public static let blanks: [Self] = [
    .propose(.blank), .confirm(.blank), .refuse(.blank, .malformed), .withdraw(.blank), .start(.blank),
    .started(.blank),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .propose(let definition): c.kind(0, .propose(c.value(definition)))
    case .confirm(let cluster): c.kind(1, .confirm(c.value(cluster)))
    case .refuse(let cluster, let reason): c.kind(2, .refuse(c.value(cluster), c.choice(reason)))
    case .withdraw(let cluster): c.kind(3, .withdraw(c.value(cluster)))
    case .start(let definition): c.kind(4, .start(c.value(definition)))
    case .started(let cluster): c.kind(5, .started(c.value(cluster)))
    }
  }
}

extension ClusterFormationSettings: Coded {
  public static let blanks = [Self(expectedBrokers: 0, first: .blank)]

  public func coded(by c: Coder) -> Self {
    Self(
      expectedBrokers: c.number(expectedBrokers, atMost: ClusterDefinition.maximumMembers),
      first: c.value(first))
  }
}

extension ClusterDefinition: Coded {
  public static let blanks = [Self(cluster: .blank, settings: .blank, members: [])]

  public func coded(by c: Coder) -> Self {
    let found = Self(
      cluster: c.value(cluster), settings: c.value(settings), members: c.ascending(members, atMost: Self.maximumMembers)
    )
    c.require(
      !found.members.isEmpty && found.members.count == found.settings.expectedBrokers,
      .invalid("the number of members is not the expected one"))
    return found
  }
}

extension Coder {
  func ascending(_ nodes: [NodeID], atMost limit: Int) -> [NodeID] {
    let nodes = list(nodes, atMost: limit)
    require(zip(nodes, nodes.dropFirst()).allSatisfy { $0 < $1 }, .invalid("nodes out of order"))
    return nodes
  }
}
