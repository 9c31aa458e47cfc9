import Core
import ShardAPI

@testable import Replica

/// Does for one replica what the routers of its edges do. The number of an edge is also its identity.
final class TestEdges {
  /// They send no heartbeats.
  var silent: Set<UInt32> = []
  /// They do not end their report.
  var slow: Set<UInt32> = []
  private var next: [UInt32: Attachment.Stamp] = [:]

  /// The request, within a report if its edge must attach first.
  func wrap(_ request: ShardRequest, for replica: ShardReplica) -> [ShardRequest] {
    guard request.feature?.routing == .attached, request.feature?.stamp == nil else { return [request] }
    let edge = request.edge.value
    guard !isAttached(edge, to: replica) else { return [request.stamped(next[edge]!.advance())] }
    next[edge] = Attachment.Stamp(edge: EdgeIdentity(UInt64(edge)), generation: (next[edge]?.generation ?? 0) + 1)
    let report = [signal(.attach, of: edge), signal(.reportBegins, of: edge), request.stamped(next[edge]!.advance())]
    return slow.contains(edge) ? report : report + [signal(.reportEnds, of: edge)]
  }

  func heartbeats(for replica: ShardReplica) -> [ShardRequest] {
    next.keys.sorted().filter { !silent.contains($0) && isAttached($0, to: replica) }.map {
      signal(.heartbeat(receivedBytes: .max), of: $0)
    }
  }

  func signal(_ signal: Attachment.Signal, of edge: UInt32) -> ShardRequest {
    ShardRequest(signal, next[edge]!.advance(), from: EdgeLoopID(edge))
  }

  private func isAttached(_ edge: UInt32, to replica: ShardReplica) -> Bool {
    replica.service.features.attachments[EdgeIdentity(UInt64(edge))]?.address != nil
  }
}

extension [AddressedReply] {
  /// Why attachments have ended, by edge.
  var detachments: [UInt32: ShardError] {
    reduce(into: [:]) { all, one in
      if let reason = FeatureAnswer<Attachment.Signal>(one.reply)?.result.refusal { all[one.edge.value] = reason }
    }
  }
}
