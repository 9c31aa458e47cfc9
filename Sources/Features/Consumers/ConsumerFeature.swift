internal import Core
public import FeatureKit
internal import ShardAPI

/// Serves durable consumers on a shard's leader. It answers reads from `ConsumerTable`, and proposes changes to the
/// log.
public final class ConsumerFeature: ShardFeature {
  public typealias Answer = Consumer

  public static let requirement = ShardRequirement.upToDate
  public static let stored = FeatureGauge("tidings_shard_consumers", "Durable consumers stored in the shard.")
  public static let gauges = [stored]

  /// The last acknowledgement of each consumer. Later ones of the same turn are merged into it, so that frequent
  /// acknowledgements by many subscribers need only one small entry. For lookups only.
  private var mergeable: [String: (proposal: Proposal, cursor: Cursor, reset: Bool)] = [:]

  public init() {}

  public func handle(_ operation: ConsumerOperation, from requester: Requester, _ shard: ShardContext<ConsumerTable>) {
    let reply: ShardContext<ConsumerTable>.Completion = { shard.reply(to: requester, $0) }
    switch operation {
    case .show(let name):
      // A client that acknowledges and then requests the consumer must see its acknowledgement.
      shard.afterProposals { refusal in reply(refusal.map { .failure($0) } ?? shard.table.find(name)) }
    case .open(let name, _, _):
      mergeable[name] = nil
      shard.propose(operation, by: requester, then: reply)
    case .acknowledge(let name, let cursor, let reset):
      if !reset, var earlier = mergeable[name], earlier.cursor.cluster == cursor.cluster {
        earlier.cursor.acknowledge(cursor)
        mergeable[name] = earlier
        let merged = ConsumerOperation.acknowledge(name: name, cursor: earlier.cursor, reset: earlier.reset)
        if shard.amend(earlier.proposal, to: merged, then: reply) { return }
      }
      mergeable[name] = shard.propose(operation, then: reply).map { ($0, cursor, reset) }
    case .delete(let name):
      mergeable[name] = nil
      shard.propose(operation, for: .removal, then: reply)
    }
  }

  public func handle(_ event: ShardEvent, _ shard: ShardContext<ConsumerTable>) {
    switch event {
    case .tick, .steppedDown: mergeable = [:]
    case .leads, .applied, .turnEnded, .maintenance: break
    }
  }

  public func isIdle(_ shard: ShardContext<ConsumerTable>) -> Bool { mergeable.isEmpty }

  public func measure(_ shard: ShardContext<ConsumerTable>) -> [FeatureGauge: Int] { [Self.stored: shard.table.count] }
}
