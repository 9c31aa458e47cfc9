public import Core
public import FeatureKit
public import Feeds

/// The progress of one group in a shard. A group is the members of a shared subscription.
public struct GroupProgress: Sendable, Hashable {
  public let group: GroupName
  /// All messages up to this offset are done: acknowledged, expired, or not matched by the group's filter.
  public internal(set) var cursor: Offset
  /// Ranges that are done after a message that is not. They are in order and touch neither each other nor the cursor.
  public internal(set) var doneRanges: [OffsetRange] = []
  public let created: WallTime
  public internal(set) var updated: WallTime
  /// How many seconds the group remains without members: the longest expiry interval of its sessions, or 0 if all end with their connections.
  public internal(set) var expiry: UInt32 = 0
  /// The sessions that have received messages with QoS 2, sorted by offset.
  public internal(set) var claims: [GroupClaim] = []

  /// The session that has claimed the message at `offset`. O(log claims).
  public func owner(of offset: Offset) -> UInt64? {
    let index = claims.lowerBound { $0.offset < offset }
    return index < claims.count && claims[index].offset == offset ? claims[index].session : nil
  }

  /// Whether the message at `offset` needs no further delivery. O(log ranges).
  public func isDone(_ offset: Offset) -> Bool {
    if offset <= cursor { return true }
    let next = doneRanges.lowerBound { $0.first <= offset }
    return next > 0 && doneRanges[next - 1].last >= offset
  }
}

/// A message of a group, and the session that has received it. No other session may receive it.
public struct GroupClaim: Sendable, Hashable {
  public let offset: Offset
  public let session: UInt64
}

/// A change to the groups of a shard.
public enum GroupCommand: Sendable, Hashable {
  /// Creates the group, starting after this entry, if it does not exist.
  case open(GroupName)
  /// Marks messages of the group as done. The ranges must be in order.
  case acknowledge(GroupName, [OffsetRange])
  /// Assigns messages to the session that will receive them with QoS 2. Refused if another session has received one of them.
  case claim(GroupName, session: UInt64, [Offset])
  case close(GroupName)
  /// Keeps the group without members for at least this many seconds, because one of its sessions lasts that long.
  case extendExpiry(GroupName, seconds: UInt32)
}

/// The groups of one shard.
public struct GroupTable: FeatureTable {
  public static let feature = FeatureTag.sharedSubscriptions

  /// Not ordered: `all` sorts.
  private var byName: [GroupName: GroupProgress] = [:]
  private var quota = Quota(count: GroupLimits.perShard)

  public init() {}

  public var count: Int { byName.count }
  public subscript(group: GroupName) -> GroupProgress? { byName[group] }

  /// Sorted by filter and name, so that the order is the same on all replicas.
  public var all: [GroupProgress] {
    byName.values.sorted { a, b in
      a.group.filter.bytes == b.group.filter.bytes ? a.group.name.precedes(b.group.name) : a.group.filter.bytes.precedes(b.group.filter.bytes)
    }
  }

  public mutating func apply(_ command: GroupCommand, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {
    switch command {
    case .open(let group): open(group, at: offset, time)
    case .acknowledge(let group, let ranges): acknowledge(group, ranges, time)
    case .claim(let group, let session, let offsets): claim(group, by: session, offsets)
    case .close(let group): .success(close(group))
    case .extendExpiry(let group, let seconds): .success(extendExpiry(group, to: seconds))
    }
  }

  /// Creates a group that starts after the entry at `offset`. An existing group keeps its progress; only `updated` changes.
  mutating func open(_ group: GroupName, at offset: Offset, _ time: WallTime) -> Result<Void, ShardError> {
    if byName[group] != nil {
      byName[group]!.updated = time
      return .success(())
    }
    let owner = Owner(of: group.name)
    guard quota.allows(Quota.Amount(count: 1), for: owner) else { return .failure(.quotaExceeded) }
    quota.add(Quota.Amount(count: 1), for: owner)
    byName[group] = GroupProgress(group: group, cursor: offset, created: time, updated: time)
    return .success(())
  }

  /// Marks `ranges`, which must be in order, as done. Has no effect if the group no longer exists.
  mutating func acknowledge(_ group: GroupName, _ ranges: [OffsetRange], _ time: WallTime) -> Result<Void, ShardError> {
    guard var progress = byName[group] else { return .success(()) }
    guard progress.markDone(ranges) else { return .failure(.overloaded) }
    progress.updated = time
    byName[group] = progress
    return .success(())
  }

  /// Assigns messages to a session. Refused if another session has received one of them.
  mutating func claim(_ group: GroupName, by session: UInt64, _ offsets: [Offset]) -> Result<Void, ShardError> {
    guard byName[group] != nil else { return .success(()) }
    return byName[group]!.claim(offsets, by: session) ? .success(()) : .failure(.claimedByOther)
  }

  mutating func extendExpiry(_ group: GroupName, to seconds: UInt32) {
    guard let progress = byName[group] else { return }
    byName[group]!.expiry = max(progress.expiry, seconds)
  }

  mutating func close(_ group: GroupName) {
    if byName.removeValue(forKey: group) != nil { quota.remove(Quota.Amount(count: 1), for: Owner(of: group.name)) }
  }

  /// Groups without acknowledgements and joins since `time`, in the same order on all replicas.
  public func idle(since time: WallTime) -> [GroupProgress] {
    byName.values.contains { $0.updated < time } ? all.filter { $0.updated < time } : []
  }

  public func list(into listing: inout OwnedListing) {
    for progress in all { progress.group.name.withUnsafeBytes { listing.offer($0, topic: progress.group.filter.bytes) } }
  }

  public mutating func remove(_ selection: OwnedSelection) -> (count: Int, removal: [GroupName]) {
    let names = all.map(\.group).filter { $0.name.withUnsafeBytes { selection.contains($0) } }
    for name in names { close(name) }
    return (names.count, names)
  }

  public func snapshot() -> (count: Int, item: (Int) -> GroupProgress) { (count, { [all] in all[$0] }) }

  public mutating func restore(_ progress: GroupProgress) -> Bool {
    quota.add(Quota.Amount(count: 1), for: Owner(of: progress.group.name))
    return count < GroupLimits.perShard && progress.isValid && byName.updateValue(progress, forKey: progress.group) == nil
  }
}

extension GroupProgress {
  /// The same group at another offset, in a log where nothing else of its progress applies.
  public func moved(to cursor: Offset) -> GroupProgress {
    GroupProgress(group: group, cursor: cursor, created: created, updated: updated, expiry: expiry)
  }

  fileprivate mutating func claim(_ offsets: [Offset], by session: UInt64) -> Bool {
    guard offsets.allSatisfy({ owner(of: $0) ?? session == session }) else { return false }
    for offset in offsets {
      let index = claims.lowerBound { $0.offset < offset }
      if index == claims.count || claims[index].offset != offset { claims.insert(GroupClaim(offset: offset, session: session), at: index) }
    }
    if claims.count > GroupLimits.claims { claims.removeFirst(claims.count - GroupLimits.claims * 3 / 4) }
    return true
  }

  /// Marks ranges as done. Returns false and changes nothing if the result exceeds `GroupLimits.doneRanges`. O(ranges).
  fileprivate mutating func markDone(_ ranges: [OffsetRange]) -> Bool {
    var merged: [OffsetRange] = []
    merged.reserveCapacity(doneRanges.count + ranges.count)
    var (old, new) = (0, 0)
    var reached = cursor
    while old < doneRanges.count || new < ranges.count {
      let next: OffsetRange
      if new == ranges.count || (old < doneRanges.count && doneRanges[old].first <= ranges[new].first) {
        next = doneRanges[old]
        old += 1
      } else {
        next = ranges[new]
        new += 1
      }
      if merged.isEmpty, next.first <= reached.next {
        reached = max(reached, next.last)
      } else if let last = merged.last, next.first <= last.last.next {
        merged[merged.count - 1].last = max(last.last, next.last)
      } else {
        merged.append(next)
      }
    }
    guard merged.count <= GroupLimits.doneRanges else { return false }
    cursor = reached
    doneRanges = merged
    return true
  }

  fileprivate var isValid: Bool {
    var end = cursor
    for range in doneRanges {
      guard range.first > end.next, range.last >= range.first else { return false }
      end = range.last
    }
    return doneRanges.count <= GroupLimits.doneRanges && claims.count <= GroupLimits.claims
      && zip(claims, claims.dropFirst()).allSatisfy { $0.offset < $1.offset }
  }
}
