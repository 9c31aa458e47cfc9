public import Core

/// Who is charged for the time that a request takes: its user, or its machine if the client has not signed in.
///
/// Edges and shards serve waiting requests payer by payer. So a user that sends a thousand reads delays its own, and
/// another user's read does not wait for all of them.
///
/// It is a hash of the name, and the same on all nodes. Two payers with the same hash only share their turns.
public struct Payer: Hashable, Sendable {
  public let value: UInt32

  /// For the requests of a node's own services.
  public static let node = Payer(0)

  public init(_ value: UInt32) { self.value = value }
  public init(name: UnsafeRawBufferPointer, isServer: Bool = false) {
    let hash = UInt32(truncatingIfNeeded: StableHash.of(name)) & ~(Self.serverBit | Self.visitorBit)
    value = hash | (isServer ? Self.serverBit : 0)
  }

  private static var serverBit: UInt32 { 1 << 31 }
  private static var visitorBit: UInt32 { 1 << 30 }

  /// The same address, for a request of a visitor.
  public var asVisitor: Payer { Payer(value | Self.visitorBit) }
  /// Whether it is the address of a visitor. Before `FormatLevel.second`, this has no meaning.
  public var isVisitor: Bool { value & Self.visitorBit != 0 }

  /// Whether the request may use what a `Quota` keeps for servers.
  public var isServer: Bool { value & Self.serverBit != 0 }

  /// Whether a payer that holds `own` of the `used` places in a queue may take another one.
  ///
  /// Unlike a table, a queue empties by itself, so one payer's burst may fill it up to `limit`. Other payers must not
  /// be refused meanwhile. So there are a quarter more places, for those that hold at most an eighth of `limit`. This
  /// is the rule of `Quota`, with `limit` as three quarters of the capacity.
  public static func hasRoom(used: Int, own: @autoclosure () -> Int, limit: Int) -> Bool {
    used < limit || Quota.allows(own() + 1, total: used + 1, of: limit + limit / 3, for: .application, least: limit / 8)
  }
}

extension Coder {
  /// The address that pays for what a visitor stores, as the first addition of a value. It needs `FormatLevel.second`.
  public func visitor(_ visitor: Payer?) -> Payer? {
    added(1, visitor?.value, blank: UInt32(0)) { number($0) }.map { Payer($0) }
  }
}
