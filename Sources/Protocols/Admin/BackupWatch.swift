internal import Core
internal import EdgeKit
internal import ShardAPI

/// What an event loop knows about continuous backups: who reads the log, and whether a backup is failing.
final class BackupWatch {
  /// A continuous backup reads once a second, which would flood the audit log.
  private static let auditInterval = TimeSpan.seconds(3600)

  private unowned let edge: EdgeContext
  /// When the reading of each user was last recorded.
  private var auditedAt: [Owner: Instant] = [:]
  private var failedAt: Instant?

  init(_ registry: Registry) {
    edge = registry.edge
    registry.reports.append { [self] in report(to: &$0) }
  }

  func audit(_ reader: Client) {
    let now = edge.now
    if let last = auditedAt[reader.owner], now - last < Self.auditInterval { return }
    auditedAt = auditedAt.filter { now - $0.value < Self.auditInterval }
    auditedAt[reader.owner] = now
    reader.recordCommand("continuous backup of the log")
  }

  func noteFailure() { failedAt = edge.now }

  private func report(to report: inout PluginReport) {
    guard let failedAt, edge.now - failedAt < PluginReport.noticeTime else { return }
    report.notices.append(
      "a continuous backup has stopped or fallen behind in the last 10 minutes; the log of the backup command says why")
  }
}
