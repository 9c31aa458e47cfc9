public import Core
internal import Journal

/// The options that decide which shard stores a topic, as far as they are set. `tidings serve` and `tidings restore` have the same ones.
public struct ShardOptions: Sendable {
  static let defaultMap = ShardMap(16)
  /// Each shard costs memory and heartbeats, and makes the cursor of `#` longer. With four, each of three brokers leads at least one.
  private static let defaultShardsPerRule = 4

  private(set) var count: Int?
  private(set) var prefixes: [Filter]?
  private(set) var rules: [RetentionRule]?

  init() {}

  public init(_ arguments: Arguments) throws(UsageError) {
    for name in ["shards", "shard-by", "topic-retention"] { if let text = arguments.text(name) { try set(name, to: text, at: "--\(name)") } }
  }

  /// Changes nothing if the text is wrong, or does not fit the other options.
  mutating func set(_ name: String, to text: String, at location: String) throws(UsageError) {
    let parts = text == "none" ? [] : NodeConfiguration.splitList(text)
    var changed = self
    switch name {
    case "shards": changed.count = try OptionValue.number(text, in: ServeOption.Bounds.shards, of: location)
    case "shard-by":
      changed.prefixes = try parts.map { part throws(UsageError) in try OptionValue.filter(part, of: location, hint: "write leading levels: users/+")
      }
    default: changed.rules = try parts.map { part throws(UsageError) in try RetentionRule(part, at: location) }
    }
    _ = try changed.map(replacing: ShardMap(1), at: location)
    self = changed
  }

  /// What is not set remains as in `old`.
  public func map(replacing old: ShardMap, at location: String = "--topic-retention") throws(UsageError) -> ShardMap {
    let count = count ?? old.generalCount
    let pools = rules?.map { rule in
      let known = old.pools.first { $0.filter == rule.filter }
      return ShardMap.Pool(rule.filter, shardCount: rule.shardCount ?? known?.shardCount ?? min(count, Self.defaultShardsPerRule))
    }
    do throws(TopicError) {
      return try ShardMap(generalCount: count, prefixes: prefixes ?? old.prefixes, pools: pools ?? old.pools)
    } catch {
      throw UsageError("\(location): \(error)")
    }
  }
}

/// One rule of `--topic-retention`, such as `chat/#=365d:10GiB:100MiB/user:8shards`.
struct RetentionRule: Sendable {
  let filter: Filter
  private(set) var retention = NodeConfiguration.Retention(age: nil, bytes: nil)
  private(set) var bytesPerUser: Int?
  private(set) var shardCount: Int?

  init(_ text: String, at location: String) throws(UsageError) {
    let hint = "write a topic filter and its limits: chat/#=365d, or chat/#=365d:10GiB:100MiB/user:8shards"
    let (filter, value) = try OptionValue.rule(text, of: location, hint: hint)
    self.filter = filter
    var limits = value.split(separator: ":").map(String.init)
    func take(_ unit: String) throws(UsageError) -> String? {
      let found = limits.filter { $0.hasSuffix(unit) }
      guard found.count <= 1 else { throw UsageError("\(location): '\(text)' has '\(unit)' twice", hint: hint) }
      limits.removeAll { $0.hasSuffix(unit) }
      return found.first.map { String($0.dropLast(unit.count)) }
    }
    if let size = try take("/user") { bytesPerUser = try OptionValue.size(size, in: 1024...Int.max, of: location) }
    if let count = try take(limits.contains("1shard") ? "shard" : "shards") {
      shardCount = try OptionValue.number(count, in: ServeOption.Bounds.shards, of: location)
    }
    if !limits.isEmpty { retention = try NodeConfiguration.retention(limits, as: value, at: location, hint: hint) }
  }

  /// What the rule leaves out is taken from `--retention`.
  func limits(or general: Retention) -> (retention: Retention, bytesPerOwner: Int?) {
    let age = retention.age.map { Int64($0.milliseconds) } ?? general.ageMilliseconds
    return (Retention(ageMilliseconds: age, bytes: retention.bytes ?? general.bytes), bytesPerUser)
  }
}
