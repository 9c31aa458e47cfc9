internal import Core

/// Whose turn a request uses: a user, or the machine of a client without one.
///
/// It is a hash of the name, and the same on all nodes. Two payers with the same hash only share their turns.
public struct Payer: Hashable, Sendable {
  public let value: UInt32

  /// For the requests of a node's own services.
  public static let node = Payer(0)

  public init(_ value: UInt32) { self.value = value }
  public init(name: UnsafeRawBufferPointer) { value = UInt32(truncatingIfNeeded: StableHash.of(name)) }

  /// Whether a payer that holds `own` of the `used` places may take another one. One payer can reach the limit alone,
  /// so there is a quarter more for those that hold few.
  public static func hasRoom(used: Int, own: @autoclosure () -> Int, limit: Int) -> Bool {
    used < limit || (used - limit < limit / 4 && own() < limit / 8)
  }
}
