package import Core
package import Journal
internal import Raft
package import Shard

/// Writes the files of a new single-member replica during a restore, from messages and the state that results from
/// them. All calls block on the disk.
package final class ReplicaBuilder<Storage: Disk> {
  /// The term of all entries. The new cluster has nothing to do with the elections of the old one.
  package static var term: UInt64 { 1 }

  private var disk: Storage
  private var log: JournalLog
  private var output = JournalOutput()
  private var pending = ByteBuffer()
  private let start: Offset
  private let bufferBytes: Int
  private var last: Offset

  /// The log begins after `start`. Entries are written when `bufferBytes` of them have been added.
  package init(disk: Storage, after start: Offset, bufferBytes: Int) throws(DiskError) {
    var disk = disk
    let opening = try JournalLog.open(disk: &disk, settings: JournalSettings())
    log = opening.log
    self.disk = disk
    self.start = start
    self.bufferBytes = bufferBytes
    last = start
  }

  /// Call this first.
  package func begin() throws(DiskError) {
    log.reset(after: start, snapshot: nil, hardState: HardState(term: Self.term), into: &output)
    try perform()
  }

  /// Adds a stamped entry. Offsets that it leaves out count as erased.
  package func add(_ entry: RecordView) throws(DiskError) {
    skip(to: entry.offset, at: entry.time)
    pending.append(entry.encoded)
    last = entry.offset
    if pending.count >= bufferBytes { try flush() }
  }

  private func skip(to offset: Offset, at time: WallTime) {
    guard offset > last.next else { return }
    let skipped = last.next...Offset(offset.value - 1)
    pending.append(erased: skipped, time: time, term: Self.term)
    last = skipped.upperBound
  }

  /// Ends the log with an empty entry at the offset of the state, and writes the snapshot. Everything is durable on
  /// return.
  package func finish(_ state: ShardState, on node: NodeID) throws(DiskError) {
    if state.applied > last.next {
      // After damage, `LogSalvage` can follow a long leap of the offsets only in a closed segment.
      skip(to: state.applied, at: state.time)
      try flush()
      log.closeActiveSegment(ifStartsBy: last, into: &output)
      try perform()
    }
    var entry = ByteBuffer()
    let stamp = RecordStamp(offset: state.applied, previous: .zero, time: state.time, term: Self.term)
    ControlEntry.append(.noOp, body: UnsafeRawBufferPointer(start: nil, count: 0), stamp: stamp, into: &entry)
    try entry.withUnsafeBytes { bytes throws(DiskError) in
      try add(RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped))
    }
    try flush()

    let outline = LogMetadata(after: start, term: Self.term, membership: Membership(voters: [node]))
    log.note(committed: last)
    log.writeSnapshot(Snapshot(offset: last, body: ReplicaSnapshot.encode(outline, state)), into: &output)
    try perform()
    // When the journal has been idle, it writes down how far it is durable.
    for now in [Instant.zero, Instant.zero + .seconds(60)] {
      log.tick(at: now, into: &output)
      try perform()
    }
  }

  private func flush() throws(DiskError) {
    var entries = ByteBuffer()
    swap(&entries, &pending)
    _ = log.append(entries, into: &output)
    try perform()
  }

  private func perform() throws(DiskError) {
    while !output.batches.isEmpty {
      let batch = output.batches.removeFirst()
      for operation in batch.operations { try disk.perform(operation) }
      log.completed(batch.ticket, into: &output)
    }
    output.removeAll()
  }
}
