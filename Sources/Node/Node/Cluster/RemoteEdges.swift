internal import Configuration
internal import Core
internal import Links
internal import ShardAPI

/// Gives a local number to each reactor of another node that uses this node's shards. So shards do not need to know on
/// which node an edge runs.
struct RemoteEdges {
  struct Address {
    let connection: ConnectionID
    /// The reactor's number on its own node.
    let edge: EdgeReactorID
    /// The shards whose feeds have ended for lack of room. They still push until the reactor opens its feed again.
    var endedFeeds: Set<ShardID> = []
  }

  private var addresses: [UInt32: Address] = [:]
  private var numbers: [ConnectionID: [EdgeReactorID: UInt32]] = [:]
  private var nextNumber = EdgeReactorID.firstRemote

  /// Nil for a reactor that no node can have. Each number costs the shards a feed, so one node must not get ever more.
  mutating func number(of edge: EdgeReactorID, on connection: ConnectionID) -> EdgeReactorID? {
    guard Int(edge.value) < ServeOption.Bounds.reactors.upperBound else { return nil }
    if let known = numbers[connection]?[edge] { return EdgeReactorID(known) }
    defer { nextNumber += 1 }
    addresses[nextNumber] = Address(connection: connection, edge: edge)
    numbers[connection, default: [:]][edge] = nextNumber
    return EdgeReactorID(nextNumber)
  }

  func address(of edge: EdgeReactorID) -> Address? { addresses[edge.value] }

  mutating func endFeed(_ shard: ShardID, of edge: EdgeReactorID, on connection: ConnectionID) {
    if let number = numbers[connection]?[edge] { addresses[number]?.endedFeeds.insert(shard) }
  }

  mutating func openFeed(_ shard: ShardID, of edge: EdgeReactorID) { addresses[edge.value]?.endedFeeds.remove(shard) }

  /// Removes all numbers of a closed connection and returns them. They are never used again.
  mutating func remove(_ connection: ConnectionID) -> [EdgeReactorID] {
    let removed = numbers.removeValue(forKey: connection)?.values.sorted() ?? []
    for number in removed { addresses[number] = nil }
    return removed.map { EdgeReactorID($0) }
  }

  var count: Int { addresses.count }
}
