public import Core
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

/// The groups of one shard.
public struct GroupTable {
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

  /// Creates a group that starts after the entry at `offset`. An existing group keeps its progress; only `updated` changes.
  mutating func open(_ group: GroupName, at offset: Offset, _ time: WallTime) -> CommandOutcome {
    if byName[group] != nil {
      byName[group]!.updated = time
      return .done
    }
    let owner = Owner(of: group.name)
    guard quota.allows(Quota.Amount(count: 1), for: owner) else { return .refused(.quotaExceeded) }
    quota.add(Quota.Amount(count: 1), for: owner)
    byName[group] = GroupProgress(group: group, cursor: offset, created: time, updated: time)
    return .done
  }

  /// Marks `ranges`, which must be in order, as done. Has no effect if the group no longer exists.
  mutating func acknowledge(_ group: GroupName, _ ranges: [OffsetRange], _ time: WallTime) -> CommandOutcome {
    guard var progress = byName[group] else { return .done }
    guard progress.markDone(ranges) else { return .refused(.overloaded) }
    progress.updated = time
    byName[group] = progress
    return .done
  }

  /// Assigns messages to a session. Refused if another session has received one of them.
  mutating func claim(_ group: GroupName, by session: UInt64, _ offsets: [Offset]) -> CommandOutcome {
    guard byName[group] != nil else { return .done }
    return byName[group]!.claim(offsets, by: session) ? .done : .refused(.sessionLost)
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

  mutating func restore(_ progress: GroupProgress) -> Bool {
    quota.add(Quota.Amount(count: 1), for: Owner(of: progress.group.name))
    return count < GroupLimits.perShard && progress.isValid && byName.updateValue(progress, forKey: progress.group) == nil
  }
}

extension GroupProgress {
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
