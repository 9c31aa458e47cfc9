public import Core
public import Journal
internal import Shard

/// Reads current values from snapshots. They remain there after the log has deleted the messages that set them.
public enum SnapshotCurrentValues {
  /// The current values in a snapshot that match these filters, in order, including expired ones. Nil if this release
  /// does not support the format of the snapshot.
  public static func read(_ snapshot: Snapshot, matching filters: [Filter]) -> [Bytes]? {
    guard case .success(let known) = ReplicaSnapshot.decode(snapshot.body, tables: nil) else { return nil }
    return known.state.topics.currentValues(matching: filters, at: WallTime(milliseconds: 0))
  }
}
