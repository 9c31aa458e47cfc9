public import Core
public import Gossip

/// The first message of each side after the link is encrypted. It describes the sender.
public struct NodeHello: Hashable, Sendable {
  /// The format levels that the node's release supports. The level of its cluster is in `settings`.
  public var levels: ClosedRange<FormatLevel>
  /// Nil if the node does not belong to a cluster yet.
  public var cluster: ClusterID?
  public var node: NodeID
  /// Increases with every start of the node.
  public var incarnation: UInt64
  public var roles: NodeRoles
  /// The node knows that it was permanently removed.
  public var knowsItIsRemoved: Bool
  /// The shards of the cluster, if the node knows them.
  public var shards: ShardMap?
  /// The newest settings of the cluster that the node knows. So they arrive before any vote or request.
  public var settings: ClusterSettings?
  /// The display name.
  public var name: String
  /// The `--cluster-name` of the node.
  public var clusterName: String?
  /// The brokers that the node has heard of, also those that have not run since.
  public var brokers: BrokerNames?
  /// As in the node's profile. Here it arrives before any message of the link.
  public var accessControl: MemberProfile.AccessControl?
  /// With `onOtherNodes`: the name of the node that had the rules, if the sender knows it.
  public var rulesFrom: String?

  public init(
    levels: ClosedRange<FormatLevel> = FormatLevel.supported, cluster: ClusterID?, node: NodeID, incarnation: UInt64,
    roles: NodeRoles, knowsItIsRemoved: Bool = false, shards: ShardMap? = nil, settings: ClusterSettings? = nil,
    name: String
  ) {
    self.levels = levels
    self.cluster = cluster
    self.node = node
    self.incarnation = incarnation
    self.roles = roles
    self.knowsItIsRemoved = knowsItIsRemoved
    self.shards = shards
    self.settings = settings
    self.name = name
  }
}

public enum ClusterName {
  /// For messages. Nil stands for a cluster that was formed without `--cluster-name`.
  public static func describe(_ name: String?) -> String {
    name.map { "the cluster '\($0)'" } ?? "a cluster without a name"
  }
}

public struct NodeRoles: OptionSet, Hashable, Sendable {
  public let rawValue: UInt8
  public init(rawValue: UInt8) { self.rawValue = rawValue }

  public static let broker = NodeRoles(rawValue: 1)
  public static let edge = NodeRoles(rawValue: 2)
  static let all: NodeRoles = [.broker, .edge]
}

/// The last message of a link. It contains the reason for the end of the link.
public struct NodeDisconnect: Error, Hashable, Sendable {
  public var reason: Reason
  /// The cause and what to do about it, for people.
  public var text: String

  public enum Reason: UInt8, Hashable, Sendable, CaseIterable {
    case wrongCluster = 1
    /// The node was permanently removed. Its identity is never accepted again.
    case removed = 2
    /// The two nodes support no common format level.
    case version = 3
    /// The address belongs to the connecting node itself.
    case ownAddress = 4
    /// Another process with this identity is running.
    case sameIdentity = 5
    /// A process with this identity that has started later is linked.
    case oldIncarnation = 6
    /// There are more nodes than can be remembered.
    case crowded = 7
    /// The node is about to shut down and accepts no new links.
    case draining = 8
    /// Invalid data was received.
    case unreadable = 9
    /// The address belongs to another node than expected.
    case otherNode = 10
  }

  public init(_ reason: Reason, _ text: String) {
    self.reason = reason
    self.text = text
  }
}

// A hello starts with a number that no other protocol starts with, and with the version of its own layout. Nothing else
// may be assumed about a node before its supported levels are known.

extension NodeHello {
  static let magicNumber: UInt32 = 0x474e_4454
  static let layoutVersion: UInt8 = 1

  func encode(into buffer: inout ByteBuffer) throws(WireError) {
    buffer.append(littleEndian: Self.magicNumber)
    buffer.append(Self.layoutVersion)
    try buffer.append(value: self)
  }
}

extension NodeHello: Coded {
  public static let blanks = [Self(cluster: nil, node: .blank, incarnation: 0, roles: [], name: "")]

  public func coded(by c: Coder) -> Self {
    let lowest = c.value(levels.lowerBound)
    let highest = c.value(levels.upperBound)
    c.require(lowest <= highest, .invalid("the range of levels is empty"))
    var hello = Self(
      levels: lowest...max(lowest, highest), cluster: c.optional(cluster), node: c.value(node),
      incarnation: c.number(incarnation), roles: NodeRoles(rawValue: c.number(roles.rawValue)),
      knowsItIsRemoved: c.flag(knowsItIsRemoved), shards: c.optional(shards), settings: c.optional(settings),
      name: c.text(name, atMost: WireLimits.nodeName))
    hello.clusterName = c.added(1, clusterName, blank: "") { c.text($0, atMost: WireLimits.nodeName) }
    hello.brokers = c.added(2, brokers)
    hello.accessControl = c.added(3, accessControl, blank: .onThisNode) { c.choice($0) }
    hello.rulesFrom = c.added(4, rulesFrom, blank: "") { c.text($0, atMost: WireLimits.nodeName) }
    c.require(NodeRoles.all.isSuperset(of: hello.roles), .unknownKind(hello.roles.rawValue))
    return hello
  }
}

extension NodeDisconnect: Coded {
  public static let blanks = [Self(.unreadable, "")]

  public func coded(by c: Coder) -> Self { Self(c.choice(reason), c.reason(text)) }
}

extension WireReader {
  @_lifetime(self: copy self)
  mutating func hello() throws(WireError) -> NodeHello {
    guard try u32() == NodeHello.magicNumber else { throw .notTidings }
    let layout = try u8()
    guard layout == NodeHello.layoutVersion else { throw .unknownVersion(layout) }
    return try value()
  }
}
