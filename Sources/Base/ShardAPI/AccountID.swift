internal import Core

/// Identifies an account in a request to a shard: a user, or the IP address of an anonymous client.
///
/// Edges and shards serve waiting requests round-robin by account. So a user that sends a thousand reads delays only
/// its own reads, and another user's read does not wait for all of them.
///
/// The ID is a hash of the name, and the same on all nodes. If two accounts have the same hash, they only share their
/// turns.
public struct AccountID: Hashable, Sendable {
  public let value: UInt32

  /// For the requests of a node's own services.
  public static let node = AccountID(0)

  public init(_ value: UInt32) { self.value = value }
  public init(name: UnsafeRawBufferPointer, isServer: Bool = false) {
    let hash = UInt32(truncatingIfNeeded: StableHash.of(name)) & ~(Self.serverBit | Self.anonymousBit)
    value = hash | (isServer ? Self.serverBit : 0)
  }

  private static var serverBit: UInt32 { 1 << 31 }
  private static var anonymousBit: UInt32 { 1 << 30 }

  /// The same IP address, for a request of an anonymous client.
  public var asAnonymous: AccountID { AccountID(value | Self.anonymousBit) }
  public var isAnonymous: Bool { value & Self.anonymousBit != 0 }

  /// All anonymous clients together, in a command that stores something for one of them. No address has this value.
  static var allAnonymous: AccountID { AccountID(anonymousBit | serverBit) }

  /// Whether the request may use the capacity that a `Quota` reserves for servers.
  public var isServer: Bool { value & Self.serverBit != 0 }

  /// Whether an account that holds `own` of the `used` places in a queue may take another one.
  ///
  /// Unlike a table, a queue empties by itself, so one account's burst may fill it up to `limit`. Other accounts must
  /// not be refused meanwhile, so there are spare places for them. With a `limit` of 960, the queue can grow to 1,200,
  /// but beyond 960 only accounts with at most 120 places are admitted. This is the rule of `Quota`, with `limit` as
  /// 75 % of the capacity.
  public static func hasRoom(used: Int, own: @autoclosure () -> Int, limit: Int) -> Bool {
    used < limit || Quota.allows(own() + 1, total: used + 1, of: limit + limit / 3, for: .application, least: limit / 8)
  }
}
