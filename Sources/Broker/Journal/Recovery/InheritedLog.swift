public import Core

/// The files that a new shard inherits from its parent's journal in a split. Closed segments never change, so both
/// journals can share them.
public struct InheritedLog: Sendable {
  public let segments: [JournalFileName]
  /// Some of these may not exist. The new journal creates them again.
  public let indexes: [JournalFileName]
  fileprivate let last: Offset
  fileprivate let reservedBytes: Int

  /// Turns a directory that contains the shared files into a complete journal. `state` is the body of its snapshot, and
  /// `term` is the term of the last entry. All directory entries are durable on return.
  public func complete(in disk: inout some Disk & ~Copyable, state: Bytes, term: UInt64) throws(DiskError) {
    let header = SnapshotFile.header(of: state, at: last)
    let vote = HardStateFile.encode(HardState(term: term), committed: last)
    try disk.perform(.replace(.snapshot(last), header: header, body: state))
    try disk.perform(.replace(.hardState, header: vote, body: Bytes()))
    try disk.perform(.create(.segment(last.next), reserve: reservedBytes))
  }
}

extension JournalLog {
  /// Makes the newest entry the last one of its segment.
  public mutating func endSegment(forInheritance: Bool = false, into output: inout JournalOutput) {
    guard failure == nil, damage == nil, !segments[segments.count - 1].isEmpty else { return }
    segments[segments.count - 1].endsInheritance = forInheritance
    segments.append(Segment(first: next))
    submitHeldWrites(into: &output)
  }

  /// The log up to a committed entry that ends a segment. Nil while the disk is still changing these files. They exist
  /// until the log is trimmed, erased or reset.
  public func inheritance(upTo last: Offset) -> InheritedLog? {
    guard failure == nil, damage == nil, replacement == nil, !isClosingSegment,
      let count = segments.lastIndex(where: { $0.first == last.next && $0.isCreated })
    else { return nil }
    return InheritedLog(
      segments: segments[..<count].map(\.file), indexes: segments[..<count].flatMap { $0.files.dropFirst() },
      last: last,
      reservedBytes: Self.rounded(min(settings.firstReserveBytes, growthBytes)))
  }

  /// Whether a segment is still being closed, and so cannot be shared yet. Until closing has truncated the file, some
  /// of its writes may exist only in the write-ahead log. After a crash, they would be replayed into this journal's directory
  /// but not into the child's.
  private var isClosingSegment: Bool {
    for index in 0..<pendingBatches.count { if case .close = pendingBatches[index].purpose { return true } }
    return false
  }
}
