internal import Core
internal import EdgeKit
internal import ShardAPI

/// A component of an `EdgeLoop` with state of its own. It reaches the connections, the shards and the other services
/// through the event loop.
protocol EdgeService: AnyObject {
  var edge: EdgeLoop { get }
}

extension EdgeService {
  var id: EdgeLoopID { edge.id }
  var settings: EdgeSettings { _read { yield edge.settings } }
  var host: any EdgeHost { edge.host }
  var sockets: EdgeSockets { edge.sockets }
  var now: Instant { edge.host.instant }
  var fanout: Fanout { edge.fanout }
  var nodeServices: any NodeServices { edge.nodeServices }
  var connections: SlotTable<Connection> { _read { yield edge.connections } }
  var counters: EdgeCounters {
    _read { yield edge.counters }
    _modify { yield &edge.counters }
  }

  func ask(_ shard: ShardID, _ request: ShardRequest) { edge.send(request, to: shard) }
}
