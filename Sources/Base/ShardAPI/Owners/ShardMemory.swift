public import Core

/// A shard's share of a broker's memory, and how it is divided. Each kind of state has its own limit, so that one cannot
/// displace another. Of that limit, a shard gets what it uses, and an equal part of what no shard uses.
///
/// The parts add up to less than the whole, because clients, snapshots and the allocator need the rest.
public struct ShardMemory: Equatable, Sendable {
  /// A fraction of the memory.
  public enum Part: Sendable {
    /// Topics and their current values.
    case topics
    case sessions
    /// Idempotency keys, each of which is stored twice.
    case keys
    /// Who holds what: members, rosters and subscriber counts.
    case rosters
    /// Each table of rows, such as that of the consumers.
    case rows

    fileprivate var divisor: Int {
      switch self {
      case .topics: 4
      case .sessions, .rosters: 8
      case .keys: 16
      case .rows: 32
      }
    }
  }

  /// A snapshot is encoded and sent as a whole, so no shard gets the parts of more than this.
  private static let bytesPerShard = 4 << 30
  /// A share changes in this number of steps, and therefore rarely. Each change needs a command in the log.
  private static let steps = 512
  public static let largest = ShardMemory(bytes: .max)

  /// Of all shards together.
  private let bytes: Int
  private let shards: Int
  /// How much more this shard uses than the average one.
  private var surplus = MemoryUse()
  /// Only while the command of a server is applied, so it is not coded.
  public var isForServer = false

  public init(bytes: Int, shards: Int = 1) {
    self.shards = min(max(1, shards), ShardMap.maximumCount)
    self.bytes = min(max(0, bytes), Self.bytesPerShard * self.shards)
  }

  /// `total` is the use of all shards. It can lack `own`, if that was not reported yet.
  public init(bytes: Int, shards: Int, using own: MemoryUse, of total: MemoryUse) {
    self.init(bytes: bytes, shards: shards)
    let step = max(1, self.bytes / self.shards / Self.steps)
    surplus = own.combined(with: total) { [count = self.shards] in ($0 - max($0, $1) / count) / step * step }
    // Keys take all the room that they get, so a busy shard would leave the others none.
    surplus[.keys] = max(0, surplus[.keys])
  }

  /// The limit for the state whose `MemoryUse` has this tag.
  public func limit(_ part: Part, for tag: FeatureTag) -> MemoryLimit {
    let whole = min(bytes, Self.bytesPerShard) / part.divisor
    let equalShare = bytes / shards / part.divisor
    return MemoryLimit(
      bytes: min(max(0, equalShare + surplus[tag]), whole), whole: whole, equalShare: equalShare,
      isForServer: isForServer)
  }

  public var topics: MemoryLimit { limit(.topics, for: .topics) }
  /// Each cache of recent messages.
  public var cache: Int { bytes / shards / 32 }
  /// Each queue of messages that are not stored yet.
  public var queue: Int { bytes / shards / 8 }
}

extension ShardMemory: Coded {
  public static let blanks = [ShardMemory(bytes: 0)]

  public func coded(by c: Coder) -> ShardMemory {
    let found = (bytes: c.number(bytes), shards: c.number(shards, atMost: ShardMap.maximumCount))
    var memory = ShardMemory(bytes: found.bytes, shards: found.shards)
    c.require(found == (memory.bytes, memory.shards), .outOfBounds)
    memory.surplus = c.value(surplus)
    return memory
  }
}

/// What one kind of state may take in one shard. Owners divide it as in a `Quota`.
public struct MemoryLimit: Equatable, Sendable {
  public static let unlimited = MemoryLimit(bytes: .max, whole: .max, equalShare: .max)

  public let bytes: Int
  /// What the shard would have alone.
  fileprivate let whole: Int
  fileprivate let equalShare: Int
  fileprivate(set) var isForServer = false

  /// Whether less than a quarter is free in all shards together.
  public func isInReserve(_ used: Int) -> Bool { used > bytes - equalShare / 4 }

  /// How much the shard can hold after an owner has added something.
  public func room(for standing: Quota.Standing) -> Int { bytes - Quota.reserve(of: equalShare, against: standing) }

  /// How much one owner can have if the shard holds `used` bytes.
  ///
  /// Shards do not report their owners. An owner whose topics are all in this shard must still get its whole share, and
  /// one with topics in every shard must not get it in each. So its share here grows with what this shard holds beyond
  /// the average.
  public func share(used: Int, for standing: Quota.Standing) -> Int {
    guard standing != .server else { return bytes }
    let ofAverage = Quota.share(of: equalShare, total: equalShare - (bytes - used), for: standing)
    guard !isInReserve(used) else { return ofAverage }
    return min(ofAverage + max(0, bytes - equalShare), Quota.share(of: whole, total: 0, for: standing))
  }
}

/// Bytes for each kind of state: a feature, `FeatureTag.topics` or `FeatureTag.keys`.
public struct MemoryUse: Equatable, Sendable {
  private struct Item: Equatable {
    var tag: FeatureTag
    var bytes: Int
  }

  /// Larger numbers count as this one, so that no sum overflows.
  private static let maximumBytes = 1 << 50

  /// Sorted by tag, without zeroes.
  private var items: [Item] = []

  public init() {}

  public subscript(tag: FeatureTag) -> Int {
    get { items.first { $0.tag == tag }?.bytes ?? 0 }
    set {
      items.removeAll { $0.tag == tag }
      guard newValue != 0 else { return }
      let item = Item(tag: tag, bytes: min(max(-Self.maximumBytes, newValue), Self.maximumBytes))
      items.insert(item, at: items.lowerBound { $0.tag.value < tag.value })
    }
  }

  public func combined(with other: MemoryUse, _ combine: (Int, Int) -> Int) -> MemoryUse {
    (items + other.items).reduce(into: MemoryUse()) { $0[$1.tag] = combine(self[$1.tag], other[$1.tag]) }
  }
}

extension MemoryUse: Coded {
  public static let blanks = [MemoryUse()]

  public func coded(by c: Coder) -> MemoryUse {
    let found = c.list(items, atMost: Int(UInt8.max) + 1, blank: Item(tag: .blank, bytes: 0)) {
      Item(tag: c.value($0.tag), bytes: c.number($0.bytes))
    }
    let use = found.reduce(into: MemoryUse()) { $0[$1.tag] = $1.bytes }
    c.require(use.items == found, .outOfBounds)
    return use
  }
}

extension FeatureTag {
  /// Topics and current values, which the shard stores itself. No feature has this tag.
  public static let topics = FeatureTag(252)
}
