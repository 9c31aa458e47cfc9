internal import Core
internal import Journal

/// Decides when a snapshot is due, and follows it until it is on the disk.
struct SnapshotScheduler: ~Copyable {
  /// A snapshot above this size waits until the log has grown by the snapshot's size, so that snapshots at most double
  /// the writes.
  private static var smallSize: Int { 16 << 20 }
  /// In a quiet shard, a large snapshot waits one regular interval for each 1 MiB of its size, up to `mostIntervals`.
  private static var quietBytesPerInterval: Int { 1 << 20 }
  private static var mostIntervals: Int { 144 }

  /// The offset of the newest snapshot on the disk.
  private(set) var lastOffset: Offset
  /// The offset of the snapshot before, or 0 if it is unknown. The journal keeps both, and the entries that the older
  /// one needs.
  private(set) var olderOffset = Offset.zero
  private var startedAt: Instant
  private var bytesSince = 0
  private(set) var entriesSince = 0
  private var entriesInside = 0
  private var next: (offset: Offset, snapshot: Computation<Snapshot>)?
  private var isAtDisk = false
  /// The size of the last snapshot. If the state is larger than the new part of the log, it is not written again for
  /// each small change.
  private(set) var lastSize = 0
  /// Whether consensus, erasing or a full disk needs the next snapshot as soon as possible.
  var isWanted = false
  /// A snapshot on the disk is damaged. The next one is due at once, even if it contains nothing new.
  var isReplacementNeeded = false
  private var retry = RetrySchedule(first: .milliseconds(100), longest: .seconds(2))
  private let every: (entries: Int, bytes: Int, time: TimeSpan)

  /// `applied` is the offset at which the replay ended.
  init(_ settings: ReplicaSettings, lastOffset: Offset, applied: Offset, at now: Instant) {
    every = (settings.snapshotEveryEntries, settings.snapshotEveryBytes, settings.snapshotEvery)
    self.lastOffset = lastOffset
    entriesSince = Int(applied.value - min(lastOffset, applied).value)
    startedAt = now
  }

  /// Whether no snapshot is being encoded or written.
  var isIdle: Bool { next == nil && !isAtDisk }
  var isEncoding: Bool { next?.snapshot.isDone == false }

  mutating func note(bytes: Int, entries: Int) {
    bytesSince += bytes
    entriesSince += entries
  }

  var canBegin: Bool { (entriesSince > 0 || isReplacementNeeded) && isIdle }

  /// Whether to start a snapshot now. While a snapshot is being sent to a follower, log growth alone does not trigger
  /// one: the new snapshot would delete the old one and restart the transfer, which in a busy shard might never finish.
  func isDue(at now: Instant, isSending: @autoclosure () -> Bool) -> Bool {
    guard canBegin, retry.isDue(at: now) else { return false }
    let isWorthItsSize = lastSize <= max(bytesSince, Self.smallSize)
    let hasGrown = isWorthItsSize && (entriesSince >= every.entries || bytesSince >= every.bytes)
    let intervals = isWorthItsSize ? 1 : min(lastSize / Self.quietBytesPerInterval, Self.mostIntervals)
    let isOld = (now - startedAt).nanoseconds / Int64(intervals) >= every.time.nanoseconds
    return isWanted || isReplacementNeeded || isOld || (hasGrown && !isSending())
  }

  mutating func begin(_ snapshot: Computation<Snapshot>, of offset: Offset, at now: Instant) {
    precondition(isIdle, "the result of one snapshot would be taken for that of another")
    isWanted = false
    next = (offset, snapshot)
    startedAt = now
    bytesSince = 0
    entriesInside = entriesSince
    entriesSince = 0
  }

  /// Returns the finished snapshot when everything in it is durable. A snapshot must never be newer than its log.
  mutating func removeFinished(durable: Offset) -> Snapshot? {
    guard let next, next.offset <= durable, let snapshot = next.snapshot.removeResult() else { return nil }
    self.next = nil
    lastSize = snapshot.body.count
    isAtDisk = true
    return snapshot
  }

  mutating func written(_ offset: Offset) {
    if offset > lastOffset { olderOffset = lastOffset }
    lastOffset = offset
    isAtDisk = false
    isReplacementNeeded = false
    retry.succeeded()
  }

  /// Only the newest snapshot is left on the disk.
  mutating func olderRemoved() { olderOffset = lastOffset }

  /// The disk had no space. The entries of this snapshot still need another one.
  mutating func refused(at now: Instant) {
    retry.failed(at: now)
    isAtDisk = false
    entriesSince += entriesInside
  }
}
