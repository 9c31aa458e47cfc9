public import Core

/// A plug-in's query for one page of one shard's log.
///
/// A page does not tell where a subscription would start, or which gaps its client already knows about. Only the reader
/// knows that, so use `findStart` or subscribe.
public enum PageQuery {
  /// The messages after an offset. The page begins with a gap if any may be gone.
  case messages([Filter], after: Offset, maximumBytes: Int)
  /// Like `messages`, but without a gap for messages that have expired or were deleted.
  case keptMessages([Filter], after: Offset, maximumBytes: Int)
  /// No messages, only the end of the log.
  case end([Filter])
  case currentValue(Topic)
  /// The current values that were set between two offsets.
  case values([Filter], after: Offset, upTo: Offset)
  /// An empty record for each topic whose newest message follows the offset.
  case topics([Filter], after: Offset, maximumBytes: Int)
  /// For a backup; see `ReadStart.state`, `ReadStart.expiry` and `ReadStart.entries`.
  case state(at: Offset, position: UInt64)
  case expiry
  case entries(after: Offset, maximumBytes: Int)
}
