internal import Core

/// The bounds of subscriber counts. The number of channels needs no bound here: each is also a filter within
/// the budgets of its edge.
enum CountLimits {
  /// The distinct patterns of one event loop, and the sum of their `Glob.cost`. A `Quota` divides both among users.
  static let patterns = 4096
  static let patternCost = 1_000_000
  /// A pattern up to this cost counts only by its number, so that expensive ones cannot take its room.
  static let cheapPattern = 256

  /// A request or answer has at most this many names. It is also full once they have this many bytes.
  static let messageNames = 1024
  static let messageBytes = 64 << 10
  /// The result of a listing.
  static let listedNames = 100_000
  static let listedBytes = 8 << 20

  /// The steps of matching after which a leader interrupts a request, and those that it spends in a tick on requests
  /// that wait.
  static let stepsPerRequest = 500_000
  static let stepsPerTick = 4_000_000
  /// The size of the requests that may wait at a leader. Further ones are refused as `overloaded`.
  static let waitingBytes = 16 << 20
}
