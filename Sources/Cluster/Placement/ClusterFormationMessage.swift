public import Core

/// The settings that brokers must agree on before they form a cluster.
public struct ClusterFormationSettings: Sendable, Hashable {
  public var expectedBrokers: Int
  public var shards: ShardMap
  /// The first settings of the cluster.
  public var first: ClusterSettings

  public init(expectedBrokers: Int, shards: ShardMap, first: ClusterSettings) {
    self.expectedBrokers = expectedBrokers
    self.shards = shards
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

  /// Completes "the proposal was refused because".
  public var explanation: String {
    switch self {
    case .alreadyInCluster: "it is already in a cluster"
    case .clusterExists: "it knows a cluster that exists"
    case .settingsDiffer: "its --shards, --shard-by or settings differ"
    case .promisedToAnother: "it has agreed to the proposal of another broker"
    case .lowerBrokerExists: "the broker with the lowest ID forms the cluster"
    case .malformed: "it could not read the proposal; both brokers must have the same version"
    }
  }
}

// A message is u8 version, u8 kind and its fields. Little-endian.

extension ClusterFormationMessage {
  public static let version: UInt8 = 1
  public static let maximumLength = 4096 + ShardMap.maximumTextLength + ClusterSettings.maximumLength

  private enum Kind: UInt8 {
    case propose = 1
    case confirm = 2
    case refuse = 3
    case withdraw = 4
    case start = 5
    case started = 6
  }

  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(Self.version)
    switch self {
    case .propose(let certificate): buffer.append(Kind.propose.rawValue, certificate)
    case .confirm(let cluster): buffer.append(Kind.confirm.rawValue, cluster)
    case .refuse(let cluster, let reason):
      buffer.append(Kind.refuse.rawValue, cluster)
      buffer.append(reason.rawValue)
    case .withdraw(let cluster): buffer.append(Kind.withdraw.rawValue, cluster)
    case .start(let certificate): buffer.append(Kind.start.rawValue, certificate)
    case .started(let cluster): buffer.append(Kind.started.rawValue, cluster)
    }
  }

  /// Decodes a complete message, or throws.
  public init(decoding bytes: RawSpan) throws(PlacementDecodingError) {
    guard bytes.byteCount <= Self.maximumLength else { throw .tooLong }
    var reader = FieldReader<PlacementDecodingError>(bytes)
    let found = try reader.u8()
    guard found == Self.version else { throw .unknownVersion(found) }
    let number = try reader.u8()
    guard let kind = Kind(rawValue: number) else { throw .unknownKind(number) }
    switch kind {
    case .propose: self = .propose(try reader.clusterDefinition())
    case .confirm: self = .confirm(try reader.cluster())
    case .refuse:
      let cluster = try reader.cluster()
      guard let reason = ClusterFormationRefusalReason(rawValue: try reader.u8()) else { throw .malformed }
      self = .refuse(cluster, reason)
    case .withdraw: self = .withdraw(try reader.cluster())
    case .start: self = .start(try reader.clusterDefinition())
    case .started: self = .started(try reader.cluster())
    }
    guard reader.isAtEnd else { throw .trailingBytes }
  }
}

extension ClusterDefinition {
  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(littleEndian: cluster.value)
    buffer.append(littleEndian: UInt16(settings.expectedBrokers))
    buffer.append(littleEndian: UInt16(settings.shards.text.utf8.count))
    buffer.append(text: settings.shards.text)
    let first = settings.first.bytes
    buffer.append(littleEndian: UInt16(first.count))
    buffer.append(first)
    buffer.append(members)
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ kind: UInt8, _ cluster: ClusterID) {
    append(kind)
    append(littleEndian: cluster.value)
  }

  fileprivate mutating func append(_ kind: UInt8, _ certificate: ClusterDefinition) {
    append(kind)
    certificate.encode(into: &self)
  }
}

extension FieldReader<PlacementDecodingError> {
  @_lifetime(self: copy self)
  mutating func clusterDefinition() throws(PlacementDecodingError) -> ClusterDefinition {
    let cluster = try cluster()
    let terms = ClusterFormationSettings(
      expectedBrokers: Int(try u16()), shards: try shardMap(), first: try clusterSettings())
    let members = try nodes(atMost: ClusterDefinition.maximumMembers)
    for (a, b) in zip(members, members.dropFirst()) where a >= b { throw .malformed }
    guard members.count == terms.expectedBrokers, !members.isEmpty else { throw .malformed }
    return ClusterDefinition(cluster: cluster, settings: terms, members: members)
  }
}
