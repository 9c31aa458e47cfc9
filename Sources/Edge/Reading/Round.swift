internal import Core
internal import ShardAPI

/// The cursors that advance together, and the order of their messages.
enum Round {
  /// One shard, in the order of its log.
  case single(AlignedCursors)
  /// All shards of the first cursor, in the order in which the messages were published.
  case merged
  /// Like `merged`, but only with recent pushes, and only while several shards have some. It sends no read, so it
  /// delays no other cursor.
  case mergedPushes
  /// What these shards had before their last split, in the order of offsets; see `InheritedMerge`.
  case inherited([AlignedCursors])

  enum Result {
    /// The messages at hand were delivered, and there can be more.
    case advanced
    /// The cursors have reached their ceiling, their feeds or, for a response, the ends of their shards.
    case atEnd
    /// These cursors cannot continue now, but others can.
    case waiting
    /// Reads were sent.
    case reading
    /// The client accepts no more, or has had its share of this turn.
    case stopped
  }

  func shardCount(_ cursors: Cursors) -> Int {
    switch self {
    case .single: 1
    case .merged, .mergedPushes: cursors[0].shardCursors.count
    case .inherited(let shards): shards.count
    }
  }

  func aligned(_ index: Int, _ cursors: Cursors) -> AlignedCursors {
    switch self {
    case .single(let aligned): aligned
    case .merged, .mergedPushes: cursors.alone(CursorSlot(0, index))
    case .inherited(let shards): shards[index]
    }
  }
}

/// Which shards of a round have messages at hand, and which must be read. The usual case, new messages in one shard,
/// allocates nothing.
struct Supply {
  private(set) var first: AlignedCursors?
  private var others: [AlignedCursors] = []
  /// A cursor whose messages are in a page; nil if all are recent pushes.
  private(set) var page: CursorSlot?
  private(set) var missing: [(AlignedCursors, ReadStart, PagePurpose)] = []
  private(set) var resultWhenDelivered = Round.Result.atEnd

  var count: Int { first == nil ? 0 : 1 + others.count }
  var all: [AlignedCursors] { first.map { [$0] + others } ?? [] }

  mutating func add(_ aligned: AlignedCursors, page: CursorSlot?) {
    if first == nil { first = aligned } else { others.append(aligned) }
    if let page { self.page = page }
  }

  mutating func addMissing(_ aligned: AlignedCursors, _ start: ReadStart, _ purpose: PagePurpose) {
    missing.append((aligned, start, purpose))
  }

  mutating func addWaiting() { resultWhenDelivered = .waiting }
}
