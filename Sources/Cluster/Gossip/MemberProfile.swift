public import Core

/// What a member announces about itself, at most 512 bytes encoded. Data that changes often is sent over links instead.
public struct MemberProfile: Hashable, Sendable {
  public enum Role: UInt8, Sendable {
    case all = 0
    case broker = 1
    case edge = 2

    public var ownsShards: Bool { self != .edge }
  }

  /// What a node knows about the access control of its cluster.
  public enum AccessControl: UInt8, Sendable {
    case onThisNode = 0
    /// A broker without access control has heard of a node with it.
    case onOtherNodes = 1
  }

  /// The state of a broker without a cluster that has `--bootstrap manual`, or on which `tidings init` was run.
  public enum Bootstrap: UInt8, Sendable {
    case awaitsInit = 0
    /// This allows all brokers that see it to create a cluster.
    case hasInit = 1
  }

  public var role: Role
  /// The time of its start, in milliseconds. It distinguishes a restarted member from one that was only unreachable.
  public var boot: UInt64
  public var name: String
  public var version = ""
  /// Where clients reach the node, as text for the status.
  public var clientAddress = ""
  /// Replicas of a shard are placed on different racks if there are several.
  public var rack = ""
  /// The cluster that the node's data belongs to; nil if it has none yet.
  public var cluster: ClusterID?
  /// The `--cluster-name` of the node.
  public var clusterName: String?
  public var accessControl: AccessControl?
  /// See `ClusterSettings.predecessors`. An edge of one of these clusters may move to this node's cluster.
  public var ancestors: [ClusterID] = []
  /// The number of brokers that this node waits for before it forms a cluster.
  public var bootstrapExpect: UInt8 = 0
  public var bootstrap: Bootstrap?
  public var isDraining = false

  public init(role: Role, boot: UInt64, name: String) {
    self.role = role
    self.boot = boot
    self.name = name
  }

  /// Throws if a text is too long.
  public func checkLengths() throws(TextParseError) {
    for (field, text, limit) in texts where text.utf8.count > limit {
      throw TextParseError("\(field) is \(text.utf8.count) bytes long; the maximum is \(limit)")
    }
  }

  public static let maximumName = 64
  static let maximumVersion = 32
  static let maximumAddress = 100
  static let maximumRack = 64

  private var texts: [(String, String, Int)] {
    [
      ("the node's name", name, Self.maximumName), ("the version", version, Self.maximumVersion),
      ("the address for clients", clientAddress, Self.maximumAddress), ("the rack", rack, Self.maximumRack),
      ("the name of the cluster", clusterName ?? "", Self.maximumName),
    ]
  }
}
