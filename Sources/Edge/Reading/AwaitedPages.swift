internal import Core

/// What the reader does with the reply to a read.
enum PagePurpose {
  case messages
  /// It only finds out whether the offset of a cursor exists.
  case probe
  /// The page is for new subscriptions. Those in the `SubscriptionIndex` get their messages from the recent pushes.
  case withoutIndex
  /// The page is from before a split, and goes to `InheritedPages`.
  case inherited
  /// The last messages did not fit into a usual page, so they were asked for again with `ReadingLimits.lastBytes`.
  case allLastMessages
}

/// The reads whose pages a reader waits for.
struct AwaitedPages {
  typealias Entry = (aligned: AlignedCursors, purpose: PagePurpose)

  private var reads: [(number: UInt32, entry: Entry)] = []

  var isEmpty: Bool { reads.isEmpty }

  subscript(number: UInt32) -> Entry? { reads.first { $0.number == number }?.entry }

  mutating func add(_ number: UInt32, _ aligned: AlignedCursors, _ purpose: PagePurpose, hasOnlyValues: Bool) {
    assert(
      !reads.contains {
        hasOnlyValues ? $0.entry.aligned.first == aligned.first : $0.entry.aligned.shard == aligned.shard
      }, "two pages of one shard could arrive in any order")
    reads.append((number, (aligned, purpose)))
  }

  /// Returns nil for a read that was abandoned.
  mutating func remove(_ number: UInt32) -> Entry? {
    reads.firstIndex { $0.number == number }.map { reads.remove(at: $0).entry }
  }
}
