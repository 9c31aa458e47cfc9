public import Core

/// The disk operations and facts that a journal produces. Its methods fill it, and the caller empties and reuses it.
public struct JournalOutput: Sendable {
  /// The batches to perform, in this order.
  public var batches: [DiskBatch] = []
  /// What has happened, in order.
  public var facts: [JournalFact] = []

  public init() {}

  public var isEmpty: Bool { batches.isEmpty && facts.isEmpty }

  public mutating func removeAll() {
    batches.clear()
    facts.clear()
  }
}

/// An event that a journal reports to its owner.
public enum JournalFact: Hashable, Sendable {
  /// Everything up to this offset is durable. It is the same value as `durable`.
  case durable(Offset)
  /// The disk is full: reject publishes. Appended entries are kept and written later.
  case full
  /// Disk space is available again.
  case spaceAvailable
  /// The snapshot is durable. All older snapshots except one are being deleted.
  case snapshotWritten(Offset)
  /// The snapshot was not written, because the disk is full or a reset came first. The previous snapshot remains valid.
  case snapshotFailed(Offset)
  /// The term and vote are durable. Replies that depend on them can be sent.
  case hardStateSaved(HardState)
  /// The term and vote were not saved, because the disk is full. Send nothing that depends on them.
  case hardStateFailed(HardState)
  /// The divergence of the replica was not saved, because the disk is full.
  case divergenceFailed
  /// All entries below `first` are removed.
  case trimmed(first: Offset)
  /// Entries were erased from a segment, which released this space.
  case erased(bytes: Int)
  /// No entries were erased from the segment that starts here, because the disk is full.
  case erasingFailed(from: Offset)
  /// This segment has no index by topic, because the disk is full.
  case indexingFailed(JournalFileName)
  /// The reset is completed, and the new log begins after this offset.
  ///
  /// The snapshot and the term and vote that were passed to `reset` are durable. Appends can follow.
  case resetDone(after: Offset)
  /// The reset failed, because the disk is full. The journal stays damaged until a reset succeeds.
  case resetFailed
  /// The journal has failed permanently. Pending writes do not become durable, and nothing can be appended.
  case failed(DiskError)
}

/// Whether a journal accepts new messages.
public enum JournalAdmission: Hashable, Sendable {
  case accepting
  case full
  case failed(DiskError)
  /// The journal was damaged when it was opened. Intact parts can be read, but nothing can be written.
  case damaged(JournalDamage)
}
