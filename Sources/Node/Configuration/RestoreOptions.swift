public import Core

/// The options of `tidings restore` that say what the new cluster is, and how it differs from the backup.
public struct RestoreOptions: Sendable {
  /// The name of the copy. Nil if the new cluster replaces the old one.
  package let copyName: String?
  package let count: Int?
  package let holdsWebhooks: Bool
  private let rules: [ClusterSettings.Rule]?

  public init(_ arguments: Arguments) throws(UsageError) {
    copyName = try arguments.text("copy").map { text throws(UsageError) in
      try NodeConfiguration.name(text, at: "--copy", longest: ServeOption.Bounds.clusterName)
    }
    // There is no default, so that a forgotten option cannot turn a rehearsal into production.
    guard arguments.has("replace") == (copyName == nil) else {
      throw UsageError(
        "give either --replace or --copy NAME",
        hint: "--replace takes over the webhooks, edges and backup of a lost cluster; --copy is for a trial or staging")
    }
    count = try arguments.number("shards", in: ServeOption.Bounds.shards)
    holdsWebhooks = copyName != nil || arguments.has("hold-webhooks")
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
