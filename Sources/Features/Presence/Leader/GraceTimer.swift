internal import Core
internal import FeatureKit
internal import ShardAPI

/// A replica times one grace for each feature. This one only tells the `PresenceFeature` when a shorter grace is over.
final class GraceTimer<Name: ShortGrace>: ShardFeature {
  typealias Answer = Name

  static var requirement: ShardRequirement { .leading }
  static var grace: TimeSpan? { Name.grace.span }
  static var gauges: [FeatureGauge] { [] }

  func handle(_ event: EdgeEvent, _ shard: ShardContext<NoTable>) {
    switch event {
    case .lost, .settled: shard.contents.feature(PresenceFeature.self)?.handle(event, after: Name.grace)
    case .attached, .reported: break
    }
  }

  func handle(_ operation: Name, from requester: Requester, _ shard: ShardContext<NoTable>) {
    shard.reply(to: requester, Result<Name, ShardError>.failure(.invalid("this feature has no requests")))
  }
  func handle(_ event: ShardEvent, _ shard: ShardContext<NoTable>) {}
  func isIdle(_ shard: ShardContext<NoTable>) -> Bool { true }
  func measure(_ shard: ShardContext<NoTable>) -> [FeatureGauge: Int] { [:] }
}

protocol ShortGrace: FeatureValue {
  static var grace: Grace { get }
}

extension ShortGrace {
  func coded(by c: Coder) -> Self { self }
}

struct CountGrace: ShortGrace {
  static let feature = FeatureTag(5)
  static let grace = Grace.counts
  static let blanks = [Self()]
}

struct RosterGrace: ShortGrace {
  static let feature = FeatureTag(30)
  static let grace = Grace.rosters
  static let blanks = [Self()]
}
