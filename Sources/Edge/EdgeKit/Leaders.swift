public import Core
public import ShardAPI

/// An edge service whose state, such as presence, is mirrored by shard leaders. The service sends that state with
/// `Routing.attached`, and must send it again for each new `Attachment`.
public protocol AttachedService: AnyObject {
  /// The attachment has ended, so the leader may soon consider this edge lost.
  func detached(from shard: ShardID)
  /// A new attachment has begun. The leader drops what the service does not send again.
  func reportAgain(to shard: ShardID)
  /// Whether the service has yet to send some of its state after `reportAgain`. Called at the end of each turn.
  func isReporting(to shard: ShardID) -> Bool
}

extension AttachedService {
  public func detached(from shard: ShardID) {}
  public func isReporting(to shard: ShardID) -> Bool { false }
}

/// Tells each `AttachedService` when an `Attachment` to a shard's leader begins or ends. Once all services have sent
/// their state again, it tells the leader that the report is complete.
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
