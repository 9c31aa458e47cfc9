public import Core

/// The options that decide which shard stores a topic, as far as they are set. `tidings serve` and `tidings restore`
/// have the same ones.
public struct ShardOptions: Sendable {
  static let defaultMap = ShardMap(16)
  /// Each shard costs memory and heartbeats, and makes the cursor of `#` longer. With four, each of three brokers leads
  /// at least one.
  private static let defaultShardsPerRule = 4

  package private(set) var count: Int?
  package private(set) var prefixes: [Filter]?
  package private(set) var rules: [RetentionRule]?

  package init() {}

  public init(_ arguments: Arguments) throws(UsageError) {
    for name in ["shards", "shard-by", "topic-retention"] {
      if let text = arguments.text(name) { try set(name, to: text, at: "--\(name)") }
    }
  }

  /// Changes nothing if the text is wrong, or does not fit the other options.
  package mutating func set(_ name: String, to text: String, at location: String) throws(UsageError) {
    let parts = text == "none" ? [] : NodeConfiguration.splitList(text)
    var changed = self
    switch name {
    case "shards": changed.count = try OptionValue.number(text, in: ServeOption.Bounds.shards, of: location)
    case "shard-by":
      changed.prefixes = try parts.map { part throws(UsageError) in
        try OptionValue.filter(part, of: location, hint: "write leading levels: users/+")
      }
    default: changed.rules = try parts.map { part throws(UsageError) in try RetentionRule(part, at: location) }
    }
    _ = try changed.map(replacing: ShardMap(1), at: location)
    self = changed
  }

  /// Changes nothing if no rules are set.
  public func setRules(in settings: inout ClusterSettings) {
    if let rules { settings.rules = rules.map { ClusterSettings.Rule($0.filter, $0.retention) } }
  }

  /// What is not set remains as in `old`.
  public func map(replacing old: ShardMap, at location: String = "--topic-retention") throws(UsageError) -> ShardMap {
    let count = count ?? old.generalCount
    let pools = rules?.map { rule in
      let known = old.pools.first { $0.filter == rule.filter }
      return ShardMap.Pool(
        rule.filter, shardCount: rule.shardCount ?? known?.shardCount ?? min(count, Self.defaultShardsPerRule))
    }
    do throws(TopicError) {
      return try ShardMap(generalCount: count, prefixes: prefixes ?? old.prefixes, pools: pools ?? old.pools)
    } catch {
      throw UsageError("\(location): \(error)")
    }
  }
}

/// One rule of `--topic-retention`, such as `chat/#=365d:10GiB:100MiB/user:8shards`.
package struct RetentionRule: Sendable {
  /// The limits of a rule that has those of `--retention`.
  static let withoutLimits = "default"

  package let filter: Filter
  package private(set) var retention = ClusterSettings.Limits()
  package private(set) var shardCount: Int?

  init(_ text: String, at location: String) throws(UsageError) {
    let hint = "write a topic filter and its limits: chat/#=365d, or chat/#=365d:10GiB:100MiB/user:8shards"
    let (filter, value) = try OptionValue.rule(text, of: location, hint: hint)
    self.filter = filter
    var limits = value.split(separator: ":").map(String.init).filter { $0 != Self.withoutLimits }
    func take(_ unit: String) throws(UsageError) -> String? {
      let found = limits.filter { $0.hasSuffix(unit) }
      guard found.count <= 1 else { throw UsageError("\(location): '\(text)' has '\(unit)' twice", hint: hint) }
      limits.removeAll { $0.hasSuffix(unit) }
      return found.first.map { String($0.dropLast(unit.count)) }
    }
    let perUser = try take("/user")
    if let count = try take(limits.contains("1shard") ? "shard" : "shards") {
      shardCount = try OptionValue.number(count, in: ServeOption.Bounds.shards, of: location)
    }
    if !limits.isEmpty { retention = try Setting.limits(limits, as: value, at: location, hint: hint) }
    if let perUser { retention.bytesPerUser = try OptionValue.size(perUser, in: 1024...Int.max, of: location) }
  }
}
