/// Identifies a request at the event loop that has sent it. The reply contains the same ticket, which has no meaning
/// for the shard.
public struct Ticket: Hashable, Sendable {
  public let owner: Owner
  /// Differs from the numbers of all unanswered requests of this owner.
  public let number: UInt32

  /// For requests without a reply.
  public static let none = Ticket(.nobody, 0)

  @inlinable public init(_ owner: Owner, _ number: UInt32) {
    self.owner = owner
    self.number = number
  }

  /// Who receives the reply: a connection of the event loop, or one of its services.
  public struct Owner: Hashable, Sendable {
    public let rawValue: UInt32
    @inlinable init(rawValue: UInt32) { self.rawValue = rawValue }

    public static let nobody = Owner(rawValue: 0)
    public static let feed = Owner(rawValue: 1)
    public static let membership = Owner(rawValue: 5)
    public static let router = Owner(rawValue: 6)
    @usableFromInline static let firstConnection: UInt32 = 512

    /// The service of a feature.
    public static func feature(_ tag: FeatureTag) -> Owner { Owner(rawValue: firstConnection - 1 - UInt32(tag.value)) }

    /// The connection in this slot. The sum cannot overflow, because no event loop has the memory for four billion
    /// connections.
    @inlinable public static func connection(_ slot: UInt32) -> Owner { Owner(rawValue: firstConnection + slot) }

    /// Nil if the owner is not a connection.
    @inlinable public var connectionSlot: UInt32? {
      rawValue >= Self.firstConnection ? rawValue - Self.firstConnection : nil
    }
  }

  // MARK: Between nodes

  public init(_ value: UInt64) {
    self.init(Owner(rawValue: UInt32(truncatingIfNeeded: value >> 32)), UInt32(truncatingIfNeeded: value))
  }

  public var value: UInt64 { UInt64(owner.rawValue) << 32 | UInt64(number) }
}
