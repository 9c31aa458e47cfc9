public import Core
public import FeatureKit
public import ShardAPI

/// The webhooks of the cluster. It is empty in all shards but `Webhook.shard`.
public struct WebhookTable: RowTable {
  public typealias Item = Webhook

  public static let feature = FeatureTag.webhooks

  public var rows = Rows<Webhook>()

  public init() {}

  /// Applies a command. A router can send one twice, and the revision shows whether it has already been applied.
  public mutating func apply(_ command: WebhookOperation, at offset: Offset, time: WallTime) -> Result<
    WebhookAnswer, ShardError
  > {
    switch command {
    case .list, .show, .skip: return .failure(.invalid("a question is not a command"))
    case .create(var new):
      if let old = rows[new.name] { return old.revision == new.revision ? find(new.name) : .failure(.webhookExists) }
      new.created = time
      new.updated = time
      return rows.insert(new).map { WebhookAnswer(webhooks: [$0]) }
    case .change(let new, let revision, let moves):
      guard let old = rows[new.name], old.revision != new.revision else { return find(new.name) }
      guard old.revision == revision else { return .failure(.webhookChanged) }
      rows.update(new.name) { $0.change(to: new, moves: moves, at: time) }
      return find(new.name)
    case .delete(let name):
      return rows.remove(name).map { .success(WebhookAnswer(webhooks: [$0])) } ?? .failure(.noSuchWebhook)
    case .save(let name, let revision, _, let progress):
      guard rows[name]?.revision == revision else { return .failure(.webhookChanged) }
      rows.update(name) { $0.progress = progress }
      return .success(WebhookAnswer(webhooks: []))
    }
  }

  public mutating func keep(_ half: ShardHalf) { rows.keep { _ in half.shard == Webhook.shard } }

  func find(_ name: String) -> Result<WebhookAnswer, ShardError> {
    rows[name].map { .success(WebhookAnswer(webhooks: [$0])) } ?? .failure(.noSuchWebhook)
  }
}

extension Webhook: Row {
  public static var quota: Quota { Quota(count: maximumCount) }

  public var key: String { name }
  public var label: (name: Bytes, topic: Bytes) { (Bytes(name), Bytes()) }

  fileprivate mutating func change(to new: Webhook, moves: Bool, at time: WallTime) {
    let kept = Dictionary(moves ? [] : progress.cursor.positions.map { ($0.shard, $0) }) { first, _ in first }
    let start = new.progress.cursor
    let known = moves ? start.known : progress.cursor.known
    progress.cursor = Cursor(cluster: start.cluster, positions: start.positions.map { kept[$0.shard] ?? $0 })
    progress.cursor.known = known
    progress.failures = 0
    if moves { progress.waitingSince = nil }
    url = new.url
    filters = new.filters
    format = new.format
    headers = new.headers
    batch = new.batch
    attempts = new.attempts
    isHeld = new.isHeld
    secret = new.secret
    revision = new.revision
    updated = time
  }
}
