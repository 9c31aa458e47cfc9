internal import Access
internal import Clocks
internal import Core

/// Clients that could not sign in, and requests that nothing allows, for one event on the topic of administrators.
struct Refusals {
  /// The minimum time between two reports.
  static let reportInterval = TimeSpan.seconds(10)
  /// With more users than this, the requests of the others are only counted.
  static let maximumUsers = 100
  /// A part of the reason can come from the client.
  private static let maximumReasonLength = 200

  private(set) var count = 0
  /// The user of the last one. For a wrong password, only if it exists: people also type passwords into the field for
  /// the name, and these must not be logged.
  private(set) var user: String?
  /// Why the last one was refused.
  private(set) var reason = ""

  mutating func add(_ reason: String, user: String? = nil) {
    count += 1
    self.user = user
    self.reason = String(reason.prefix(Self.maximumReasonLength))
  }
}
