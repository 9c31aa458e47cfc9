public import Core

/// The options of `tidings restore` that override the settings and the shards of a backup.
public struct RestoreOptions: Sendable {
  package let count: Int?
  package let holdsWebhooks: Bool
  private let rules: [ClusterSettings.Rule]?

  public init(_ arguments: Arguments) throws(UsageError) {
    count = try arguments.number("shards", in: ServeOption.Bounds.shards)
    holdsWebhooks = arguments.has("hold-webhooks")
    rules = try arguments.text("topic-retention").map { text throws(UsageError) in
      try Setting.rules(text, at: "--topic-retention")
    }
  }

  /// Changes nothing if no rules are set.
  public func setRules(in settings: inout ClusterSettings) {
    if let rules { settings.rules = rules }
  }

  /// The shards of `--shards`, or else those of `old`.
  public func map(replacing old: ShardMap) throws(TopicError) -> ShardMap {
    guard let count else { return old }
    return try ShardMap(count, together: SplitPlanner(after: old).prefixes(of: ShardID(0)))
  }
}
