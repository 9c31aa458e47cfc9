internal import Core
public import FeatureKit
internal import ShardAPI

/// Serves webhooks on the leader of shard 0. It answers administrators, and tells the edge on its own node which
/// webhooks to run.
public final class WebhookFeature: ShardFeature {
  public typealias Answer = WebhookAnswer
  public typealias Push = WebhookAssignment

  public static let requirement = ShardRequirement.upToDate
  private static let stored = FeatureGauge(
    "tidings_webhooks", "On the leader of shard 0: the webhooks of the cluster.")
  private static let failing = FeatureGauge(
    "tidings_webhooks_failing", "On the leader of shard 0: webhooks whose last attempt failed.")
  private static let lag = FeatureGauge(
    "tidings_webhook_lag_seconds",
    "On the leader of shard 0: the age of the oldest message that waits for a webhook.")
  public static let gauges = [stored, failing, lag]

  /// Whether the edge was told to run something.
  private var hasAssigned = false

  public init() {}

  public func handle(_ operation: WebhookOperation, from requester: Requester, _ shard: ShardContext<WebhookTable>) {
    let reply: ShardContext<WebhookTable>.Completion = { shard.reply(to: requester, $0) }
    let replyAndAssign: ShardContext<WebhookTable>.Completion = { [self] result in
      reply(result)
      if shard.meets(.leading) { assign(shard.table.all, shard) }
    }
    guard shard.id == Webhook.shard else { return reply(.failure(.invalid("this shard stores no webhooks"))) }
    switch operation {
    case .list: reply(.success(WebhookAnswer(webhooks: shard.table.all)))
    case .show(let name): reply(shard.table.find(name))
    case .skip(let name):
      if let webhook = shard.table.rows[name] {
        guard webhook.progress.failures > 0 else { return reply(.failure(.webhookWorks)) }
        shard.pushToOwnNode(WebhookAssignment(term: shard.term, webhooks: shard.table.all, skipping: name))
      }
      reply(shard.table.find(name))
    case .create, .change: shard.propose(operation, then: replyAndAssign)
    case .delete: shard.propose(operation, for: .removal, then: replyAndAssign)
    case .save(_, _, let term, _):
      if term == shard.term { shard.propose(operation, then: replyAndAssign) } else { reply(.failure(.webhookChanged)) }
    }
  }

  public func handle(_ event: ShardEvent, _ shard: ShardContext<WebhookTable>) {
    switch event {
    case .leads: assign(shard.table.all, shard)
    // After a split, this node leads again immediately. Restarting the runners would repeat the posts since the last
    // save.
    case .steppedDown(.split): break
    case .steppedDown: assign([], shard)
    case .tick, .applied, .turnEnded, .maintenance: break
    }
  }

  private func assign(_ webhooks: [Webhook], _ shard: ShardContext<WebhookTable>) {
    guard !webhooks.isEmpty || hasAssigned else { return }
    hasAssigned = !webhooks.isEmpty
    shard.pushToOwnNode(WebhookAssignment(term: shard.term, webhooks: webhooks))
  }

  public func removed(_ removal: WebhookTable.Removal, _ shard: ShardContext<WebhookTable>) {
    if shard.meets(.leading) { assign(shard.table.all, shard) }
  }

  public func isIdle(_ shard: ShardContext<WebhookTable>) -> Bool { true }

  public func measure(_ shard: ShardContext<WebhookTable>) -> [FeatureGauge: Int] {
    let all = shard.meets(.leading) ? shard.table.rows.values.map(\.progress) : []
    return [
      Self.stored: all.count, Self.failing: all.count { $0.failures > 0 },
      Self.lag: all.map { $0.lagSeconds(at: shard.time) }.max() ?? 0,
    ]
  }
}
