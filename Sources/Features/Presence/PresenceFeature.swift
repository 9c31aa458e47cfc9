public import Core
public import FeatureKit
internal import ShardAPI

/// Presence at a shard: only the leader knows who is present, and stores it in memory.
public final class PresenceFeature: ShardFeature {
  public typealias Answer = PresenceAnswer
  public typealias Push = PresenceChange

  public static let requirement = ShardRequirement.leading
  public static let grace: TimeSpan? = PresenceLimits.grace
  /// A member on two topics counts twice.
  public static let members = FeatureGauge(
    "tidings_presence_members", "Members present on the shard's topics; only on the leader.")
  public static let gauges = [members]

  private var table = PresenceTable()

  public init() {}

  public var memory: Int { table.quota.usedMemory }

  public func handle(_ operation: PresenceOperation, from requester: Requester, _ shard: ShardContext<NoTable>) {
    table.quota.memory = shard.memory.limit(.presence, for: Self.tag)
    shard.reply(to: requester, answer(operation, from: requester.identity))
    if requester.identity.map(shard.contact) == .ready { pushStates(shard) }
  }

  private func pushStates(_ shard: ShardContext<NoTable>) {
    table.pushStates(isReady: { shard.contact(with: $0) == .ready }) { shard.push($0, to: $1) }
  }

  private func answer(_ operation: PresenceOperation, from edge: EdgeIdentity?) -> Result<PresenceAnswer, ShardError> {
    switch operation {
    case .report(let report):
      edge.map { .success(.reported(refused: table.apply(report, of: $0))) } ?? .failure(.notAttached)
    case .query(let request): .success(.list(table.query(request)))
    }
  }

  public func handle(_ event: ShardEvent, _ shard: ShardContext<NoTable>) {
    switch event {
    case .steppedDown: table = PresenceTable()
    case .tick:
      pushStates(shard)
      table.pushChanges { shard.push($0, to: $1) }
    case .leads, .applied, .turnEnded, .maintenance: break
    }
  }

  public func handle(_ event: EdgeEvent, _ shard: ShardContext<NoTable>) {
    table.handle(event)
    pushStates(shard)
  }

  public func isIdle(_ shard: ShardContext<NoTable>) -> Bool { !table.hasPushes }

  public func measure(_ shard: ShardContext<NoTable>) -> [FeatureGauge: Int] { [Self.members: table.quota.total.count] }
}
