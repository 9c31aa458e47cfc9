public import Core

/// The options that decide with which shards a new cluster begins, as far as they are set. `tidings serve` and
/// `tidings restore` have the same ones.
public struct ShardOptions: Sendable {
  package private(set) var count: Int?
  package private(set) var rules: [ClusterSettings.Rule]?

  package init() {}

  public init(_ arguments: Arguments) throws(UsageError) {
    for name in ["shards", "topic-retention"] {
      if let text = arguments.text(name) { try set(name, to: text, at: "--\(name)") }
    }
  }

  /// Changes nothing if the text is wrong, or does not fit the other option.
  package mutating func set(_ name: String, to text: String, at location: String) throws(UsageError) {
    var changed = self
    if name == "shards" {
      changed.count = try OptionValue.number(text, in: ServeOption.Bounds.shards, of: location)
    } else {
      changed.rules = try Self.rules(text, at: location)
    }
    _ = try changed.map(replacing: ShardMap(1), rules: changed.rules ?? [], at: location)
    self = changed
  }

  /// Changes nothing if no rules are set.
  public func setRules(in settings: inout ClusterSettings) {
    if let rules { settings.rules = rules }
  }

  /// The shards of `--shards`, or else those of `old`, and then the splits that the rules need.
  public func map(replacing old: ShardMap, rules: [ClusterSettings.Rule], at location: String = "--topic-retention")
    throws(UsageError) -> ShardMap
  {
    do throws(TopicError) {
      var planner = SplitPlanner(after: old)
      if let count { planner = SplitPlanner(after: try ShardMap(count, together: planner.prefixes(of: ShardID(0)))) }
      try planner.separate(rules)
      return try planner.map()
    } catch {
      throw UsageError("\(location): \(error)")
    }
  }

  private static func rules(_ text: String, at location: String) throws(UsageError) -> [ClusterSettings.Rule] {
    var rules: [ClusterSettings.Rule] = []
    for part in text == "none" ? [] : NodeConfiguration.splitList(text) {
      guard rules.count < ShardMap.maximumRules else {
        throw UsageError("\(location): there can be at most \(ShardMap.maximumRules) filters")
      }
      let rule = try ClusterSettings.Rule(part, at: location)
      if let earlier = rules.first(where: { $0.filter.covers(rule.filter) }) {
        throw UsageError("\(location): '\(rule.filter)' would never apply, because '\(earlier.filter)' comes before it")
      }
      rules.append(rule)
    }
    return rules
  }
}

extension ClusterSettings.Rule {
  /// The limits of a rule that has those of `--retention`.
  static let withoutLimits = "default"
  private static let perUser = "/user"

  /// Reads one rule of `--topic-retention`, such as `chat/#=365d:10GiB:100MiB/user`.
  fileprivate init(_ text: String, at location: String) throws(UsageError) {
    let hint = "write a topic filter and its limits: chat/#=365d, or chat/#=365d:10GiB:100MiB/user"
    let (filter, value) = try OptionValue.rule(text, of: location, hint: hint)
    let parts = value.split(separator: ":").map(String.init).filter { $0 != Self.withoutLimits }
    let quotas = parts.filter { $0.hasSuffix(Self.perUser) }.map { String($0.dropLast(Self.perUser.count)) }
    let others = parts.filter { !$0.hasSuffix(Self.perUser) }
    guard quotas.count <= 1 else { throw UsageError("\(location): '\(text)' has '\(Self.perUser)' twice", hint: hint) }
    self.init(filter, ClusterSettings.Limits())
    if !others.isEmpty { limits = try Setting.limits(others, as: value, at: location, hint: hint) }
    if let quota = quotas.first { limits.bytesPerUser = try OptionValue.size(quota, in: 1024...Int.max, of: location) }
  }
}
