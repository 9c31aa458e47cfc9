internal import Core
internal import Journal
internal import Shard

/// The part of the log that a subscriber will probably request next. A shard has at most one.
struct ReadAhead {
  let plan: ReadPlan
  /// See `PendingDiskReads.DiskRead`.
  let cuts: UInt64
  let since: Instant
  /// Nil while the disk reads.
  var entries: ReadEntries?
}

/// While the edge sends a page of old messages, the disk reads the next one.
extension ReplicaReader {
  /// Call this when a page is full. Only subscribers that have already continued after a full page are expected to
  /// continue again.
  func beginReadAhead(after scan: LogScan, at now: Instant, into output: inout ReplicaOutput) {
    let size = min(settings.readChunkBytes, scan.maximumBytes)
    guard readAhead == nil, scan.followsFullPage, let position = scan.readPosition,
      position.offset == scan.position.next, store.tail.batch(holding: position.offset) == nil,
      let plan = plan(for: scan, scanning: size, finding: size),
      beginRead(plan, for: [], scan.purpose, at: now, into: &output)
    else { return }
    readAhead = ReadAhead(plan: plan, cuts: store.log.counters.cuts, since: now)
  }

  /// Errors are left to the read that a subscriber requests, which meets them again.
  func finishReadAhead(_ read: PendingDiskReads.DiskRead, _ entries: ReadEntries?) {
    guard readAhead?.plan == read.plan, readAhead?.cuts == read.cuts else { return }
    if let entries { readAhead?.entries = entries } else { readAhead = nil }
  }

  func takeReadAhead(for scan: LogScan) -> ReadAhead? {
    guard let plan = readAhead?.plan, plan.from == scan.position.next, readAhead?.cuts == store.log.counters.cuts,
      plan.serves(scan.filters.filters)
    else { return nil }
    return readAhead.take()
  }
}
