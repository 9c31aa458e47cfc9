public import Core
public import Journal
internal import Shard
internal import ShardAPI

/// Decides which messages in a shard's log must be skipped, for tools that read the log without a running replica.
/// Those are the messages that were deleted, have expired, never became valid, or belong to another shard.
public struct DeletedMessages {
  private var visibility = RecordVisibility()
  private var state = ShardState()
  private let snapshotOffset: Offset

  public init(_ snapshot: Snapshot?) {
    snapshotOffset = snapshot?.offset ?? .zero
    if let snapshot, case .success(let known) = ReplicaSnapshot.decode(snapshot.body, tables: nil) {
      state = known.state
      visibility = state.visibility
    }
  }

  /// Adds the deletions among the entries after the snapshot. A split counts only if the child is one of `shards`.
  public mutating func add(_ entries: Bytes, shards: [ShardID]) {
    entries.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where entry.offset > snapshotOffset {
        visibility.followRequests(entry)
        if let split = ShardSplit(in: entry), shards.contains(split.child) {
          visibility.keep(ShardHalf(split.parent, in: split.map), upTo: split.offset)
        }
      }
      for entry in RecordSequence(trusting: memory) where entry.kind == .record && entry.isSilent {
        if TopicChange(entry)?.effect == .delete { visibility.raiseStart(of: entry.topic, to: entry.offset) }
        if let removal = MessageRemoval(in: entry) { visibility.add(removal) }
      }
    }
  }

  /// A current value stays when its message has expired.
  public func contains(_ record: RecordView) -> Bool {
    if record.offset <= state.applied, state.isHidden(record), !state.isCurrentValue(record) { return true }
    return record.offset <= visibility.start(of: record.topic) || visibility.isIncomplete(record.offset)
      || visibility.isOfOtherShard(record) || visibility.removal(of: record.offset) != nil
  }
}
