public import Core
internal import ShardAPI

/// What one replica uses of the limits that its shard shares with others. Nodes report it to each other.
public struct ShardUsage: Equatable, Sendable {
  /// Messages that retention deletes together, and the time of the newest.
  struct Stretch: Equatable {
    var time: WallTime
    var bytes: Int
  }

  struct Writer: Equatable {
    var owner: Bytes
    var bytes: Int
  }

  /// The last stretch includes all later ones. They seem older than they are, so too little is deleted, not too much.
  static let maximumStretches = 16
  /// The limit of any further user applies in each shard separately.
  static let maximumWriters = 64
  /// No sum of such sizes overflows.
  static let maximumBytes = 1 << 46

  /// After a split, an older report would count the child's half a second time.
  var epoch = 0
  var memory = MemoryUse()
  /// Only a leader reports the rest. 0 otherwise.
  var settingsVersion: UInt64 = 0
  /// Oldest first.
  var log: [Stretch] = []
  var writers: [Writer] = []

  public init() {}

  var logBytes: Int { log.reduce(0) { $0 + $1.bytes } }
}

extension ShardUsage: Coded {
  public static let blanks = [ShardUsage()]

  public func coded(by c: Coder) -> Self {
    func size(_ bytes: Int) -> Int { min(max(0, c.number(bytes)), Self.maximumBytes) }
    var usage = self
    usage.epoch = c.number(epoch, atMost: ShardMap.maximumCount)
    usage.memory = c.value(memory)
    usage.settingsVersion = c.number(settingsVersion)
    usage.log = c.list(log, atMost: Self.maximumStretches, blank: Stretch(time: .blank, bytes: 0)) {
      Stretch(time: c.value($0.time), bytes: size($0.bytes))
    }
    usage.writers = c.list(writers, atMost: Self.maximumWriters, blank: Writer(owner: Bytes(), bytes: 0)) {
      Writer(owner: c.bytes($0.owner, atMost: Int(UInt16.max)), bytes: size($0.bytes))
    }
    return usage
  }
}

/// What all shards use together. Each broker adds up the reports by itself, about once a second.
///
/// A missing report counts as nothing, and a late one names a time, not an amount, to delete. So neither deletes too
/// much, and replicas need no agreement.
public struct ClusterUsage: Sendable {
  /// The shards of one rule, or those without any.
  struct Group {
    var shards = 0
    /// The messages from this time on fill the size.
    var displacedBefore: WallTime?
    var bytesByOwner: [Bytes: Int] = [:]
  }

  /// Of the smallest broker. A leader accepts only what every broker can load.
  let memoryBytes: Int
  private(set) var memory = MemoryUse()
  private(set) var settingsVersion: UInt64 = 0
  private(set) var shards: [ShardID: ShardUsage] = [:]
  private(set) var groups: [ClusterSettings.Rule?: Group] = [:]

  /// Before the first reports.
  public init(memoryBytes: Int) { self.memoryBytes = memoryBytes }

  public init(memoryBytes: Int, reports: [(ShardID, ShardUsage)], _ settings: ClusterSettings, _ map: ShardMap) {
    self.memoryBytes = memoryBytes
    settingsVersion = settings.version
    for (shard, report) in reports where shard.index < map.count && report.epoch == map.epoch(of: shard) {
      let known = shards[shard] ?? ShardUsage()
      // A leader with other settings may know of a larger size.
      var usage = report.settingsVersion == settings.version ? report : known
      usage.epoch = report.epoch
      usage.memory = known.memory.combined(with: report.memory, max)
      shards[shard] = usage
    }
    memory = shards.values.reduce(MemoryUse()) { $0.combined(with: $1.memory, +) }
    for (rule, members) in Dictionary(grouping: map.all, by: { settings.rule(of: $0, in: map) })
    where members.count > 1 {
      let usages = members.compactMap { shards[$0] }
      var group = Group(shards: members.count)
      group.bytesByOwner = Dictionary(usages.flatMap(\.writers).map { ($0.owner, $0.bytes) }, uniquingKeysWith: +)
      if let size = settings.limits(of: rule).bytes {
        group.displacedBefore = Self.start(ofNewest: size, in: usages.flatMap(\.log))
      }
      groups[rule] = group
    }
  }

  private static func start(ofNewest size: Int, in stretches: [ShardUsage.Stretch]) -> WallTime? {
    var bytes = 0
    for stretch in stretches.sorted(by: { $0.time > $1.time }) {
      bytes += stretch.bytes
      if bytes >= size { return stretch.time }
    }
    return nil
  }
}
