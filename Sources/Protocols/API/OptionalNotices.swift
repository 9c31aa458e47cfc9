/// The notices that a subscriber gets only if it names them in `notify`.
public struct OptionalNotices: OptionSet, Sendable {
  public let rawValue: UInt8
  public init(rawValue: UInt8) { self.rawValue = rawValue }

  /// The subscription has delivered its start and has caught up.
  public static let live = Self(rawValue: 1)
  /// See `EventFormat.followsValues`.
  public static let stale = Self(rawValue: 2)
  /// Asks a presence member for a sign of life.
  public static let ping = Self(rawValue: 4)

  init?(named name: String) {
    switch name {
    case "live": self = .live
    case "stale": self = .stale
    case "ping": self = .ping
    default: return nil
    }
  }
}
