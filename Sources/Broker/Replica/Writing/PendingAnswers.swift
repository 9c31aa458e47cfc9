internal import Core
internal import FeatureKit
internal import Shard
internal import ShardAPI

/// Answers the publishers and features that wait for entries of the log.
///
/// It is a class, because it calls features, which can call the replica again.
final class PendingAnswers {
  private let shard: ShardID
  private let store: ReplicaStore
  /// The outcomes of the commands in the append that was applied last.
  var outcomes: [CommandOutcome] = []
  private var collected: [(edge: EdgeLoopID, results: [PublishResult])] = []

  init(_ shard: ShardID, _ store: ReplicaStore) {
    self.shard = shard
    self.store = store
  }

  /// Answers those that have waited for the append that was applied last.
  func answer(_ waiting: PendingAppend.PendingReplies) {
    switch waiting {
    case .noReply: break
    case .results(let edge, let results): add(edge, results)
    case .barrier(let barrier): barrier(nil)
    case .commands(let completions):
      for (outcome, completions) in zip(outcomes, completions) { for complete in completions { complete(outcome) } }
    }
  }

  func refuse(_ waiting: PendingAppend.PendingReplies, _ refusal: ShardError) {
    switch waiting {
    case .noReply: break
    case .results(let edge, let results):
      store.counters.refused += UInt64(results.count)
      add(edge, results.map { PublishResult(ticket: $0.ticket, outcome: .refused(refusal)) })
    case .commands(let completions): for complete in completions.joined() { complete(.failure(refusal)) }
    case .barrier(let barrier): barrier(refusal)
    }
  }

  /// Collects results, so that each edge gets one reply per commit.
  func add(_ edge: EdgeLoopID, _ results: [PublishResult]) {
    guard !results.isEmpty else { return }
    if let index = collected.firstIndex(where: { $0.edge == edge }) {
      collected[index].results.append(contentsOf: results)
    } else {
      collected.append((edge, results))
    }
  }

  func flush(into output: inout ReplicaOutput) {
    for (edge, results) in collected {
      output.replies.append(AddressedReply(edge: edge, reply: .published(shard, results)))
    }
    collected.clear()
  }

  func refuseAll(
    _ batch: PublishBatch, from edge: EdgeLoopID, _ refusal: ShardError, into output: inout ReplicaOutput
  ) {
    store.counters.refused += UInt64(batch.entries.count)
    add(edge, batch.entries.filter(\.wantsAnswer).map { PublishResult(ticket: $0.ticket, outcome: .refused(refusal)) })
    flush(into: &output)
  }

  /// Refuses everything that waits for uncommitted entries.
  func refuseUncommitted(_ refusal: ShardError, into output: inout ReplicaOutput) {
    while !store.queue.isEmpty { refuse(store.dequeue().pendingReplies, refusal) }
    flush(into: &output)
  }
}
