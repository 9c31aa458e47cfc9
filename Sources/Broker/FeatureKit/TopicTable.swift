public import Core
public import ShardAPI

/// A feature table whose rows belong to topics. Published records change it, instead of commands, and it can refuse a
/// record before the leader appends it.
///
/// The table sees each record with a `TopicChange`, except parts. While it has rows, it also sees all other messages. A
/// shard has at most one such table, because a `TopicChange` has no `FeatureTag` that could select one of several.
public protocol TopicTable: FeatureTable {
  associatedtype Row

  var rows: PagedTable<Row> { get }
  /// The number of rows.
  var count: Int { get }
  /// The memory by which rows have outgrown their usual size. The usual size is already charged with each topic. Its
  /// limit is `ShardMemory.Part.rows`.
  var memory: Int { get }

  /// Decides at the leader about a record that would be appended at `offset`. Only a change can be refused. Returns the
  /// topic's row as the record will leave it, or nil if it has none. Until the record is applied, that row is `pending`
  /// for the next record of the topic. Without `mayGrow`, `memory` must not increase.
  func admit(_ record: RecordView, at offset: Offset, time: WallTime, head: TopicHead, pending: Row?, mayGrow: Bool)
    -> Result<Row?, ShardError>

  /// Applies an admitted record on every replica. `newest` is the topic's newest offset before it.
  mutating func apply(_ record: RecordView, newest: @autoclosure () -> Offset)

  /// If the row keeps its topic alive without messages, returns the offset with which the topic is listed. Otherwise
  /// returns nil.
  func keepsTopic(_ row: Row) -> Offset?

  /// Retention has deleted the records of the topic before `first`. Returns whether this has removed the row. `newest` returns the
  /// newest offset of a topic.
  mutating func forget(rowAt index: Int, before first: Offset, _ newest: (UnsafeRawBufferPointer) -> Offset) -> Bool
}

/// The newest offset of a topic, and whether the topic is closed.
public struct TopicHead {
  /// 0 if the topic has no messages.
  public let newest: Offset
  public let isClosed: Bool

  package init(newest: Offset, isClosed: Bool) {
    self.newest = newest
    self.isClosed = isClosed
  }
}

extension TopicTable {
  public func apply(_ command: Never, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {}

  // For the shard, which does not know the types.

  package func admit(
    _ record: RecordView, at offset: Offset, time: WallTime, head: TopicHead, after pending: Any?, mayGrow: Bool
  ) -> Result<
    Any?, ShardError
  > {
    admit(record, at: offset, time: time, head: head, pending: pending.map { $0 as! Row }, mayGrow: mayGrow).map {
      $0.map { $0 as Any }
    }
  }

  package func mayGrow(within limit: ShardMemory) -> Bool { memory < limit.limit(.rows).bytes }

  package func hasRow(for topic: UnsafeRawBufferPointer) -> Bool { rows.index(of: topic) != nil }

  package func withTopic(ofRowAt index: Int, _ body: (UnsafeRawBufferPointer) -> Offset) -> Offset {
    rows.withKey(at: index, body)
  }

  package var rowCount: Int { rows.count }

  package func forEachKept(in indices: Range<Int>, _ body: (UnsafeRawBufferPointer, Offset) -> Void) {
    let rows = rows
    for index in indices {
      if let offset = keepsTopic(rows[at: index]) { rows.withKey(at: index) { body($0, offset) } }
    }
  }
}
