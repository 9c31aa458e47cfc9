internal import Core
internal import ShardAPI

/// A read must reflect every publish that was acknowledged before the read reached its broker, or say that it is behind.
/// That is stricter than the guarantee, which counts from the moment at which the client sent the read.
struct FreshnessCheck {
  private let shard: ShardID
  private let acknowledged: Offset

  /// Nil for a request that reads no messages, and for a further page of a backward read. Such a page has only messages
  /// that are older than those of the first page, which decides how current the result is.
  init?(_ operation: ShardRequest.Operation, of shard: ShardID, _ ledger: Ledger) {
    if let progress = operation.progress, progress.pages > 0 { return nil }
    switch operation {
    case .history: break
    case .read(let read):
      switch read.start {
      case .state, .expiry, .entries: return nil
      default: break
      }
    default: return nil
    }
    self.shard = shard
    acknowledged = ledger.newestAcknowledged[shard] ?? .zero
  }

  /// `committed` is how far the replica has come when it answers.
  func check(_ reply: ShardReply, committed: Offset, by broker: String) throws(CheckError) {
    var seen = committed
    switch reply {
    case .read(let read):
      guard case .success(let page) = read.result, !page.isBehind else { return }
      seen = page.committed
    case .history(let history): guard case .success = history.result, !history.isBehind else { return }
    default: return
    }
    guard seen < acknowledged else { return }
    throw CheckError(
      "\(broker) answers a read of shard \(shard) as current at offset \(seen), but offset \(acknowledged) was acknowledged before"
    )
  }
}
