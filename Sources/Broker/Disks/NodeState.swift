public import Core

/// Everything that a broker remembers apart from the logs of its shards. It is one value, so that its parts cannot
/// contradict each other after a crash, and so that a new field is checked and repaired like all others. `StateCopies`
/// stores it.
public struct NodeState: Equatable, Sendable {
  /// Where the shards of a directory take their members from.
  public enum Origin: UInt8, Sendable {
    /// The node has always been standalone, so it is the only member of every shard.
    case standalone
    /// The node was standalone or restored. Its shards have their members on disk, but it has not met the brokers that
    /// it expects yet.
    case growing
    /// Each shard has its members on disk, or gets them from its leader.
    case cluster
  }

  /// Keeps a forgotten option from opening the data to everyone.
  public enum AccessHistory: UInt8, Sendable {
    /// The node has run with access control, and does not start without it.
    case onThisNode
    /// Only other nodes of the cluster have had it. This one starts without it, but refuses clients.
    case onOtherNodes
    /// An operator has run `tidings access open`. Only a node that starts with rules afterwards undoes that, also
    /// if this node hears of it from another broker.
    case opened
  }

  public static let maximumBrokerAddresses = 16

  /// It stays the same for the lifetime of the data directory.
  public let node: NodeID
  /// Nil until the node belongs to a cluster.
  public var cluster: ClusterID?
  public var origin: Origin
  /// The newest map that the node knows. It has no meaning without a cluster.
  public var shardMap: ShardMap
  public var shards = ShardList()
  /// The first shards were created. If one of them is empty later, data was lost.
  public var hasCreatedShards = false
  /// The node's promises from the formation of its cluster, as the node encodes them. Empty if there are none.
  public var formation = Bytes()
  /// The newest settings of the cluster that the node knows.
  public var settings: ClusterSettings?
  /// Shows which options for settings have changed since the last start.
  public var optionDigests: [UInt64] = []
  /// The incarnation of the last start. The next start uses a higher one, even if the clock went back.
  public var incarnation: UInt64 = 0
  /// The number of brokers in the cluster, as far as this one knew.
  public var brokerCount = 0
  /// Where some other brokers were last, for a start at which their names cannot be resolved.
  public var brokerAddresses: [String] = []
  /// A digest of the node's own address and its `--join`, at the time when it learned these addresses.
  public var placeDigest: UInt64?
  /// The `--cluster-name` with which the node has entered its cluster, or the name that a restore has chosen.
  public var clusterName: String?
  /// Nil if the node has never seen access control.
  public var access: AccessHistory?
  /// With `onOtherNodes`: the name of the node that had the rules, if this node has learned it.
  public var rulesFrom: String?
  /// The names of the brokers, as the node encodes them.
  public var brokerNames: Bytes?
  /// The `incarnation` of the first start after `tidings access open`.
  public var openedSince: UInt64?

  /// Nothing in the directory is of a higher level.
  public var level: FormatLevel { settings?.level ?? .baseline }

  /// The state of a new directory. With a cluster, the node is standalone and stores all its shards.
  public init(node: NodeID, cluster: ClusterID?, shardMap: ShardMap) {
    self.node = node
    self.cluster = cluster
    self.shardMap = shardMap
    origin = cluster == nil ? .cluster : .standalone
    if cluster != nil { shards.held = Set(shardMap.all) }
  }
}

/// What a broker knows about the folders in `shards`.
public struct ShardList: Equatable, Sendable {
  /// The shards that are stored here. A shard is added before its replica counts, and removed before its files are
  /// deleted.
  public var held: Set<ShardID> = []
  /// Their folders are being created or deleted. No other folder is ever deleted.
  var unfinished: Set<ShardID> = []
  /// The children of splits that were stored here earlier.
  var earlier: Set<ShardID> = []
  /// Shards that had a folder although they were not `held`. The broker cannot tell which votes and acknowledgements it
  /// has given in them.
  public internal(set) var doubted: Set<ShardID> = []

  /// For the child of a split: whether this broker can have voted or acknowledged in it.
  public func hasEverHeld(_ shard: ShardID) -> Bool {
    held.contains(shard) || earlier.contains(shard) || doubted.contains(shard)
  }
}

extension NodeState: Coded {
  public static let blanks = [NodeState(node: .blank, cluster: nil, shardMap: .blank)]

  public func coded(by c: Coder) -> NodeState {
    func set(_ shards: Set<ShardID>) -> Set<ShardID> { Set(c.list(shards.sorted(), atMost: Int(UInt16.max))) }
    var state = NodeState(node: c.value(node), cluster: c.optional(cluster), shardMap: c.value(shardMap))
    state.origin = c.choice(origin)
    state.shards = ShardList(
      held: set(shards.held), unfinished: set(shards.unfinished), earlier: set(shards.earlier),
      doubted: set(shards.doubted))
    state.hasCreatedShards = c.flag(hasCreatedShards)
    state.formation = c.bytes(formation, atMost: StateCopies.maximumBytes)
    state.settings = c.optional(settings)
    state.optionDigests = c.list(optionDigests, atMost: Int(UInt8.max), blank: 0, c.number)
    state.incarnation = c.number(incarnation)
    state.brokerCount = c.number(brokerCount, atMost: Int(UInt16.max))
    state.brokerAddresses = c.list(brokerAddresses, atMost: Self.maximumBrokerAddresses, blank: "") {
      c.text($0, atMost: Int(UInt8.max))
    }
    state.placeDigest = c.added(1, placeDigest, blank: 0) { c.number($0) }
    state.clusterName = c.added(2, clusterName, blank: "") { c.text($0, atMost: Int(UInt8.max)) }
    state.access = c.added(3, access, blank: .onThisNode) { c.choice($0) }
    state.brokerNames = c.added(4, brokerNames, blank: Bytes()) { c.bytes($0, atMost: StateCopies.maximumBytes) }
    state.openedSince = c.added(5, openedSince, blank: 0) { c.number($0) }
    state.rulesFrom = c.added(6, rulesFrom, blank: "") { c.text($0, atMost: Int(UInt8.max)) }
    return state
  }
}
