/// Identifies what an event or a timer belongs to: kind (8 bits), generation (24 bits) and slot (32 bits). epoll
/// returns it with each event.
///
/// The kernel reuses the number of a closed descriptor immediately. Without the generation, an event that was already
/// pending could be attributed to the wrong connection.
public struct PollToken: Hashable, Sendable {
  public let rawValue: UInt64
  @inlinable public init(rawValue: UInt64) { self.rawValue = rawValue }

  @inlinable public init(kind: UInt8, _ slot: SlotKey = SlotKey(index: 0, generation: 0)) {
    rawValue = UInt64(kind) << 56 | UInt64(slot.generation & SlotKey.generationMask) << 32 | UInt64(slot.index)
  }

  /// Chosen by the application, for example to distinguish listeners from connections. `reservedKind` is for the loop
  /// itself.
  @inlinable public var kind: UInt8 { UInt8(truncatingIfNeeded: rawValue >> 56) }

  @inlinable public var slot: SlotKey {
    SlotKey(
      index: UInt32(truncatingIfNeeded: rawValue),
      generation: UInt32(truncatingIfNeeded: rawValue >> 32) & SlotKey.generationMask)
  }

  /// The kind that the loop uses for its own descriptors.
  public static let reservedKind: UInt8 = 255
  @inlinable public static var mailbox: PollToken { PollToken(kind: 255) }
}
