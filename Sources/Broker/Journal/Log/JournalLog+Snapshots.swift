public import Core

extension JournalLog {
  /// Writes the state of the shard after the entry at `snapshot.offset`, which must be durable.
  ///
  /// Only one snapshot can be written at a time.
  public mutating func writeSnapshot(_ snapshot: Snapshot, into output: inout JournalOutput) {
    precondition(failure == nil && damage == nil && snapshotInFlight == nil)
    precondition(snapshot.offset <= durable, "the snapshot includes entries that are not durable")
    let stored = StoredSnapshot(snapshot)
    snapshotInFlight = stored
    emit(
      .snapshot(stored), [.replace(.snapshot(snapshot.offset), header: snapshot.header, body: snapshot.body)],
      into: &output)
  }

  /// Writes a snapshot that is beyond the end of the log, which is then filled up to it. All entries must be committed
  /// and durable.
  public mutating func adopt(_ snapshot: Snapshot, into output: inout JournalOutput) {
    precondition(failure == nil && damage == nil && snapshotInFlight == nil)
    precondition(durable.next == next && snapshot.offset >= next, "the snapshot does not follow the log")
    let stored = StoredSnapshot(snapshot)
    snapshotInFlight = stored
    fillTarget = snapshot.offset
    // After a crash, a snapshot beyond the end of the log would look as if durable entries were lost. So a mark first
    // records that the log is still being filled. It goes into both slots, in case one is damaged later. The truncation
    // changes nothing, but waits for the marks before it.
    let barrier = [DiskOperation.truncate(.mark, to: DurableMark.fileSize)]
    var operations = barrier + nextMark()
    operations += barrier + nextMark()
    operations.append(.replace(.snapshot(snapshot.offset), header: snapshot.header, body: snapshot.body))
    emit(.snapshot(stored), operations, into: &output)
  }

  /// Writes the state before the first entry into a journal that has just been opened and has no intact snapshot. It is
  /// durable on return.
  public mutating func writeFirstSnapshot(_ body: Bytes, to disk: inout some Disk & ~Copyable) throws(DiskError) {
    let snapshot = Snapshot(offset: .zero, body: body)
    try disk.perform(.replace(.snapshot(.zero), header: snapshot.header, body: body))
    snapshots = [StoredSnapshot(snapshot)]
    damagedSnapshots.removeAll { $0 == .zero }
  }

  /// Whether the log has got a snapshot from elsewhere, and still lacks entries that the snapshot covers.
  public var isBeingFilled: Bool { next <= fillTarget }

  mutating func snapshotWritten(_ snapshot: StoredSnapshot, into output: inout JournalOutput) {
    snapshotInFlight = nil
    if snapshots.last?.offset == snapshot.offset { snapshots.removeLast() }
    snapshots.append(snapshot)
    let surplus = max(0, snapshots.count - Self.keptSnapshots)
    let deletions = snapshots.prefix(surplus).map(\.offset) + damagedSnapshots.filter { $0 != snapshot.offset }
    snapshots.removeFirst(surplus)
    damagedSnapshots = []
    if !deletions.isEmpty { emit(.cleanup, deletions.map { .delete(.snapshot($0)) }, into: &output) }
    output.facts.append(.snapshotWritten(snapshot.offset))
  }

  /// Deletes the fallback snapshot. Retention can then remove everything that the newest one contains.
  public mutating func removeOlderSnapshots(into output: inout JournalOutput) {
    guard failure == nil, damage == nil, snapshots.count > 1 else { return }
    emit(.cleanup, snapshots.dropLast().map { .delete(.snapshot($0.offset)) }, into: &output)
    snapshots.removeFirst(snapshots.count - 1)
  }

  /// The size of the newest durable snapshot.
  public var snapshotBytes: Int { snapshots.last?.bytes ?? 0 }

  /// The number of snapshots that are kept: the newest, and one as a fallback.
  static var keptSnapshots: Int { 2 }

  /// Returns a plan to read a part of the body of a durable snapshot, and whether it is the last part.
  ///
  /// The bytes need no parsing. If there are fewer than planned, the snapshot is damaged. Returns nil if the snapshot
  /// was deleted or if `position` is outside of it.
  public func snapshotPlan(_ offset: Offset, at position: Int, maximumBytes: Int) -> (plan: ReadPlan, isLast: Bool)? {
    guard let snapshot = snapshots.last(where: { $0.offset == offset }) else { return nil }
    guard position >= 0, position < max(1, snapshot.bytes) else { return nil }
    let length = min(snapshot.bytes - position, max(1, maximumBytes))
    let plan = ReadPlan(snapshot: offset, position: SnapshotFile.headerSize + position, length: length)
    return (plan, position + length == snapshot.bytes)
  }
}
