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

// A record is u8 version, u8 kind and the cluster definition.

extension ClusterFormationRecord {
  public static let version: UInt8 = 1

  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(Self.version)
    switch self {
    case .none: buffer.append(0)
    case .promised(let certificate):
      buffer.append(1)
      certificate.encode(into: &buffer)
    case .formed(let certificate):
      buffer.append(2)
      certificate.encode(into: &buffer)
    }
  }

  public init(decoding bytes: RawSpan) throws(PlacementDecodingError) {
    var reader = FieldReader<PlacementDecodingError>(bytes)
    let found = try reader.u8()
    guard found == Self.version else { throw .unknownVersion(found) }
    switch try reader.u8() {
    case 0: self = .none
    case 1: self = .promised(try reader.clusterDefinition())
    case 2: self = .formed(try reader.clusterDefinition())
    case let kind: throw .unknownKind(kind)
    }
    guard reader.isAtEnd else { throw .trailingBytes }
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
    case .waitingForBrokers(let seen, let expect, let otherwise):
      "\(seen) of \(expect) brokers found"
        + (otherwise > 0
          ? "; \(otherwise) more found with a different --bootstrap-expect, which must be the same on all brokers" : "")
    case .waitingForProposal(let id): "waiting for \(name(id)) to form the cluster"
    case .proposing(let missing, nil): "forming the cluster; brokers that have not agreed yet: \(missing)"
    case .proposing(_, .settingsDiffer?):
      "another broker has a different --shards, --shard-by, --retention, --replicas or other setting of the cluster;"
        + " they must be the same on all brokers that form it"
    case .proposing(_, let refusal?):
      "forming the cluster; another broker refused the last proposal because \(refusal.explanation)"
    case .promised(let id): "agreed to form a cluster with \(name(id)); waiting for it to start"
    }
  }
}
