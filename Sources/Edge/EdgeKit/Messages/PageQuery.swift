public import Core

/// What a plug-in can look up in one page of one shard.
///
/// None of these says where a subscription starts, or which losses its client has been told of. Only the reader knows
/// that, so ask `findStart`, or subscribe.
public enum PageQuery {
  /// The messages after an offset. The page begins with a gap if any may be gone.
  case messages([Filter], after: Offset, maximumBytes: Int)
  /// The same for a caller that wants no gap for what has expired or was deleted.
  case keptMessages([Filter], after: Offset, maximumBytes: Int)
  /// No messages, only the end of the log.
  case end([Filter])
  case currentValue(Topic)
  /// The current values that were set between two offsets.
  case values([Filter], after: Offset, upTo: Offset)
  /// An empty record for each topic whose newest message follows the offset.
  case topics([Filter], after: Offset, maximumBytes: Int)
  /// For a backup; see `ReadStart.state` and `ReadStart.expiry`.
  case state(at: Offset, position: UInt64)
  case expiry
}
