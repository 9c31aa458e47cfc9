internal import Core
internal import Shard
internal import ShardAPI

/// The entries of one append, stored until they are committed. Nobody may learn about them before.
struct PendingAppend {
  enum PendingReplies {
    /// The results for the publishers, which are valid once this is committed.
    case results(EdgeReactorID, [PublishResult])
    /// For each command of the entry, those that wait for its outcome.
    case commands([[CommandCompletion]])
    /// Nothing to answer: the entries come from the leader, or from consensus itself.
    case noReply
    /// A request that arrived while commands were uncommitted. Its reply must include their changes.
    case barrier((ShardError?) -> Void)
  }

  /// The offset of the first entry.
  var first: Offset
  /// The offset that must be committed first. An append without entries stands for replies that depend on earlier
  /// appends, such as the reply to a duplicate of an uncommitted message.
  var last: Offset
  var bytes: Bytes
  /// The memory that the append uses.
  var cost: Int
  var pendingReplies: PendingReplies

  /// The position in `bytes` at which an entry starts.
  func byteIndex(of offset: Offset) -> Int {
    bytes.withUnsafeBytes { memory in
      var at = 0
      for entry in RecordSequence(trusting: memory) {
        if entry.offset >= offset { break }
        at += entry.length
      }
      return at
    }
  }
}
