internal import Broker
internal import Core
internal import Links
internal import ShardAPI
internal import Wire

/// The accepted links of one event loop, as the way between the event loops of other nodes and this node's shards.
///
/// ```
///   link ─ request ─▶ EdgeLinks ─ mailbox ─▶ the loop of the shard
///   link ◀─ answer ── EdgeLinks ◀─ mailbox ─ replies and pushes
/// ```
final class EdgeLinks {
  final class Entry {
    let link: AcceptedLink
    /// The link in this loop's port.
    let connection: ConnectionID
    var endedFeeds = EndedFeeds()
    /// For each event loop of the other node, whether it has sent a request.
    fileprivate var isLoopKnown: [Bool] = []

    init(_ link: AcceptedLink, _ connection: ConnectionID) {
      self.link = link
      self.connection = connection
    }

    fileprivate var addresses: [EdgeLoopID] {
      isLoopKnown.indices.filter { isLoopKnown[$0] }.compactMap(link.address)
    }
  }

  let links: LinkPort
  private(set) var byNumber: [UInt16: Entry] = [:]
  private var byConnection: [ConnectionID: Entry] = [:]
  unowned let nodeLoop: NodeLoop

  init(_ links: LinkPort, on nodeLoop: NodeLoop) {
    self.links = links
    self.nodeLoop = nodeLoop
  }

  func link(on connection: ConnectionID) -> AcceptedLink? { byConnection[connection]?.link }
  func connection(of link: AcceptedLink) -> ConnectionID? { byNumber[link.number]?.connection }

  func add(_ link: AcceptedLink, as connection: ConnectionID) {
    let entry = Entry(link, connection)
    byNumber[link.number] = entry
    byConnection[connection] = entry
  }

  /// Tells the shards that the event loops behind a closed link are gone.
  func remove(_ connection: ConnectionID) -> AcceptedLink? {
    guard let entry = byConnection.removeValue(forKey: connection) else { return nil }
    byNumber[entry.link.number] = nil
    let removed = entry.addresses
    for loop in 0..<nodeLoop.plan.loopCount where !removed.isEmpty {
      nodeLoop.post(.broker(.edgesRemoved(removed)), to: loop)
    }
    return entry.link
  }

  func receive(_ request: consuming ShardRequest, for shard: ShardID, on connection: ConnectionID) {
    guard nodeLoop.plan.hasShards, let entry = byConnection[connection] else { return }
    let remoteLoop = Int(request.edge.value)
    guard shard.index < nodeLoop.shardMap.count, let address = entry.link.address(of: remoteLoop) else {
      // The edge has a newer map, or names a loop that cannot exist. Without an answer, it would wait for ever.
      links.answer(.reply(edge: request.edge, request.refused(.notLeader(nil), by: shard)), on: connection)
      return
    }
    while entry.isLoopKnown.count <= remoteLoop { entry.isLoopKnown.append(false) }
    entry.isLoopKnown[remoteLoop] = true
    request.edge = address
    nodeLoop.post(.remoteRequest(shard, request, entry.link), to: nodeLoop.plan.owner(of: shard, in: nodeLoop.shardMap))
  }

  var report: LinksReport {
    let status = links.status
    return LinksReport(
      counters: links.counters, linkCount: status.count { $0.state == .linked },
      queuedBytes: status.reduce(0) { $0 + $1.queuedBytes },
      remoteLoops: byNumber.values.reduce(0) { $0 + $1.addresses.count },
      lateNodes: links.nodes(waitingFor: NodeReportBuilder.lateDelivery))
  }
}
