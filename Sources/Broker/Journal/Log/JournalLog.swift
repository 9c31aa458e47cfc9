public import Core

/// The log of one shard: segments of checksummed entries, their index, and the state of all pending disk operations.
///
/// This is a state machine without I/O. Its methods add batches of disk operations to a `JournalOutput`. The owner
/// performs them and reports each batch as `completed` or `failed`, in order. Only these reports advance `durable`.
///
/// ```
/// append ─▶ held ─(file exists? space reserved?)─▶ batches ─▶ disk ─▶ completed ─▶ durable
///             └─ no: create or reserve first; disk full: retry on tick
/// ```
///
/// Invariant: `first - 1 ≤ durable ≤ next - 1`.
///
/// - `+Space` submits held writes and reserves files and space. `+Completion` handles the disk's results.
/// - `+Marks` saves the durable mark, and the Raft term and vote. `+Snapshots` saves snapshots.
/// - `+Reading` plans reads, and `+Indexing` builds the index by topic.
/// - `+Retention` removes the oldest entries, `+Truncation` the newest, and `+Reset` all of them. Each orders its disk
///   operations so that recovery can tell a crash in between from damage.
public struct JournalLog: ~Copyable, Sendable {
  public let settings: JournalSettings

  /// The offset up to which every entry is durable. Only these entries can be read.
  public internal(set) var durable: Offset
  /// The size of appended entries that are not durable yet. Owners use it to limit their pending writes.
  public internal(set) var undurableBytes = 0
  /// Limits the space that is allocated in advance, see `DiskSpace.growthBytes`.
  public var growthBytes = Int.max
  /// Counters for the node status.
  public internal(set) var counters = JournalCounters()

  /// The segments, oldest first, with consecutive offsets. The last one is active. The array is never empty.
  var segments: [Segment]
  /// The number of segments that were removed since the journal was opened: `segments[n]` has the number
  /// `removedSegments + n`.
  var removedSegments = 0
  /// Writes that are not submitted yet, in the order of the log. The first lacks its file or space, and later writes
  /// never overtake it.
  var heldWrites = Queue<HeldWrite>()
  /// The submitted batches without a result, in order. A truncation or reset marks batches as obsolete instead of
  /// removing them, because the disk still reports their results.
  var pendingBatches = Queue<PendingBatch>()
  var lastTicket: UInt64 = 0
  /// The pending request for a file or for space. There is at most one.
  var spaceRequest: SpaceRequest?
  /// The request that failed because the disk is full. It stays set while `tick` retries it.
  var deniedSpace: SpaceRequest?
  var spaceRetryAt = Instant.zero

  /// The newest mark, which may still be in flight; a reset sets it only on completion. Marks alternate between two
  /// slots, so a torn write leaves one intact.
  var mark = DurableMark()
  /// See `DurableMark.promise`.
  var promise: UInt64 = 0
  /// The progress that the owner has last saved with `note`. A reset clears it.
  public internal(set) var progress = UpkeepProgress()
  /// Whether an intact mark file exists. It is false until a missing or damaged file is created again.
  var hasMark = true
  /// Whether an intact file with the term and vote exists.
  var hasHardState = true
  /// The number of pending batches that write the mark.
  ///
  /// Two of them need a barrier in between. Otherwise a crash could damage both slots.
  var marksInFlight = 0
  /// Whether something other than `durable` has changed that the mark must include.
  var markIsStale = false
  var appendedSinceTick = false
  var lastAppendAt = Instant.zero
  var lastMarkAt = Instant.zero

  /// The offset up to which the owner has reported entries as committed.
  var committed = Offset.zero
  /// After a reset with a snapshot above the end of the log: the offset of the snapshot, up to which the log is filled.
  var fillTarget = Offset.zero

  /// The durable snapshots, oldest first.
  var snapshots: [StoredSnapshot]
  /// Damaged snapshots. They are deleted when the next snapshot is durable.
  var damagedSnapshots: [Offset] = []
  var snapshotInFlight: StoredSnapshot?
  /// Files in a damaged journal that do not belong to the known log. A reset deletes them.
  var leftovers: [JournalFileName] = []
  var isResetting = false
  /// The new version of a segment that is being written.
  var replacement: Segment?

  /// The divergence, if the leader of the shard lacks entries that are committed here.
  public internal(set) var divergence: Divergence?

  /// The disk error that has stopped the journal. It is never cleared, and later results of the disk are ignored.
  var failure: DiskError?
  /// Why the log cannot be used. It is also set during a reset, and a completed reset clears it.
  var damage: JournalDamage?

  init(settings: JournalSettings, segments: [Segment], snapshots: [StoredSnapshot]) {
    precondition(!segments.isEmpty)
    self.settings = settings
    self.segments = segments
    self.snapshots = snapshots
    durable = segments[segments.count - 1].last
  }

  /// The offset of the oldest entry, or `next` if there is none.
  public var first: Offset { segments[0].first }
  /// The offset that the next appended entry must have. Only `truncate` and `reset` lower it.
  public var next: Offset { segments[segments.count - 1].last.next }
  /// The size of all stored entries in bytes.
  public var retainedBytes: Int { segments.reduce(0) { $0 + $1.end } }
  /// The disk space that the active segment has taken in advance, beyond `retainedBytes`.
  public var preallocatedBytes: Int { segments.last.map { max(0, $0.reserved - $0.end) } ?? 0 }
  /// The part of `retainedBytes` that erasing can release although no message was deleted.
  public var bookkeepingBytes: Int { segments.reduce(0) { $0 + $1.sizes.bookkeeping } }
  public var segmentCount: Int { segments.count }
  /// The offset of the newest durable snapshot.
  public var snapshotOffset: Offset? { snapshots.last?.offset }
  public var isWritingSnapshot: Bool { snapshotInFlight != nil }

  /// Whether `admission` is `accepting`. This copies no error.
  public var isAccepting: Bool { deniedSpace == nil && failure == nil && damage == nil }
  /// Whether `admission` is `full`.
  public var isFull: Bool { deniedSpace != nil && failure == nil && damage == nil }

  public var admission: JournalAdmission {
    if let failure { return .failed(failure) }
    if let damage { return .damaged(damage) }
    return deniedSpace == nil ? .accepting : .full
  }

  /// Appends stamped entries with checksums, whose offsets continue from `next`. Returns them as shareable bytes.
  ///
  /// While the journal is `full`, this is allowed for entries that must not be rejected. They wait for space. It is not
  /// allowed after a failure or while the journal is damaged.
  public mutating func append(_ entries: consuming ByteBuffer, into output: inout JournalOutput) -> Bytes {
    precondition(failure == nil && damage == nil, "the journal has failed or is damaged")
    let count = entries.count
    guard count > 0 else { return Bytes() }
    rollIfNeeded(for: count)
    let number = segments.count - 1
    let position = segments[number].end
    let before = segments[number].last
    entries.withUnsafeBytes { segments[number].append(entries: $0, spacing: settings.indexSpacingBytes) }
    AppendFooter(last: segments[number].last, durable: durable, position: segments[number].end).append(to: &entries)
    let written = entries.freeze()
    let write = HeldWrite(
      segment: removedSegments + number, position: position, bytes: written, last: segments[number].last)
    if heldWrites.isEmpty, hasSpace(for: write) { submit(write, into: &output) } else { heldWrites.append(write) }
    undurableBytes += count
    counters.entries += segments[number].last.value - before.value
    counters.bytes += UInt64(count)
    appendedSinceTick = true
    submitHeldWrites(into: &output)
    return written.slice(0..<count)
  }

  private mutating func rollIfNeeded(for count: Int) {
    let end = segments[segments.count - 1].end
    if end > 0, end + count + AppendFooter.size > settings.segmentBytes { segments.append(Segment(first: next)) }
  }

  mutating func emit(_ purpose: PendingBatch.Purpose, _ operations: [DiskOperation], into output: inout JournalOutput) {
    emit(purpose, .operations(operations), writesMark: operations.contains { $0.file == .mark }, into: &output)
  }

  @inline(__always) mutating func emit(
    _ purpose: consuming PendingBatch.Purpose, _ content: consuming DiskBatch.Content, writesMark: Bool,
    into output: inout JournalOutput
  ) {
    lastTicket += 1
    let ticket = JournalTicket(lastTicket)
    if writesMark { marksInFlight += 1 }
    pendingBatches.append(PendingBatch(ticket: ticket, purpose: purpose, writesMark: writesMark))
    output.batches.append(DiskBatch(ticket: ticket, content))
  }
}

extension Segment {
  /// Adds complete entries to the index of the segment. Their offsets must be consecutive.
  mutating func append(entries: UnsafeRawBufferPointer, spacing: Int) {
    var walked = 0
    for entry in RecordSequence(trusting: entries) {
      precondition(entry.offset == last.next, "entries out of order")
      precondition(entry.length >= RecordLayout.entryHeaderSize, "an entry without a header")
      walked += entry.length
      append(entry, spacing: spacing)
    }
    precondition(walked == entries.count, "entries cut short")
  }
}

/// Counters since the journal was opened.
public struct JournalCounters: Sendable {
  public var entries: UInt64 = 0
  public var bytes: UInt64 = 0
  public var segmentsRemoved: UInt64 = 0
  public var timesFull: UInt64 = 0
  /// The number of `truncate` and `reset` calls. A read plan from before the latest call can read the wrong bytes.
  public var cuts: UInt64 = 0
}

/// A write that waits for its file or for disk space.
struct HeldWrite: Sendable {
  /// The number of the segment, including removed ones.
  var segment: Int
  var position: Int
  /// The entries and the footer.
  var bytes: Bytes
  var last: Offset

  /// The position at which the entries end.
  var end: Int { position + bytes.count - AppendFooter.size }
}

/// A request for a file, or for space in one.
struct SpaceRequest: Equatable, Sendable {
  var segment: Int
  var upTo: Int
  var isNewFile: Bool
}
