public import Core

/// Decides whether to accept a link, based on the other node's hello. The encryption has proven before that it knows
/// the cluster's secret.
public struct LinkAdmission: Sendable {
  public enum Decision: Hashable, Sendable {
    /// Accept the link. Both nodes understand the messages up to this level.
    case accept(FormatLevel)
    /// Send this message and end the link.
    case reject(NodeDisconnect)
  }

  /// This node's own hello. Keep it up to date.
  public var own: NodeHello
  /// True when this node is about to shut down.
  public var isDraining = false
  public private(set) var counters = WireCounters()

  /// The process that is linked under each node ID. An entry is removed when its last link closes. Otherwise a clone of
  /// a node would lock the original out for ever, because the clone started later.
  private var linked: [NodeID: (incarnation: UInt64, links: Int)] = [:]
  /// Sorted.
  private var removed: [NodeID] = []

  public init(own: NodeHello) { self.own = own }

  /// Sets the identities that are never accepted again. Only the last `WireLimits.removed` of them are stored.
  public mutating func setRemoved(_ nodes: [NodeID]) {
    removed = nodes.suffix(WireLimits.removed).sorted()
  }

  /// Decides on the first message of a link. After an accepted link has ended, call `linkClosed(_:)`.
  public mutating func decide(_ hello: NodeHello) -> Decision {
    do throws(NodeDisconnect) {
      let level = try admit(hello)
      counters.accepted += 1
      return .accept(level)
    } catch {
      counters.count(error.reason)
      return .reject(error)
    }
  }

  /// Reports that an accepted link has ended.
  public mutating func linkClosed(_ hello: NodeHello) {
    guard let (incarnation, links) = linked[hello.node], incarnation == hello.incarnation else { return }
    linked[hello.node] = links > 1 ? (incarnation, links - 1) : nil
  }

  /// Counts a link that ended for a reason found elsewhere.
  public mutating func countDisconnect(_ reason: NodeDisconnect.Reason) { counters.count(reason) }

  /// The message that ends a link on which invalid data was received.
  public mutating func unreadable(_ refusal: WireError) -> NodeDisconnect {
    counters.count(.unreadable)
    return NodeDisconnect(
      .unreadable,
      "invalid data was received on this link (\(refusal)): if the two nodes run different releases, update the older one"
    )
  }

  private mutating func admit(_ hello: NodeHello) throws(NodeDisconnect) -> FormatLevel {
    let name = hello.name.isEmpty ? "node \(hello.node)" : hello.name
    let level = min(hello.levels.upperBound, own.levels.upperBound)
    let needed = max(hello.levels.lowerBound, own.levels.lowerBound)
    guard level >= needed else {
      throw NodeDisconnect(
        .version,
        "\(name) and \(own.name) have no common format level: update \(level == own.levels.upperBound ? own.name : name) to release \(needed.release) or newer"
      )
    }
    if hello.node == own.node { throw ownIdentity(hello) }
    guard hello.clusterName == own.clusterName else {
      throw NodeDisconnect(
        .wrongCluster,
        "\(name) belongs to \(ClusterName.describe(hello.clusterName)), \(own.name) to \(ClusterName.describe(own.clusterName)):"
          + " check --join and --cluster-name")
    }
    if let theirs = hello.cluster, let ours = own.cluster, theirs != ours {
      let remedy =
        hello.roles.intersection(own.roles).contains(.broker)
        ? "if one is in the wrong cluster, start it with an empty data directory, and keep the old one for its messages"
        : "restart the edge if its cluster was replaced"
      throw NodeDisconnect(
        .wrongCluster,
        "\(name) belongs to cluster \(theirs), \(own.name) to \(ours): check the join addresses, or \(remedy)"
      )
    }
    if hello.knowsItIsRemoved || isRemoved(hello.node) {
      throw NodeDisconnect(
        .removed,
        "\(name) was permanently removed from the cluster: start it with an empty data directory to add it as a new node"
      )
    }
    if isDraining {
      throw NodeDisconnect(
        .draining, "\(own.name) is about to shut down and accepts no new links: connect to another node")
    }
    try registerLink(hello, name)
    return level
  }

  private func ownIdentity(_ hello: NodeHello) -> NodeDisconnect {
    hello.incarnation == own.incarnation
      ? NodeDisconnect(
        .ownAddress, "this address belongs to \(own.name) itself: remove it from the join addresses of that node")
      : NodeDisconnect(
        .sameIdentity,
        "another process has the identity of \(own.name): its data directory was copied; start the copy with an empty one"
      )
  }

  private mutating func registerLink(_ hello: NodeHello, _ name: String) throws(NodeDisconnect) {
    guard linked[hello.node] != nil || linked.count < WireLimits.nodes else {
      throw NodeDisconnect(
        .crowded,
        "\(own.name) has links to \(WireLimits.nodes) other nodes and cannot accept \(name): the cluster is too large")
    }
    let before = linked[hello.node] ?? (incarnation: hello.incarnation, links: 0)
    if hello.incarnation < before.incarnation {
      throw NodeDisconnect(
        .oldIncarnation,
        "\(name) has restarted since it sent this; if this message is repeated, two processes use the same data directory or a copy of it: stop one"
      )
    }
    if hello.incarnation > before.incarnation {
      throw NodeDisconnect(
        .sameIdentity,
        "another process with \(name)'s identity is still linked: if this continues, a data directory was copied; start the copy with an empty one"
      )
    }
    linked[hello.node] = (hello.incarnation, before.links + 1)
  }

  private func isRemoved(_ node: NodeID) -> Bool {
    let index = removed.lowerBound { $0 < node }
    return index < removed.count && removed[index] == node
  }
}
