internal import Core
internal import Journal
internal import Shard

/// Keeps the segments that the continuous backup may not have copied yet. If one of their entries left the disk, the
/// backup would have a hole, and often just at the mistaken deletion that somebody wants to undo.
///
/// Every replica waits, because any of them can lead when the backup returns.
struct BackupWait {
  private let copiedUpTo: WallTime
  /// Data that has been waiting since this time leaves the disk in any case.
  private let overdue: WallTime

  /// Nil if there is no backup, or no room to wait for it. Clients must never be refused for the sake of the backup. So
  /// waiting ends well before the disk is full, or the log is far beyond its retention size.
  init?(_ store: ReplicaStore, _ eraser: Eraser, _ space: ShardSpace, longest: TimeSpan, at now: WallTime) {
    guard let backup = store.cluster.backup, !space.isNeeded, !eraser.isNearlyFarBehind else { return nil }
    let bytes = store.log.retainedBytes
    guard space.disk.freeBytes >= bytes / 4, bytes - bytes / 5 <= store.rules.totalBytes else { return nil }
    copiedUpTo = WallTime(milliseconds: backup.time.milliseconds &- Int64(BackupRecord.clockMargin.milliseconds))
    overdue = WallTime(milliseconds: now.milliseconds - Int64(longest.milliseconds))
  }

  /// Whether the segment must stay as it is, although some of it has been useless `since` this time.
  func keeps(_ segment: SegmentSummary, since: WallTime) -> Bool { segment.latestTime > copiedUpTo && since > overdue }

  /// The same for expired messages and bookkeeping, which count as useless from the end of their segment on.
  func keeps(_ segment: SegmentSummary) -> Bool { keeps(segment, since: segment.latestTime) }
}
