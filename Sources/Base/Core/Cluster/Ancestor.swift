/// A cluster from whose data another one was restored, directly or through further restores.
///
/// A restore keeps the offsets of the backup, and then skips far ahead in every shard:
///
/// ```
///   ancestor   1 ─── in the backup ─── 900 ── lost ── 950
///   restored   1 ─── in the backup ─── 900 ············ unused ············ `end` ─── new messages ───▶
/// ```
///
/// So an offset of the ancestor is still valid, and nobody needs to know where the backup of each shard ended. Each
/// shard has a gap mark at `end`, which tells a reader from before that messages may be lost.
public struct Ancestor: Hashable, Sendable {
  /// A cluster remembers this many generations, and forgets the oldest first.
  public static let maximumCount = 8

  public var cluster: ClusterID
  /// The messages of the ancestor are before this offset, and those of the restored cluster after it.
  public var end: Offset
  /// The number of shards in the backup. It is 0 if the ancestor's cursors cannot be used, because a restore has changed
  /// the positions.
  public var shardCount: Int

  public init(cluster: ClusterID, end: Offset, shardCount: Int) {
    self.cluster = cluster
    self.end = end
    self.shardCount = shardCount
  }
}

extension Ancestor: Coded {
  public static let blanks = [Ancestor(cluster: .blank, end: .zero, shardCount: 0)]

  public func coded(by c: Coder) -> Ancestor {
    Ancestor(
      cluster: c.value(cluster), end: c.value(end), shardCount: c.number(shardCount, atMost: ShardMap.maximumCount))
  }
}

/// A cluster does not know the other restores of its ancestors, such as a first attempt that the operator has given up.
/// So the ID of a successor begins with the second half of its parent's ID: `0123456789ab` has the child
/// `6789ab……`. The ID of a copy is random.
extension ClusterID {
  private static let halfBits: UInt64 = 24
  private static let halfMask: UInt64 = 1 << halfBits - 1

  public init(restoredFrom parent: ClusterID, random: UInt64) {
    self.init(parent.value << Self.halfBits | random & Self.halfMask)
  }

  /// Whether this is `ancestor`, or a direct successor of it that has kept the positions.
  public func continues(_ ancestor: ClusterID) -> Bool {
    self == ancestor || value >> Self.halfBits == ancestor.value & Self.halfMask
  }
}

extension ClusterSettings {
  /// Turns the settings of `parent` into those of a cluster that is restored from its data.
  public mutating func descend(from parent: Ancestor, keepingPositions: Bool) {
    ancestors = Array(([parent] + ancestors).prefix(Ancestor.maximumCount))
    if !keepingPositions { for index in ancestors.indices { ancestors[index].shardCount = 0 } }
  }

  /// Records the operator's answer to whether the restored cluster replaces its parent, or is a copy beside it.
  public mutating func noteRestore(at time: WallTime, replacingParent: Bool) {
    restoredAt = time
    replacedCount = replacingParent ? min(replacedCount + 1, Ancestor.maximumCount) : 0
    // A successor is expected to have a backup too, but the parent's backup has nothing of it.
    record(backup: replacingParent ? backup.map { BackupRecord(place: $0.place, .awaited(since: time)) } : nil)
    record(hasMetLivingOwner: false)
  }

  public var isCopy: Bool { restoredAt != nil && replacedCount == 0 }

  /// The ancestors whose edges and whose backup this cluster may take over, the parent first.
  public var predecessors: [ClusterID] { ancestors.prefix(replacedCount).map(\.cluster) }

  /// Whether this cluster takes the place of `cluster`: a predecessor, or another successor of a predecessor.
  public func replaces(_ cluster: ClusterID) -> Bool { predecessors.contains(where: cluster.continues) }

  /// Whether a restore has happened between these two offsets of a shard.
  public func hasRestore(after offset: Offset, upTo later: Offset) -> Bool {
    ancestors.contains { offset < $0.end && $0.end <= later }
  }

  /// Translates the cursor of a cluster that this one has replaced. Returns nil for the cursor of any other cluster.
  ///
  /// The result is before the restore in every shard, so its reader gets a gap. It has no `known`, which could hide that
  /// gap.
  public func translate(_ old: Cursor, for filters: [Filter], into cluster: ClusterID, map: ShardMap) -> Cursor? {
    // An ancestor's ID also continues that of the next older one, so the exact match comes first.
    let ancestor =
      ancestors.first { $0.cluster == old.cluster } ?? ancestors.first { old.cluster.continues($0.cluster) }
    guard old.cluster != cluster, let ancestor, ancestor.shardCount > 0, ancestor.end > .zero else { return nil }
    // Higher offsets are from another restore, and would skip messages of this one.
    let last = Offset(ancestor.end.value - 1)
    let lineages = map.shards(of: filters).map { map.ancestry(of: $0).filter { $0.index < ancestor.shardCount } }
    // Shards that were split off after the backup. This cluster can have the same numbers for other topics. Another
    // restore can have begun with fewer shards than this one, so only the filters tell which numbers mean the same.
    let shared = old.cluster == ancestor.cluster || filters.isEmpty ? nil : Set(lineages.joined())
    func isLost(_ shard: ShardID) -> Bool { shard.index >= ancestor.shardCount || shared?.contains(shard) == false }

    let kept = old.positions.filter { !isLost($0.shard) }
    var cursor = Cursor(cluster: cluster, positions: kept.map { Position($0.shard, min($0.offset, last)) })
    cursor.seen = old.seen
    // If all topics of a reader have moved out of a shard, its cursor names only the child, and the backup does not
    // know whose child that was. But a cursor with several shards leaves out a parent only when the reader has passed
    // the split, and so everything that the backup has of the parent. The highest lost offset is then right for all.
    let lost = old.positions.filter { isLost($0.shard) && $0.offset > .zero }.map(\.offset)
    let parents = Set(lineages.compactMap(\.first)).subtracting(kept.map(\.shard))
    // With more missing shards than children, the cursor was made for other filters.
    if let highest = lost.max(), parents.count <= lost.count {
      for parent in parents { cursor[parent] = min(highest, last) }
    }
    return cursor
  }
}
