internal import Core
internal import Shard
internal import ShardAPI

/// The entries of one append, with the replies that wait for them. Neither may become visible before the entries are
/// committed.
struct PendingAppend {
  enum PendingReplies {
    /// The results for the publishers, which are valid once this is committed.
    case results(EdgeLoopID, [PublishResult])
    /// For each command of the entry, the callbacks that wait for its outcome.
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
  /// Whether its only entry splits the shard.
  var isSplit = false

  /// Removes the entries after an offset, which begin at this position of `bytes`, and returns them.
  mutating func removeEntries(after offset: Offset, at position: Int) -> PendingAppend {
    let rest = PendingAppend(
      first: offset.next, last: last, bytes: bytes.slice(position..<bytes.count), cost: cost - position,
      pendingReplies: .noReply)
    last = offset
    bytes = bytes.slice(0..<position)
    cost = position
    return rest
  }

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

extension Bytes {
  /// Divides entries so that each split is alone in its part.
  func forEachPart<Failure>(_ body: (Bytes, _ isSplit: Bool) throws(Failure) -> Void) throws(Failure) {
    var rest = self
    while let split = rest.firstSplit {
      if split.lowerBound > 0 { try body(rest.slice(0..<split.lowerBound), false) }
      try body(rest.slice(split), true)
      rest = rest.slice(split.upperBound..<rest.count)
    }
    if !rest.isEmpty { try body(rest, false) }
  }

  private var firstSplit: Range<Int>? {
    withUnsafeBytes { memory in
      var at = 0
      for entry in RecordSequence(trusting: memory) {
        if entry.kind == .command, ShardSplit(in: entry) != nil { return at..<at + entry.length }
        at += entry.length
      }
      return nil
    }
  }
}
