public import Core
internal import ShardAPI

/// Counts the messages that other settings, a split or a restore would delete.
///
/// Each of these moves messages to shards with other limits. The preview creates an `Expiry` for each of those shards,
/// and runs it as the real shard would.
public struct DeletionPreview: LogCount {
  private struct Heir {
    var expiry: Expiry
    var census: Census?

    init(_ expiry: Expiry) {
      self.expiry = expiry
      census = Census(for: expiry)
    }
  }

  private let map: ShardMap
  private let end: Offset
  /// By shard. Nil for those that get nothing from this log, or keep all of it.
  private var heirs: [Heir?]

  /// For the shards that have the topics of `source` after the splits of these settings. `current` are the rules of
  /// the settings before. Nil while the last change of the rules is not in force, and the result depends on it.
  public init?(
    of settings: ClusterSettings, replacing current: RetentionRules, in source: ShardHalf, _ state: ShardState,
    logBytes: Int, at time: WallTime
  ) {
    map = settings.plannedMap.count > source.map.count ? settings.plannedMap : source.map
    end = state.applied
    heirs = Array(repeating: nil, count: map.count)
    let shards = map.successors(of: source.shard, since: source.map.count)
    func newRules(for shard: ShardID, in map: ShardMap) -> RetentionRules {
      RetentionRules(settings, for: shard, in: map, separatesEvents: current.separatesEvents)
    }
    let lowersLimits = newRules(for: source.shard, in: source.map).mayKeepLess(than: current)
    for shard in shards {
      let rules = newRules(for: shard, in: map)
      guard lowersLimits || (rules.mayKeepLess(than: current) && rules.smallestSize < logBytes) else { continue }
      guard !state.expiry.isChanging else { return nil }
      var expiry = state.expiry
      expiry.forgetGuesses(upTo: end)
      // Some messages reach their age during the count. A split is not to blame for those.
      expiry.use(lowersLimits ? rules : rules.withoutAges, after: end, at: time)
      if shards.count > 1 { expiry.uncountWhatIsDue(at: time, upTo: end) }
      heirs[shard.index] = Heir(expiry)
    }
  }

  /// For all shards of a new cluster. Pass each message with its new offset.
  public init(of settings: ClusterSettings, restoringInto map: ShardMap, at time: WallTime) {
    let end = Offset(UInt64(Int64.max))
    self.map = map
    self.end = end
    heirs = map.all.map { shard in
      var expiry = Expiry()
      expiry.use(RetentionRules(settings, for: shard, in: map), after: .zero, at: time)
      expiry.uncountAll(upTo: end)
      return Heir(expiry)
    }
  }

  private var censuses: [Census] { heirs.compactMap { $0?.census } }

  /// Otherwise the tallies have the answer.
  public var needsMessages: Bool { !censuses.isEmpty }

  public var filters: [Filter]? {
    var all: [Filter] = []
    for census in censuses {
      guard let needed = census.filters else { return nil }
      all += needed.filter { !all.contains($0) }
    }
    return all
  }

  public var range: ClosedRange<Offset> { censuses.reduce(end) { min($0, $1.range.lowerBound) }...end }

  public mutating func add(_ record: RecordView, now: WallTime) {
    heirs[map.shard(of: record.topic).index]?.census?.add(record, now: now)
  }

  public func deletedMessages(at time: WallTime) -> UInt64 {
    var count: UInt64 = 0
    for case var heir? in heirs {
      if let census = heir.census?.finished(at: time) {
        heir.expiry.apply(census, at: end)
        count &+= census.expiredMessages
      }
      count &+= heir.expiry.expire(at: time, end)
    }
    return count
  }
}
