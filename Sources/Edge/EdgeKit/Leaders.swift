public import Core
public import ShardAPI

/// A service that holds something which the leaders of shards must know. It sends that with `Routing.attached`.
public protocol AttachedService: AnyObject {
  /// The leader may soon count this edge as lost.
  func detached(from shard: ShardID)
  /// A new attachment has begun. The leader drops what the service does not send again.
  func reportAgain(to shard: ShardID)
  /// Whether a part of that is still to be sent. Asked at the end of each turn.
  func isReporting(to shard: ShardID) -> Bool
}

extension AttachedService {
  public func detached(from shard: ShardID) {}
  public func isReporting(to shard: ShardID) -> Bool { false }
}

/// Tells the services of an edge when an `Attachment` begins and ends, and the leader when they have all reported.
public final class Leaders {
  public var services: [any AttachedService] = []
  public private(set) lazy var identity = EdgeIdentity(edge.randomNumber())
  private unowned let edge: EdgeContext
  private var reporting: [(shard: ShardID, stamp: Attachment.Stamp)] = []

  init(_ edge: EdgeContext) { self.edge = edge }

  package func receive(_ signal: FeatureReply) {
    let shard = signal.shard
    reporting.removeAll { $0.shard == shard }
    guard case .push = signal.content, let stamp = signal.stamp else {
      for service in services { service.detached(from: shard) }
      return
    }
    reporting.append((shard, stamp))
    send(.reportBegins, stamp, to: shard)
    for service in services { service.reportAgain(to: shard) }
  }

  private func send(_ signal: Attachment.Signal, _ stamp: Attachment.Stamp, to shard: ShardID) {
    let request = ShardRequest(signal, stamp, from: edge.id)
    edge.ask(shard, request.ticket, request.operation, paidBy: .node)
  }

  /// Call this after the services have sent the requests of a turn.
  package func finishReports() {
    guard !reporting.isEmpty else { return }
    reporting.removeAll { shard, stamp in
      guard !services.contains(where: { $0.isReporting(to: shard) }) else { return false }
      send(.reportEnds, stamp, to: shard)
      return true
    }
  }
}
