public import Core

/// A shard's share of a broker's memory, and how it is divided. Each part has its own limit, so that one kind of state
/// cannot displace another.
///
/// The parts add up to less than the whole, because clients, snapshots and the allocator need the rest.
public struct ShardMemory: Equatable, Sendable {
  /// A snapshot is encoded and sent as a whole, so no shard gets more than this.
  public static let largest = ShardMemory(bytes: .max)

  public let bytes: Int

  public init(bytes: Int) { self.bytes = min(max(0, bytes), 4 << 30) }

  /// Topics and their current values.
  public var topics: Int { bytes / 4 }
  public var sessions: Int { bytes / 8 }
  /// Idempotency keys.
  public var keys: Int { bytes / 8 }
  public var presence: Int { bytes / 16 }
  /// Each table of rows, such as that of the consumers.
  public var rows: Int { bytes / 32 }
  /// Each cache of recent messages.
  public var cache: Int { bytes / 32 }
  /// Each queue of messages that are not stored yet.
  public var queue: Int { bytes / 8 }
}

extension ShardMemory: Coded {
  public static let blanks = [ShardMemory(bytes: 0)]

  public func coded(by c: Coder) -> ShardMemory { ShardMemory(bytes: Int(clamping: c.number(UInt64(bytes)))) }
}
