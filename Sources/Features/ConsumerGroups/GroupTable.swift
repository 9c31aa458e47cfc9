public import Core
public import FeatureKit
public import ShardAPI

/// The progress of one group in a shard. A group is the members of a shared subscription.
public struct GroupProgress: Sendable, Hashable {
  public let group: GroupName
  /// All messages up to this offset are done: acknowledged, expired, or not matched by the group's filter.
  public internal(set) var cursor: Offset
  /// Ranges that are done after a message that is not. They are in order and touch neither each other nor the cursor.
  public internal(set) var doneRanges: [OffsetRange] = []
  public let created: WallTime
  public internal(set) var updated: WallTime
  /// How many seconds the group remains without members: the longest expiry interval of its sessions, or 0 if all end
  /// with their connections.
  public internal(set) var expiry: UInt32 = 0
  /// The sessions that have received messages with QoS 2, sorted by offset.
  public internal(set) var claims: [GroupClaim] = []
  /// The entry that has last chosen the cursor. What was deleted before it is no gap; see `Cursor.known`.
  var known = Offset.zero
  public internal(set) var anonymousAccount: AccountID?
  /// The unfinished jobs that a worker has failed or released, sorted by offset.
  public internal(set) var retries: [StoredRetry] = []

  /// What the group counts towards its owner's quota of jobs while the leader has no other state of it.
  var storedJobs: Int { max(doneRanges.count, retries.count) }

  /// The session that has claimed the message at `offset`. O(log claims).
  public func owner(of offset: Offset) -> UInt64? {
    let index = claims.lowerBound { $0.offset < offset }
    return index < claims.count && claims[index].offset == offset ? claims[index].session : nil
  }

  /// Whether the message at `offset` needs no further delivery. O(log ranges).
  public func isDone(_ offset: Offset) -> Bool { endOfDoneRange(around: offset) != nil }

  /// Nil if the message at `offset` is not done.
  func endOfDoneRange(around offset: Offset) -> Offset? {
    if offset <= cursor { return cursor }
    let next = doneRanges.lowerBound { $0.first <= offset }
    return next > 0 && doneRanges[next - 1].last >= offset ? doneRanges[next - 1].last : nil
  }
}

/// What the next leader must know about a job that will be delivered again. The fields are those of `GroupJob`.
public struct StoredRetry: Sendable, Hashable {
  let offset: Offset
  /// The attempt begins at this time of the shard's clock, or later.
  let due: WallTime
  let attempt: UInt16
  let releases: UInt16
  let wasRetried: Bool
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
  /// Written by release 0.6.0: `markDone` with a lower limit.
  case acknowledge(GroupName, [OffsetRange])
  /// Assigns messages to the session that will receive them with QoS 2. Refused if another session has received one of
  /// them.
  case claim(GroupName, session: UInt64, [Offset])
  case close(GroupName)
  /// Keeps the group without members for at least this many seconds, because one of its sessions lasts that long.
  case extendExpiry(GroupName, seconds: UInt32)
  /// Everything up to the offset is done, and nothing after it.
  case reset(GroupName, Offset)
  /// Written by release 0.6.0: `markUndone` with a lower limit.
  case reopen(GroupName, Offset)
  /// Creates the group, starting after the offset, if it does not exist.
  case create(GroupName, after: Offset)
  /// Marks messages of the group as done. The ranges must be in order.
  case markDone(GroupName, [OffsetRange])
  /// The message at the offset is no longer done.
  case markUndone(GroupName, Offset)
  /// Adds or replaces the retries of jobs that are not done. They must be in order.
  case storeRetries(GroupName, [StoredRetry])
  /// Removes the retries up to the offset, because their messages have expired.
  case forgetRetries(GroupName, upTo: Offset)
}

/// The groups of one shard.
public struct GroupTable: RowTable {
  public typealias Item = GroupProgress

  public static let feature = FeatureTag.sharedSubscriptions

  public var rows = Rows<GroupProgress>()

  public init() {}

  /// Only `open` and `create` have an effect on a group that does not exist.
  public mutating func apply(_ command: GroupCommand, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {
    switch command {
    case .open(let group):
      if rows[group] == nil {
        return rows.insert(
          GroupProgress(
            group: group, cursor: offset, created: time, updated: time, anonymousAccount: rows.anonymousAccount)
        ).map { _ in }
      }
      rows.update(group) { $0.updated = time }
    case .create(let group, let cursor):
      guard rows[group] == nil else { break }
      return rows.insert(
        GroupProgress(
          group: group, cursor: min(cursor, offset), created: time, updated: time, known: offset,
          anonymousAccount: rows.anonymousAccount)
      ).map { _ in }
    case .markDone(let group, let ranges): return markDone(ranges, of: group, at: time, limit: GroupLimits.doneRanges)
    case .acknowledge(let group, let ranges):
      return markDone(ranges, of: group, at: time, limit: GroupLimits.doneRangesOfFirstFormat)
    case .claim(let group, let session, let offsets):
      if rows.update(group, { $0.claim(offsets, by: session) }) == false { return .failure(.claimedByOther) }
    case .markUndone(let group, let offset): return markUndone(offset, of: group, limit: GroupLimits.doneRanges)
    case .reopen(let group, let offset):
      return markUndone(offset, of: group, limit: GroupLimits.doneRangesOfFirstFormat)
    case .storeRetries(let group, let retries):
      if rows.update(group, { $0.store(retries) }) == false { return .failure(.overloaded) }
    case .forgetRetries(let group, let last): rows.update(group) { $0.retries.removeAll { $0.offset <= last } }
    case .close(let group): rows.remove(group)
    case .extendExpiry(let group, let seconds): rows.update(group) { $0.expiry = max($0.expiry, seconds) }
    case .reset(let group, let cursor):
      rows.update(group) { progress in
        progress = progress.moved(to: min(cursor, offset))
        progress.known = offset
        progress.updated = time
      }
    }
    return .success(())
  }

  private mutating func markDone(_ ranges: [OffsetRange], of group: GroupName, at time: WallTime, limit: Int)
    -> Result<Void, ShardError>
  {
    rows.update(group) { $0.markDone(ranges, at: time, limit: limit) } == false ? .failure(.overloaded) : .success(())
  }

  private mutating func markUndone(_ offset: Offset, of group: GroupName, limit: Int) -> Result<Void, ShardError> {
    guard let fits = rows.update(group, { $0.markUndone(offset, limit: limit) }) else { return .failure(.noSuchGroup) }
    return fits ? .success(()) : .failure(.overloaded)
  }

  /// Both halves can keep a group. Each finds only its own messages in the shared history, and passes over the others.
  public mutating func keep(_ half: ShardHalf) { rows.keep { half.overlaps($0.group.filter) } }

  public mutating func restore(_ progress: GroupProgress) -> Bool {
    count < GroupLimits.perShard && progress.isValid && rows.restore(progress)
  }
}

extension GroupProgress: Row {
  public static var quota: Quota { Quota(count: GroupLimits.perShard, entryBytes: 4 << 10) }

  public var key: GroupName { group }
  public var label: (name: Bytes, topic: Bytes) { (group.name, group.filter.bytes) }

  /// The same group at another offset, where nothing else of its progress applies.
  public func moved(to cursor: Offset) -> GroupProgress {
    GroupProgress(
      group: group, cursor: cursor, created: created, updated: updated, expiry: expiry,
      anonymousAccount: anonymousAccount)
  }

  fileprivate mutating func claim(_ offsets: [Offset], by session: UInt64) -> Bool {
    guard offsets.allSatisfy({ (owner(of: $0) ?? session) == session }) else { return false }
    for offset in offsets {
      let index = claims.lowerBound { $0.offset < offset }
      if index == claims.count || claims[index].offset != offset {
        claims.insert(GroupClaim(offset: offset, session: session), at: index)
      }
    }
    if claims.count > GroupLimits.claims { claims.removeFirst(claims.count - GroupLimits.claims * 3 / 4) }
    return true
  }

  /// Returns false and changes nothing if the result could have more than `limit` ranges. O(ranges).
  fileprivate mutating func markUndone(_ offset: Offset, limit: Int) -> Bool {
    guard offset > .zero, isDone(offset) else {
      // The job's acknowledgement was not stored yet. The job begins with its first attempt all the same.
      retries.removeSubrange(indicesOfRetries(from: offset, to: offset))
      return true
    }
    guard doneRanges.count < limit else { return false }
    let before = Offset(offset.value - 1)
    if offset <= cursor {
      doneRanges.insert(OffsetRange(first: offset, last: cursor), at: 0)
      cursor = before
    }
    let index = doneRanges.lowerBound { $0.last < offset }
    let range = doneRanges[index]
    doneRanges.replaceSubrange(
      index...index,
      with: (range.first < offset ? [OffsetRange(first: range.first, last: before)] : [])
        + (offset < range.last ? [OffsetRange(first: offset.next, last: range.last)] : []))
    return true
  }

  /// Marks ranges as done. Returns false and changes nothing if the result has more than `limit` ranges.
  ///
  /// Only the old ranges that lie among the new ones are merged. So the acknowledgement of a new job does not pay for
  /// the thousands of ranges between older jobs that wait for a retry.
  fileprivate mutating func markDone(_ ranges: [OffsetRange], at time: WallTime, limit: Int) -> Bool {
    let start = ranges.first.map { lowest in doneRanges.lowerBound { $0.last.next < lowest.first } } ?? 0
    let end = ranges.last.map { highest in doneRanges.lowerBound { $0.first <= highest.last.next } } ?? 0
    var merged: [OffsetRange] = []
    var old = start
    var new = 0
    var reached = cursor
    while old < end || new < ranges.count {
      let next: OffsetRange
      if new == ranges.count || (old < end && doneRanges[old].first <= ranges[new].first) {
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
    guard doneRanges.count - (end - start) + merged.count <= limit else { return false }
    cursor = reached
    doneRanges.replaceSubrange(start..<end, with: merged)
    updated = time
    if let first = ranges.first?.first, let last = ranges.last?.last { removeDoneRetries(from: first, to: last) }
    return true
  }

  private func indicesOfRetries(from first: Offset, to last: Offset) -> Range<Int> {
    retries.lowerBound { $0.offset < first }..<retries.lowerBound { $0.offset <= last }
  }

  private mutating func removeDoneRetries(from first: Offset, to last: Offset) {
    let indices = indicesOfRetries(from: first, to: last)
    guard !indices.isEmpty else { return }
    let kept = retries[indices].filter { !isDone($0.offset) }
    retries.replaceSubrange(indices, with: kept)
    if retries.isEmpty { retries = [] }
  }

  /// Returns false and changes nothing if the group would have too many retries.
  fileprivate mutating func store(_ changed: [StoredRetry]) -> Bool {
    let unfinished = changed.filter { !isDone($0.offset) }
    guard let first = unfinished.first?.offset, let last = unfinished.last?.offset else { return true }
    let indices = indicesOfRetries(from: first, to: last)
    var merged: [StoredRetry] = []
    var old = indices.lowerBound
    for retry in unfinished {
      while old < indices.upperBound, retries[old].offset <= retry.offset {
        if retries[old].offset < retry.offset { merged.append(retries[old]) }
        old += 1
      }
      merged.append(retry)
    }
    guard retries.count - indices.count + merged.count <= GroupLimits.retries else { return false }
    retries.replaceSubrange(indices, with: merged)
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
      && !retries.contains { isDone($0.offset) }
  }
}
