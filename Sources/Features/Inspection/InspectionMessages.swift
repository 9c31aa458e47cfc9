public import Consumers
public import Core
public import ShardAPI
public import ConsumerGroups

extension FeatureTag {
  public static let inspection = FeatureTag(22)
}

/// The sizes and times that keep inspection from delaying messages.
public enum InspectionLimits {
  /// The filters of a list of topics.
  public static let filters = 64
  /// The topics in one step of a list with up to four filters. With more filters, a step has fewer.
  static let topicsPerStep = 4096
  /// Neighbours in the table belong to the same step, because they are faster to examine together.
  static let topicsPerBlock = 32
  /// The time between two steps or measurements of an event loop.
  static let pause = TimeSpan.milliseconds(1)
  /// If a shard fails after a list of topics has taken this long, the remaining shards count as missing too.
  static let timeout = TimeSpan.seconds(5)
  /// How many bytes of messages are counted exactly in one shard. Beyond that, the lag is estimated.
  static let countedBytes = 256 << 10
  /// A measurement looks at the topics before it reads the log, unless their number times the filters with wildcards
  /// exceeds this.
  static let examinedTopics = 1 << 17
  /// How much time a listing may spend on refreshing the lags of its items.
  static let refreshTime = TimeSpan.milliseconds(500)
  /// The time between two rounds of measurements is `restFactor` times as long as the last round, within these bounds.
  static let shortestRest = TimeSpan.seconds(10)
  static let longestRest = TimeSpan.seconds(120)
  static let restFactor = 10
  /// A round begins again if the edge has not continued it for this long.
  static let roundTimeout = TimeSpan.seconds(30)
}

/// Selects consumers or groups.
public struct LagQuery: Coded {
  public static let blanks = [LagQuery(.blank, search: Bytes(), after: Bytes(), limit: 0, isByLag: false)]

  let selection: OwnedSelection
  let search: Bytes
  let after: Bytes
  let limit: Int
  /// Sorts by lag, largest first. Such a listing has only one page.
  let isByLag: Bool

  public init(_ selection: OwnedSelection, search: Bytes, after: Bytes, limit: Int, isByLag: Bool) {
    self.selection = selection
    self.search = search
    self.after = after
    self.limit = limit
    self.isByLag = isByLag
  }

  func contains(_ storedName: Bytes) -> Bool {
    storedName.withUnsafeBytes { selection.contains($0) && search.occurs(in: $0) }
  }

  /// What the list is sorted by.
  func key(_ storedName: Bytes, _ filter: Bytes = Bytes(), _ lag: Lag?) -> Bytes {
    var key = ByteBuffer(capacity: 17 + storedName.count + filter.count)
    if isByLag {
      for number in [lag?.seconds ?? 0, lag?.messages ?? 0] { key.append(littleEndian: (~number).byteSwapped) }
    }
    key.append(storedName)
    key.append(UInt8(0))
    key.append(filter)
    return key.freeze()
  }

  public func coded(by c: Coder) -> Self {
    Self(
      c.value(selection), search: c.bytes(search, atMost: Topic.maximumLength),
      after: c.bytes(after, atMost: OwnedItem.maximumIDLength), limit: c.number(limit, atMost: OwnedPage.maximumItems),
      isByLag: c.flag(isByLag))
  }
}

/// A consumer with its last measured lag, which is nil if it is unknown.
public struct MeasuredConsumer: Coded {
  public static let blanks = [MeasuredConsumer(consumer: .blank)]

  public let consumer: Consumer
  public internal(set) var lag: Lag?

  public func coded(by c: Coder) -> Self { Self(consumer: c.value(consumer), lag: c.optional(lag)) }
}

/// A group in one shard, or in all of them.
public struct MeasuredGroup: Coded {
  public static let blanks = [MeasuredGroup(name: .blank, members: 0, updated: .blank)]

  public let name: GroupName
  public private(set) var members: Int
  public private(set) var updated: WallTime
  public internal(set) var lag: Lag?

  init(name: GroupName, members: Int, updated: WallTime, lag: Lag? = nil) {
    self.name = name
    self.members = members
    self.updated = updated
    self.lag = lag
  }

  /// Adds the group's figures from another shard. Members are not summed, because each member appears in every shard.
  mutating func add(_ part: MeasuredGroup) {
    members = max(members, part.members)
    updated = max(updated, part.updated)
    lag = lag.flatMap { lag in part.lag.map(lag.adding) }
  }

  public func coded(by c: Coder) -> Self {
    Self(
      name: c.value(name), members: c.number(members, atMost: Int(UInt32.max)), updated: c.value(updated),
      lag: c.optional(lag))
  }
}

/// A request to a shard's leader. The comment on each case names the `InspectionAnswer` that it gets.
enum InspectionRequest: FeatureValue {
  /// `steps`.
  case countSteps(TopicQuery)
  /// `topics`.
  case topics(TopicQuery, step: Int, of: Int)
  /// `consumers`, whose details are `MeasuredConsumer`s.
  case consumers(LagQuery)
  /// `groups`: all that match, because only the sum over the shards can be sorted.
  case groups(LagQuery)
  /// `lag`.
  case lag([Filter], after: Offset)
  /// `lag`, which the shard remembers.
  case lagOfGroup(GroupName)
  /// `done`. The shard remembers the lag of its consumer.
  case report(consumer: String, Lag)
  /// What the current round measures next: `consumer` or `group`, and at its end `done`.
  case next

  static let feature = FeatureTag.inspection
  static let blanks: [Self] = [
    .countSteps(.blank), .topics(.blank, step: 0, of: 1), .consumers(.blank), .groups(.blank), .lag([], after: .zero),
    .lagOfGroup(.blank),
    .report(consumer: "", .blank), .next,
  ]

  func coded(by c: Coder) -> Self {
    switch self {
    case .countSteps(let query): c.kind(0, .countSteps(c.value(query)))
    case .topics(let query, let step, let steps):
      c.kind(1, .topics(c.value(query), step: c.steps(step), of: c.steps(steps)))
    case .consumers(let query): c.kind(2, .consumers(c.value(query)))
    case .groups(let query): c.kind(3, .groups(c.value(query)))
    case .lag(let filters, let offset):
      c.kind(4, .lag(c.list(filters, atMost: Consumer.maximumFilters), after: c.value(offset)))
    case .lagOfGroup(let name): c.kind(5, .lagOfGroup(c.value(name)))
    case .report(let name, let lag):
      c.kind(6, .report(consumer: c.text(name, atMost: Consumer.maximumNameLength), c.value(lag)))
    case .next: c.kind(7, .next)
    }
  }
}

/// A leader's answer to an `InspectionRequest`.
enum InspectionAnswer: FeatureValue {
  case done
  case steps(Int)
  case topics(TopicPage)
  case consumers(OwnedPage)
  case groups([MeasuredGroup])
  case lag(Lag)
  case consumer(Consumer)
  case group(GroupName)
  /// Tells the edge on the leader's node to start a round of measurements. This is the only case that is pushed.
  case roundIsDue

  static let feature = FeatureTag.inspection
  static let blanks: [Self] = [
    .done, .steps(0), .topics(.blank), .consumers(.blank), .groups([]), .lag(.blank), .consumer(.blank), .group(.blank),
    .roundIsDue,
  ]

  var isBulk: Bool { true }

  func coded(by c: Coder) -> Self {
    switch self {
    case .done: c.kind(0, .done)
    case .steps(let steps): c.kind(1, .steps(c.steps(steps)))
    case .topics(let page): c.kind(2, .topics(c.value(page)))
    case .consumers(let page): c.kind(3, .consumers(c.value(page)))
    case .groups(let groups): c.kind(4, .groups(c.list(groups, atMost: GroupLimits.perShard)))
    case .lag(let lag): c.kind(5, .lag(c.value(lag)))
    case .consumer(let consumer): c.kind(6, .consumer(c.value(consumer)))
    case .group(let name): c.kind(7, .group(c.value(name)))
    case .roundIsDue: c.kind(8, .roundIsDue)
    }
  }
}

extension Coder {
  fileprivate func steps(_ steps: Int) -> Int { number(steps, atMost: Int(UInt32.max)) }
}
