public import Core

/// The names of a cluster's brokers. Shards know their voters only by ID, and gossip does not know a broker that was
/// lost before all others restarted. So each broker stores this list, and each hello carries it.
public struct BrokerNames: Hashable, Sendable {
  public static let maximumCount = 512

  private struct Entry: Hashable {
    let node: NodeID
    var name: String
  }

  /// Oldest first.
  private var entries: [Entry] = []

  public init() {}

  public subscript(node: NodeID) -> String? { entries.first { $0.node == node }?.name }

  /// Records the name of a running broker. A full list drops its oldest broker that is not among `voters`.
  public mutating func record(_ name: String, of node: NodeID, voters: Set<NodeID>) {
    if let index = entries.firstIndex(where: { $0.node == node }) { return entries[index].name = name }
    if entries.count == Self.maximumCount {
      guard let unused = entries.firstIndex(where: { !voters.contains($0.node) }) else { return }
      entries.remove(at: unused)
    }
    entries.append(Entry(node: node, name: name))
  }

  /// Adds the brokers that only another node knows, while there is room.
  public mutating func complete(with other: BrokerNames) {
    let known = Set(entries.map(\.node))
    entries += other.entries.filter { !known.contains($0.node) }.suffix(Self.maximumCount - entries.count)
  }
}

extension BrokerNames: Coded {
  public static let blanks = [Self()]

  public func coded(by c: Coder) -> Self {
    var names = self
    names.entries = c.list(entries, atMost: Self.maximumCount, blank: Entry(node: .blank, name: "")) {
      Entry(node: c.value($0.node), name: c.text($0.name, atMost: WireLimits.nodeName))
    }
    return names
  }
}
