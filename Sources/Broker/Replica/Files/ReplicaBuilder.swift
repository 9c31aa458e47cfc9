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
    if entry.offset > last.next {
      pending.append(erased: last.next...Offset(entry.offset.value - 1), time: entry.time, term: Self.term)
    }
    pending.append(entry.encoded)
    last = entry.offset
    if pending.count >= bufferBytes { try flush() }
  }

  /// Ends the log with an empty entry at the offset of the state, and writes the snapshot. Everything is durable on
  /// return.
  package func finish(_ state: ShardState, on node: NodeID) throws(DiskError) {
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
