public import Core
internal import ShardAPI

/// How much one shard keeps of which topics.
public struct RetentionRules: Equatable, Sendable {
  /// The topics that match a filter, and none of the filters that come before it.
  struct Topics: Hashable, Sendable {
    /// Nil matches everything.
    var filter: Filter?
    var except: [Filter] = []

    func contains(_ topic: UnsafeRawBufferPointer) -> Bool {
      filter?.matches(topic) != false && !except.contains { $0.matches(topic) }
    }

    func overlaps(_ other: Filter) -> Bool { filter?.overlaps(other) != false && !except.contains { $0.covers(other) } }
  }

  struct Rule: Equatable, Sendable {
    var topics = Topics()
    var ageMilliseconds = Int64.max
    var bytes = Int.max
    var bytesPerOwner: Int?
  }

  /// The operator's rules, one for each of the `EventTopics`, and the one for all other topics.
  static let maximumCount = ClusterSettings.maximumFilters + EventTopics.all.count + 1

  /// The version of the settings that these rules come from. A new leader may not have heard of the last change yet,
  /// and must not bring back the rules before it.
  public private(set) var version: UInt64 = 0
  /// The last one is for all other topics.
  private(set) var all = [Rule()]
  /// Whether the events that nodes write about clients are limited separately, so that they evict no message of an
  /// application. Each of the `EventTopics` then has a rule of its own. Announcements cannot have their own rule,
  /// because they are on the application's topics. Instead, they do not count for the size of their rule, and have an
  /// additional limit.
  public private(set) var separatesEvents = false

  /// Creates rules that keep everything.
  public init() {}

  /// Computes a shard's part of the rules.
  ///
  /// A size in the settings is for the whole cluster, but a shard does not know what the others hold. So each split
  /// halves it, unless one side gets all topics of the rule. If a shard with 8 GiB splits, and one half splits again,
  /// the three have 4, 2 and 2 GiB.
  public init(_ settings: ClusterSettings, for shard: ShardID, in map: ShardMap, separatesEvents: Bool = false) {
    version = settings.version
    self.separatesEvents = separatesEvents
    let rules = (separatesEvents ? EventTopics.all.map { Self.rule(forEvents: $0, settings) } : []) + settings.rules
    all = (rules.map(Optional.some) + [nil]).enumerated().map { index, rule in
      let earlier = rules.prefix(index).map(\.filter)
      let limits = settings.limits(of: rule)
      let age = limits.age.flatMap { $0 == ClusterSettings.Limits.forever ? nil : Int64($0.milliseconds) }
      return Rule(
        topics: Topics(filter: rule?.filter, except: earlier.filter { rule?.filter.overlaps($0) != false }),
        ageMilliseconds: age ?? .max, bytes: limits.bytes ?? .max, bytesPerOwner: limits.bytesPerUser)
    }
    var youngest = map.count
    for ancestor in map.ancestry(of: shard) {
      for child in map.children(of: ancestor) where child.index <= youngest {
        divide(by: map.splits[child.index - 1].test)
      }
      youngest = ancestor.index
    }
  }

  /// The additional size limit for events, beside a rule with this size: 6.25 % of it, and at least 1 MiB.
  private static func bytesForEvents(beside size: Int) -> Int { max(1 << 20, size / 16) }

  /// A rule of the operator that matches the topic sets its limits.
  private static func rule(forEvents topic: Filter, _ settings: ClusterSettings) -> ClusterSettings.Rule {
    let own = settings.rules.first { $0.filter.covers(topic) }
    var limits = settings.limits(of: own)
    if own == nil { limits.bytes = limits.bytes.map(bytesForEvents) }
    // One account must not evict the audit events or the dead letters of the others. The commands of administrators and
    // the dead letters of servers and webhooks have no owner, so this limit does not apply to them.
    if topic.description != EventTopics.clients, limits.bytesPerUser == nil {
      limits.bytesPerUser = limits.bytes.map { $0 / 10 }
    }
    return ClusterSettings.Rule(topic, limits)
  }

  /// Whether the record does not count for the size of its rule.
  @inline(__always) func keepsApart(_ record: RecordView) -> Bool { separatesEvents && record.isAnnouncement }

  /// How much the record's owner may store under the rule; nil if there is no limit.
  @inline(__always) func bytesPerOwner(of record: RecordView, under rule: Rule) -> Int? {
    keepsApart(record) ? Self.bytesForEvents(beside: rule.bytes) : rule.bytesPerOwner
  }

  mutating func divide(by test: ShardMap.Test) {
    for index in all.indices where all[index].bytes < .max && all[index].topics.isDivided(by: test) {
      all[index].bytes = max(1, all[index].bytes / 2)
    }
  }

  /// Whether messages must be counted by their topic or their owner.
  public var areSpecific: Bool { all.count > 1 }
  /// How many rules at the beginning of `all` are for the `EventTopics`.
  @inline(__always) var eventRuleCount: Int { separatesEvents ? EventTopics.all.count : 0 }
  public var longestAgeMilliseconds: Int64 { all.reduce(0) { max($0, $1.ageMilliseconds) } }
  public var totalBytes: Int { all.reduce(0) { $0 > .max - $1.bytes ? .max : $0 + $1.bytes } }

  var smallestSize: Int { all.reduce(.max) { min($0, $1.bytes) } }

  var withoutAges: RetentionRules {
    var rules = self
    for index in all.indices { rules.all[index].ageMilliseconds = .max }
    return rules
  }

  public func isTooOld(_ message: RecordView, at time: WallTime) -> Bool {
    time.milliseconds &- message.time.milliseconds >= all[index(of: message.topic)].ageMilliseconds
  }

  public func hasSameLimits(as other: RetentionRules) -> Bool { all == other.all }

  /// Whether these rules can delete a message that the others keep.
  public func mayKeepLess(than other: RetentionRules) -> Bool {
    all.contains { rule in
      guard let old = other.all.first(where: { $0.topics == rule.topics }) else { return true }
      return rule.ageMilliseconds < old.ageMilliseconds || rule.bytes < old.bytes
    }
  }

  /// The filter and the size of each rule, in the order of `index(of:)`. The last one has no filter.
  public var sizes: [(filter: Filter?, bytes: Int)] { all.map { ($0.topics.filter, $0.bytes) } }

  @inline(__always) public func index(of topic: UnsafeRawBufferPointer) -> Int {
    let last = all.count - 1
    var index = separatesEvents && Topic.isSystem(topic) ? 0 : eventRuleCount
    while index < last {
      if all[index].topics.filter?.matches(topic) != false { return index }
      index += 1
    }
    return last
  }
}

extension RetentionRules.Topics {
  /// Whether both sides of a split can have some of these topics.
  func isDivided(by test: ShardMap.Test) -> Bool {
    switch test {
    case .filter(let taken): overlaps(taken) && filter.map(taken.covers) != true
    case .hash(let prefixes): filter.map { (try? ShardMap(2, together: prefixes))?.shards(of: $0).count != 1 } ?? true
    }
  }

  func coded(by c: Coder) -> Self {
    Self(filter: c.optional(filter), except: c.list(except, atMost: RetentionRules.maximumCount - 1))
  }
}

extension RetentionRules: Coded {
  public static let blanks = [RetentionRules()]

  public func coded(by c: Coder) -> Self {
    var rules = self
    rules.version = c.number(version)
    rules.all = c.list(all, atMost: Self.maximumCount, blank: Rule()) { rule in
      Rule(
        topics: rule.topics.coded(by: c), ageMilliseconds: c.number(rule.ageMilliseconds), bytes: c.number(rule.bytes),
        bytesPerOwner: c.optional(rule.bytesPerOwner, blank: 0) { c.number($0) })
    }
    rules.separatesEvents = c.added(1, separatesEvents ? true : nil, blank: true) { $0 } ?? false
    let isValid = rules.all.allSatisfy { $0.ageMilliseconds > 0 && $0.bytes > 0 }
    c.require(isValid && rules.all.last.map { $0.topics.filter == nil } == true, .outOfBounds)
    return rules
  }
}
