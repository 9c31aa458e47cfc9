public import Core

/// A shard's share of a broker's memory, and how it is divided. Each kind of state has its own limit, so that one kind
/// cannot evict another. Each shard gets an equal part of that limit.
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
    /// Presence: members, rosters and subscriber counts.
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

  /// The most memory that is divided for one shard, however large the broker is. A snapshot is encoded and sent as a
  /// whole, so the state of a shard must stay bounded.
  private static let bytesPerShard = 4 << 30
  /// A split must leave each shard this much.
  public static let smallestShare = 4 << 20
  public static let largest = ShardMemory(bytes: .max)

  /// The memory of all shards together.
  private let bytes: Int
  private let shards: Int
  /// True while the command of a server is applied, which lifts the per-owner quotas. It is false between commands, so
  /// snapshots need not store it.
  public var isForServer = false
  /// While the command of an anonymous client is applied, the account that is charged for it. Nil between commands.
  public var anonymousAccount: AccountID?
  /// Whether accounts replace their own idempotency keys when the table is nearly full, instead of evicting the keys of
  /// others. It changes which keys replicas keep.
  public var protectsKeys = false

  public init(bytes: Int, shards: Int = 1) {
    self.shards = min(max(1, shards), ShardMap.maximumCount)
    self.bytes = min(max(0, bytes), Self.bytesPerShard * self.shards)
  }

  public func limit(_ part: Part) -> MemoryLimit {
    MemoryLimit(
      bytes: bytes / shards / part.divisor, whole: min(bytes, Self.bytesPerShard) / part.divisor,
      isForServer: isForServer, anonymousAccount: anonymousAccount)
  }

  public var topics: MemoryLimit { limit(.topics) }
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
    memory.protectsKeys = c.added(1, protectsKeys ? true : nil, blank: true) { $0 } ?? false
    return memory
  }
}

/// The memory that one kind of state may use in one shard. It is divided among owners as in a `Quota`.
public struct MemoryLimit: Equatable, Sendable {
  public static let unlimited = MemoryLimit(bytes: .max, whole: .max)

  public let bytes: Int
  /// What `bytes` would be if the cluster had only one shard.
  fileprivate let whole: Int
  fileprivate(set) var isForServer = false
  public fileprivate(set) var anonymousAccount: AccountID?

  /// Whether more than 75 % is in use.
  public func isInReserve(_ used: Int) -> Bool { used > bytes - bytes / 4 }

  /// How much the shard can hold after an owner has added something.
  public func room(for tier: Quota.Tier) -> Int { bytes - Quota.reserve(of: bytes, against: tier) }

  /// How much one owner can have if the shard holds `used` bytes.
  public func share(used: Int, for tier: Quota.Tier) -> Int {
    tier == .server ? bytes : Quota.share(of: bytes, total: used, for: tier)
  }

  /// With many shards, one value can be larger than a shard's part. A shard that is nearly empty accepts it anyway, if a
  /// single shard would.
  public func accepts(oneOf size: Int, besides used: Int, for tier: Quota.Tier) -> Bool {
    whole > bytes && used < bytes / 4 && size <= Quota.share(of: whole, total: 0, for: tier)
  }
}
