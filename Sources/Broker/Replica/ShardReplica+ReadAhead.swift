internal import Core
internal import Journal

/// The part of the log that a subscriber will probably request next. A shard has at most one.
struct ReadAhead {
  /// After this time, the subscriber is too slow to profit, and another one can have its turn.
  static let lifetime = TimeSpan.milliseconds(100)

  let plan: ReadPlan
  /// See `PendingReads.DiskRead`.
  let cuts: UInt64
  let since: Instant
  /// Nil while the disk reads.
  var entries: ReadEntries?
}

/// While the edge sends a page of old messages, the disk reads the next one.
extension ShardReplica {
  /// Call this when a page is full. Only subscribers that have already continued after a full page are expected to continue again.
  func beginReadAhead(after scan: LogScan, into output: inout ReplicaOutput) {
    guard readAhead == nil, scan.followsFullPage, let position = scan.readPosition, position.offset == scan.position.next,
      tail.batch(holding: position.offset) == nil,
      let plan = log.plan(continuing: position, maximumBytes: min(settings.readChunkBytes, scan.maximumBytes)),
      let ticket = pendingReads.add(nil, for: plan, cuts: log.counters.cuts)
    else { return }
    readAhead = ReadAhead(plan: plan, cuts: log.counters.cuts, since: clock)
    counters.diskReads += 1
    output.reads.append(ReplicaRead(ticket: ticket, plan: plan))
  }

  /// Errors are left to the read that a subscriber requests, which meets them again.
  func finishReadAhead(_ read: PendingReads.DiskRead, _ result: Result<CheckedRead, DiskError>) {
    guard readAhead?.plan == read.plan, readAhead?.cuts == read.cuts else { return }
    if let entries = try? result.get().entries() { readAhead?.entries = entries } else { readAhead = nil }
  }

  func takeReadAhead(from offset: Offset) -> ReadAhead? {
    readAhead?.plan.from == offset && readAhead?.cuts == log.counters.cuts ? readAhead.take() : nil
  }

  func discardUnusedReadAhead() { if let since = readAhead?.since, clock - since >= ReadAhead.lifetime { readAhead = nil } }
}
