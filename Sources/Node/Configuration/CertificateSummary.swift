public import Core

/// The facts about a TLS certificate that are shown to operators.
public struct CertificateSummary: Hashable, Sendable {
  public let file: String
  public let names: [String]
  public let expiresAt: WallTime
  /// Whole days until it expires; negative afterwards.
  public func daysLeft(at now: WallTime) -> Int { Int((expiresAt.milliseconds - now.milliseconds) / 86_400_000) }

  /// Most certificates are renewed a month before they expire. With less time left than this, the renewal has failed.
  static let warningDays = 14

  /// The problem for the status, the log and `check-config`; nil if there is none.
  public func problem(at now: WallTime) -> String? {
    let name = "the certificate \(file) for \(names.joined(separator: ", "))"
    if expiresAt <= now { return "\(name) has expired: \(isForLinks ? "other nodes" : "clients") refuse it" }
    let days = daysLeft(at: now)
    guard days < CertificateSummary.warningDays, isRenewalLate(at: now) else { return nil }
    return "\(name) expires in \(days) \(days == 1 ? "day" : "days")"
  }

  /// In milliseconds. Some certificates are valid for longer than a `TimeSpan` can be.
  private let validFor: Int64
  private let isForLinks: Bool

  /// Certificates that are valid for only a few days are renewed later.
  private func isRenewalLate(at now: WallTime) -> Bool { (expiresAt.milliseconds - now.milliseconds) * 4 < validFor }

  public init(file: String, names: [String], validFrom: WallTime, expiresAt: WallTime, isForLinks: Bool) {
    self.file = file
    self.names = names
    self.expiresAt = expiresAt
    self.isForLinks = isForLinks
    validFor = expiresAt.milliseconds - validFrom.milliseconds
  }
}
