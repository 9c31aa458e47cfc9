internal import Core
internal import EdgeKit
internal import ShardAPI

/// Records in the audit log who reads the log for a continuous backup.
final class BackupAudit {
  /// A continuous backup reads once a second, which would flood the audit log.
  private static let interval = TimeSpan.seconds(3600)

  /// When the reading of each user was last recorded.
  private var recordedAt: [Owner: Instant] = [:]

  func record(_ reader: Client, at now: Instant) {
    if let last = recordedAt[reader.owner], now - last < Self.interval { return }
    recordedAt = recordedAt.filter { now - $0.value < Self.interval }
    recordedAt[reader.owner] = now
    reader.recordCommand("continuous backup of the log")
  }
}
