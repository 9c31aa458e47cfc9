public import Core
public import Journal
internal import Shard
internal import ShardAPI

/// Which messages in a shard's log were deleted or never became valid, for programs that read the log without a
/// replica.
public struct DeletedMessages {
  private var visibility = RecordVisibility()
  private let snapshotOffset: Offset

  public init(_ snapshot: Snapshot?) {
    snapshotOffset = snapshot?.offset ?? .zero
    if let snapshot, case .success(let known) = ReplicaSnapshot.decode(snapshot.body, tables: nil) {
      visibility = known.state.visibility
    }
  }

  /// Adds the deletions among the entries after the snapshot.
  public mutating func add(_ entries: Bytes) {
    entries.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where entry.offset > snapshotOffset {
        visibility.followRequests(entry)
      }
      for entry in RecordSequence(trusting: memory) where entry.kind == .record && entry.isSilent {
        if TopicChange(entry)?.effect == .delete { visibility.raiseStart(of: entry.topic, to: entry.offset) }
      }
    }
  }

  public func contains(_ record: RecordView) -> Bool {
    record.offset <= visibility.start(of: record.topic) || visibility.isIncomplete(record.offset)
  }
}
