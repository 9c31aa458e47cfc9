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

  private struct KnownNode: Sendable {
    let node: NodeID
    var incarnation: UInt64
    var links: Int
    var usedAt: UInt64
  }

  /// Sorted by identity.
  private var knownNodes: [KnownNode] = []
  /// Sorted.
  private var removed: [NodeID] = []
  private var uses: UInt64 = 0

  public init(own: NodeHello) { self.own = own }

  /// Sets the identities that are never accepted again. Only the last `WireLimits.removed` of them are stored.
  public mutating func setRemoved(_ nodes: [NodeID]) {
    removed = nodes.suffix(WireLimits.removed).sorted()
  }

  /// Reports an incarnation of a node that is known from elsewhere. Older incarnations are refused from now on.
  public mutating func learn(_ node: NodeID, incarnation: UInt64) {
    guard node != own.node, let index = findOrAdd(node) else { return }
    knownNodes[index].incarnation = max(knownNodes[index].incarnation, incarnation)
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
    guard let index = index(of: hello.node), knownNodes[index].incarnation == hello.incarnation,
      knownNodes[index].links > 0
    else { return }
    knownNodes[index].links -= 1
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
    if let theirs = hello.cluster, let ours = own.cluster, theirs != ours {
      throw NodeDisconnect(
        .wrongCluster,
        "\(name) belongs to cluster \(theirs), \(own.name) to \(ours): check the join addresses, or start the broker with an empty data directory"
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
    guard let index = findOrAdd(hello.node) else {
      throw NodeDisconnect(
        .crowded,
        "\(own.name) has links to \(WireLimits.nodes) other nodes and cannot accept \(name): the cluster is too large")
    }
    let before = knownNodes[index]
    if hello.incarnation < before.incarnation {
      throw NodeDisconnect(
        .oldIncarnation,
        "\(name) has restarted since it sent this; if this message is repeated, two processes use the same data directory or a copy of it: stop one"
      )
    }
    if hello.incarnation > before.incarnation, before.links > 0 {
      throw NodeDisconnect(
        .sameIdentity,
        "another process with \(name)'s identity is still linked: if this continues, a data directory was copied; start the copy with an empty one"
      )
    }
    knownNodes[index].incarnation = hello.incarnation
    knownNodes[index].links += 1
  }

  private func isRemoved(_ node: NodeID) -> Bool {
    let index = removed.lowerBound { $0 < node }
    return index < removed.count && removed[index] == node
  }

  private func index(of node: NodeID) -> Int? {
    let index = knownNodes.lowerBound { $0.node < node }
    return index < knownNodes.count && knownNodes[index].node == node ? index : nil
  }

  /// The index of the entry for `node`, which is added if necessary. If there are too many entries, the new one
  /// replaces the least recently used entry without links. Nil if all nodes have links.
  private mutating func findOrAdd(_ node: NodeID) -> Int? {
    uses += 1
    if let index = index(of: node) {
      knownNodes[index].usedAt = uses
      return index
    }
    if knownNodes.count >= WireLimits.nodes {
      guard
        let oldest = knownNodes.indices.filter({ knownNodes[$0].links == 0 }).min(by: {
          knownNodes[$0].usedAt < knownNodes[$1].usedAt
        })
      else {
        return nil
      }
      knownNodes.remove(at: oldest)
    }
    let index = knownNodes.lowerBound { $0.node < node }
    knownNodes.insert(KnownNode(node: node, incarnation: 0, links: 0, usedAt: uses), at: index)
    return index
  }
}
