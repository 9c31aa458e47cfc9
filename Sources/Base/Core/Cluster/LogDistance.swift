/// How many entries lie between two offsets of a shard. Subtracting the offsets is not enough, because a restore skips
/// billions of them; see `Ancestor`.
public struct LogDistance: Equatable, Sendable {
  /// With `crossesRestore`, only the entries since that restore.
  public let entries: UInt64
  /// If true, an unknown number of entries from before the restore comes on top.
  public let crossesRestore: Bool

  /// The distance is 0 if `end` is not after `start`.
  public init(from start: Offset, to end: Offset, in settings: ClusterSettings) {
    // The offset before `Ancestor.end` is the last skipped one, and a read can end there.
    let restore = settings.ancestors.map(\.end).filter { start < min($0, end) && $0.value - 1 <= end.value }.max()
    entries = end.value - min(restore.map { $0.value - 1 } ?? start.value, end.value)
    crossesRestore = restore != nil
  }
}
