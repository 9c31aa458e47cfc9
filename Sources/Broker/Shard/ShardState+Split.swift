public import Core
internal import FeatureKit

/// The command that divides a shard. It is alone in its entry.
public struct ShardSplit: Sendable {
  /// The shard map whose last split is this one, with the offset of this entry.
  public var map: ShardMap

  public init(map: ShardMap) { self.map = map }

  /// Nil unless the entry contains a split. Other entries are not decoded.
  ///
  /// An invalid split is nil too. It never takes effect, because `ShardState.apply` throws its decoding error.
  public init?(in entry: RecordView) {
    guard entry.kind == .command, ShardCommand.beginsWithSplit(entry.body),
      case .split(let split) = try? ShardCommand.decode(entry.body).first
    else { return nil }
    self = split
  }

  public var parent: ShardID { map.splits[map.count - 2].parent }
  public var child: ShardID { ShardID(map.count - 1) }
  public var offset: Offset { map.inherited(by: child) }
}

extension ShardSplit: Coded {
  public static let blanks = [ShardSplit(map: ShardMap(2))]

  public func coded(by c: Coder) -> Self {
    var split = self
    split.map = c.value(map)
    c.require(split.map.count > 1, .outOfBounds)
    return split
  }
}

extension ShardState {
  /// The shard and the map as of the last split in its log, which may be its own birth. Nil if there was none.
  public var half: ShardHalf? { visibility.half }

  /// Whether the messages that went to the other shard of the last split must stay on disk, because no `eraseDeleted`
  /// has reached the split yet. An earlier command, which a replica repeats after a restart, must not erase them.
  public var keepsOtherHalf: Bool { (deletions.erasable?.upperBound ?? .zero) < visibility.sharedUpTo }

  /// The state of the child after the next entry, which contains a split. `apply` results in that of the parent.
  public func child(applying entry: RecordView) throws(ShardStateError) -> ShardState {
    guard entry.offset == applied.next else { throw .outOfOrder(expected: applied.next, found: entry.offset) }
    guard let split = ShardSplit(in: entry), split.offset == entry.offset else { throw .misplacedSplit }
    var child = self
    child.abandonRequest(unlessContinuedBy: entry)
    child.nonMessages.append(entry.offset)
    child.become(split.child, of: split)
    // Deposits and the bytes of deleted topics have no topic by which to divide them. If both halves kept them, their
    // owners would pay twice, so only the parent does.
    while child.topics.accounts.releaseOldestDeposit(ifBefore: entry.offset) {}
    child.topics.ownedBytes.runs.release(OwnedBytes.Runs.deleted, before: entry.offset)
    child.settings = nil
    child.applied = entry.offset
    child.time = entry.time
    return child
  }

  mutating func become(_ shard: ShardID, of split: ShardSplit) {
    keep(ShardHalf(shard, in: split.map), upTo: split.offset)
    deletions.add(bytes: 0, after: .zero, at: split.offset, time)
    recentDeletions.add(DeletedRecords(offsets: Offset.zero...split.offset), at: split.offset)
    expiry.keep(ShardHalf(shard, in: split.map), after: split.map.splits[split.child.index - 1].test)
  }

  /// Keeps this shard's part of the state after a split. State without a topic name stays in both shards: retry keys,
  /// the ends of deleted topics, and abandoned requests.
  mutating func keep(_ half: ShardHalf, upTo offset: Offset) {
    keys.keep(half, of: topics)
    leases.keep(half, &topics)
    topics.keep(half)
    visibility.keep(half, upTo: offset)
    for index in tables.all.indices { tables[index].keep(half) }
    // The remaining rows have new indices, so the position of a sweep means nothing. Sweeps must start again.
    forgetting = forgetting.map { Sweep(part: .keys, offset: $0.offset) }
    hiding = nil
  }
}

extension ShardStateError {
  static var misplacedSplit: Self { .malformedCommand("a split must be alone in the entry that it names") }
}
