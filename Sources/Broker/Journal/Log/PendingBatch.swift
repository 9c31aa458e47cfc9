internal import Core

/// A batch that was submitted and has no result yet.
struct PendingBatch: Sendable {
  enum Purpose: Sendable {
    case write(segment: Int, end: Int, last: Offset)
    case space(SpaceRequest)
    case close
    case index
    /// The index by topic of this segment.
    case topics(of: JournalFileName)
    case mark
    case trim(first: Offset)
    case snapshot(StoredSnapshot)
    /// The new version of a segment, and its index.
    case replacement
    case hardState(HardState)
    case divergence
    /// Deletes files that are no longer needed.
    case cleanup
    case truncation
    case reset(LogReset)
  }

  var ticket: JournalTicket
  var purpose: Purpose
  var writesMark: Bool
  /// Whether a later batch undoes this one. Its result then changes nothing.
  var isObsolete = false
}

extension PendingBatch.Purpose {
  /// Returns whether the journal can continue after this batch has failed with `error`.
  ///
  /// This is the case if the disk was full and its content is still known, or if only an index by topic is lost.
  func tolerates(_ error: DiskError) -> Bool {
    if case .topics = self, error.file?.isDisposable == true { return true }
    guard error.kind == .noSpace else { return false }
    switch self {
    case .space, .snapshot, .replacement, .hardState, .divergence, .close, .index, .topics: return true
    case .reset(let restart): return error.file != .mark || restart.replacesMark
    case .write, .mark, .trim, .cleanup, .truncation: return false
    }
  }
}
