internal import Access
internal import Core
public import FeatureKit
internal import ShardAPI

/// Serves one access list, such as revocations or devices, on its shard's leader. It proposes changes to the log, and
/// answers the long-polls with which nodes follow the list.
public final class ListFeature<Row: ListedRow>: ShardFeature {
  public typealias Answer = ListAnswer<Row>

  /// A node that starts must not get a list without the last revocation.
  public static var requirement: ShardRequirement { .upToDate }
  public static var gauges: [FeatureGauge] { [Row.gauge] }

  /// The `follow` requests of nodes that are up to date. They wait for the next change.
  private var waiting: [(requester: Requester, version: ListVersion, until: Instant)] = []

  public init() {}

  public func handle(_ operation: ListOperation<Row>, from requester: Requester, _ shard: ShardContext<ListTable<Row>>)
  {
    switch operation {
    case .change(let change):
      shard.propose(change, for: Row.isUrgent(change) ? .removal : .client) { shard.reply(to: requester, $0) }
    case .page(let after, let search, let limit):
      shard.reply(to: requester, .success(shard.table.page(after: after, search: search, limit: limit)))
    case .follow(let version):
      waiting.append((requester, version, shard.now + ListLimits.longestWait))
      answerWaiting(shard)
    }
  }

  public func handle(_ event: ShardEvent, _ shard: ShardContext<ListTable<Row>>) {
    guard !waiting.isEmpty else { return }
    switch event {
    case .applied, .tick: answerWaiting(shard)
    case .steppedDown(let error):
      for node in exchange(&waiting, with: []) {
        shard.reply(to: node.requester, Result<Answer, ShardError>.failure(error))
      }
    case .leads, .turnEnded, .maintenance: break
    }
  }

  private func answerWaiting(_ shard: ShardContext<ListTable<Row>>) {
    let table = shard.table
    let now = shard.now
    waiting.removeAll { node in
      guard node.version != table.version || node.until <= now else { return false }
      shard.reply(to: node.requester, .success(table.changes(after: node.version)))
      return true
    }
  }

  public func isIdle(_ shard: ShardContext<ListTable<Row>>) -> Bool { waiting.isEmpty }

  public func measure(_ shard: ShardContext<ListTable<Row>>) -> [FeatureGauge: Int] {
    [Row.gauge: shard.table.rows.count]
  }
}
