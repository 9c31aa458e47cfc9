internal import Access
internal import Clocks
internal import Core

/// Counts refused sign-ins or requests and remembers the last one, so that administrators get one event that summarizes
/// them.
struct Refusals {
  /// The minimum time between two reports.
  static let reportInterval = TimeSpan.seconds(10)
  /// With more users than this, the requests of the others are only counted.
  static let maximumUsers = 100
  /// The reason is truncated, because it can quote the client's input.
  private static let maximumReasonLength = 200

  private(set) var count = 0
  /// The user of the last refusal. After a wrong password, it is set only if the user exists: people sometimes type
  /// their password into the name field, and that must not be logged.
  private(set) var user: String?
  /// Why the last one was refused.
  private(set) var reason = ""

  mutating func add(_ reason: String, user: String? = nil) {
    count += 1
    self.user = user
    self.reason = String(reason.prefix(Self.maximumReasonLength))
  }
}
