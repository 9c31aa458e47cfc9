public import Core
internal import Feeds
public import Journal
internal import Shard

/// Which messages in a shard's log were deleted or never became valid, for programs that read the log without a replica.
public struct DeletedMessages {
  private var streams = StreamTable()
  private let snapshotOffset: Offset

  public init(_ snapshot: Snapshot?) {
    snapshotOffset = snapshot?.offset ?? .zero
    if let snapshot, case .success(let known) = ReplicaSnapshot.decode(snapshot.body, tables: nil) { streams = known.state.streams }
  }

  /// Adds the deletions among the entries after the snapshot.
  public mutating func add(_ entries: Bytes) {
    entries.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where entry.offset > snapshotOffset { streams.followRequests(entry) }
      for entry in RecordSequence(trusting: memory) where entry.kind == .record && entry.isSilent {
        if StreamChange(entry)?.deletesMessages == true { streams.addDeletion(of: entry.topic, upTo: entry.offset) }
      }
    }
  }

  public func contains(_ record: RecordView) -> Bool { record.offset <= streams.start(of: record.topic) || streams.isIncomplete(record.offset) }
}
