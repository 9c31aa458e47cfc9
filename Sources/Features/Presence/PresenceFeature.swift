public import Core
public import FeatureKit
internal import Feeds

/// Presence at a shard: only the leader knows who is present, and stores it in memory.
public final class PresenceFeature: ShardFeature {
  public typealias Answer = PresenceAnswer
  public typealias Push = PresencePush

  public static let requirement = ShardRequirement.leading
  /// A member on two topics counts twice.
  public static let members = FeatureGauge(
    "tidings_presence_members", "Members present on the shard's topics; only on the leader.")
  public static let gauges = [members]

  private var table: PresenceTable

  public init(shard: ShardID, settlingTime: TimeSpan) {
    var settings = PresenceSettings()
    settings.settlingTime = settlingTime
    table = PresenceTable(shard: shard, settings: settings)
  }

  public func handle(_ operation: PresenceOperation, from requester: Requester, _ shard: ShardContext<NoTable>) {
    table.limit(to: shard.memory)
    let answer: PresenceAnswer =
      switch operation {
      case .announce(let announcement):
        .receipt(table.apply(announcement, from: requester.edge, at: shard.listeningTime))
      case .query(let request): .list(table.query(request))
      }
    shard.reply(to: requester, .success(answer))
    if table.hasPendingStates { push(changes: false, shard) }
  }

  public func handle(_ event: ShardEvent, _ shard: ShardContext<NoTable>) {
    switch event {
    case .leads: table.begin(shard.term, at: shard.listeningTime)
    case .steppedDown: table.end()
    case .tick:
      table.tick(at: shard.listeningTime)
      push(changes: true, shard)
    case .edgeLost, .applied, .turnEnded, .maintenance: break
    }
  }

  public func isIdle(_ shard: ShardContext<NoTable>) -> Bool { table.isSettled && table.sourceCount == 0 }

  public func measure(_ shard: ShardContext<NoTable>) -> [FeatureGauge: Int] { [Self.members: table.memberCount] }

  private func push(changes: Bool, _ shard: ShardContext<NoTable>) {
    for delivery in table.drainPushes(changes: changes) { shard.push(delivery.push, to: delivery.edge) }
  }
}
