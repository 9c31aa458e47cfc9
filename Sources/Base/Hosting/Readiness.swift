/// The events that epoll reports for a descriptor. The bits are those of epoll, so no conversion is necessary.
public struct Readiness: OptionSet, Hashable, Sendable {
  public let rawValue: UInt32
  @inlinable public init(rawValue: UInt32) { self.rawValue = rawValue }

  @inlinable public static var readable: Readiness { Readiness(rawValue: 0x1) }
  @inlinable public static var writable: Readiness { Readiness(rawValue: 0x4) }
  @inlinable public static var error: Readiness { Readiness(rawValue: 0x8) }
  /// Both directions are closed.
  @inlinable public static var hangup: Readiness { Readiness(rawValue: 0x10) }
  /// The peer sends nothing more. Data that it sent before may still be unread.
  @inlinable public static var peerFinished: Readiness { Readiness(rawValue: 0x2000) }
}

/// The events that a descriptor is watched for.
///
/// Events are edge-triggered unless `levelTriggered` is set: each change is reported once, so read or write until the
/// call would block.
public struct Interest: OptionSet, Hashable, Sendable {
  public let rawValue: UInt32
  @inlinable public init(rawValue: UInt32) { self.rawValue = rawValue }

  @inlinable public static var readable: Interest { Interest(rawValue: 0x1) }
  @inlinable public static var writable: Interest { Interest(rawValue: 0x4) }
  /// Reports an event in every turn as long as its condition is true. Use this for listeners, where a turn can end
  /// before all connections are accepted.
  @inlinable public static var levelTriggered: Interest { Interest(rawValue: 1 << 31) }

  /// Both directions, edge-triggered. Connections are registered with this value once.
  @inlinable public static var connection: Interest { [.readable, .writable] }
  /// New connections, level-triggered.
  @inlinable public static var listener: Interest { [.readable, .levelTriggered] }
}
