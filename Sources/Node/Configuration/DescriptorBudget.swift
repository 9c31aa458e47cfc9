/// Divides the limit of open files between the clients and the node itself.
///
/// Idle clients could otherwise take every descriptor. The node could then open no segment and no link, and its shards
/// would stop.
package enum DescriptorBudget {
  /// The standard streams, the files beside the shards, files that are open for a moment, health checks of a full node,
  /// and requests to other servers.
  private static let forProcess = 160
  /// A poller, its bell, and up to seven listeners with a spare descriptor each.
  private static let perEventLoop = 16
  /// The directory, the mark, the term and vote, and two segments.
  private static let perShard = 5
  /// Connections to the cluster port that have not identified themselves, gossip requests, and the links of nodes that
  /// join when this one is full.
  private static let forClusterPort = 176
  /// A link in each direction, and one that replaces a broken one.
  private static let perPeer = 3
  /// A socket, and two with which libcurl can be woken.
  private static let perOutgoingRequest = 3
  /// The minimum number of client connections, so that an operator can connect even if the reserve takes nearly the
  /// whole limit.
  private static let fewestConnections = 8

  /// How many requests a broker's webhooks may make at once.
  package static func outgoingRequests(within openFiles: Int) -> Int { min(512, openFiles / 32) }

  /// How many shards a broker can have before only the fewest connections are left.
  package static func shards(within openFiles: Int, _ configuration: NodeConfiguration, peers: Int) -> Int {
    (connections(within: openFiles, configuration, shards: 0, peers: peers) - fewestConnections) / perShard
  }

  /// How many client connections a limit of open files allows.
  package static func connections(within openFiles: Int, _ configuration: NodeConfiguration, shards: Int, peers: Int)
    -> Int
  {
    var reserve = forProcess + perEventLoop * configuration.loopCount
    if configuration.role != .edge {
      reserve += perShard * shards + perOutgoingRequest * outgoingRequests(within: openFiles)
    }
    if configuration.isClustered { reserve += forClusterPort + perPeer * peers }
    return max(fewestConnections, openFiles - reserve)
  }
}
