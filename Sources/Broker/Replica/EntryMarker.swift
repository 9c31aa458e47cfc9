internal import Core

/// Tells the replica's owner which entry the calling thread is applying. A bug in the state crashes every replica on
/// the same entry, and again at every start. The operator then needs the entry's time, to restore to just before it.
struct EntryMarker: Sendable {
  private let shard: ShardID
  private let note: @Sendable ((position: Position, time: WallTime)?) -> Void

  init(_ settings: ReplicaSettings) {
    shard = settings.shard
    note = settings.noteApplying
  }

  func mark(_ entry: RecordView) { note((Position(shard, entry.offset), entry.time)) }
  func clear() { note(nil) }

  /// Calls `apply` with the single entry in these bytes, which is marked meanwhile.
  func applying<Value>(_ bytes: Bytes, _ apply: (RecordView) -> Value) -> Value {
    bytes.withUnsafeBytes { memory in
      let entry = RecordView(trusting: memory.baseAddress!)
      mark(entry)
      defer { clear() }
      return apply(entry)
    }
  }
}
