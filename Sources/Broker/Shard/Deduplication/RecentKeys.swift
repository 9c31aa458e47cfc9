internal import Core
internal import FeatureKit
internal import ShardAPI

/// The keys of publishers, in the order of their use.
///
/// An owner that has used up its quota loses its own oldest keys. While the table is nearly full, every owner does,
/// which leaves the remaining room for owners that have no key yet. When that room is used up too, the leader refuses
/// their keys; see `evictsAnotherKey`. Without `ShardMemory.protectsKeys`, a full table evicts the oldest of all keys
/// instead.
struct RecentKeys: StateTable {
  typealias Use = IdempotencyKeys.Use

  /// After a pause of ten minutes, all keys have expired at once. Each record removes only this many of them.
  private static let removalsPerRecord = 16

  let limits: IdempotencyKeys.Limits
  private var table = PagedTable<Use>()
  /// All keys form one ring, which begins at `oldest`.
  private var order = Rings()
  private var oldest = 0
  /// The keys of each owner form another.
  private var ownOrder = Rings()
  private var byOwner = PagedTable<(owner: Owner, oldest: Int)>()
  private var quota: Quota
  private var protectsKeys = false

  init(_ bounds: IdempotencyKeys.Limits) {
    limits = bounds
    quota = Quota(count: bounds.count, bytes: bounds.bytes, entryBytes: 64)
  }

  /// Keys beyond the limit are removed when the next one is inserted.
  mutating func limit(to memory: ShardMemory) {
    quota.memory = memory.limit(.keys)
    protectsKeys = memory.protectsKeys
  }

  var count: Int { table.count }
  var memory: Int { quota.usedMemory }

  /// The use of `name` if it is still valid at `now`.
  func use(_ name: [UInt8], at now: WallTime) -> Use? {
    guard let use = name.withUnsafeBytes({ table[$0] }), limits.isValid(use, at: now) else { return nil }
    return use
  }

  private static func owner(of name: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    Owner.split(IdempotencyKeys.parts(of: name).key).owner
  }

  /// Whether `insert` would have to evict the valid key of another owner, after the `pending` keys were inserted.
  func evictsAnotherKey(_ name: UnsafeRawBufferPointer, after pending: Quota.Amount, at now: WallTime) -> Bool {
    let needed = Quota.Amount(count: pending.count + 1, bytes: pending.bytes + name.count)
    guard count > 0, !hasRoomWithoutExpiredKeys(for: needed, at: now) else { return false }
    guard let owner = byOwner[Self.owner(of: name)]?.owner else { return true }
    return !owner.isImplicit && quota.amount(of: owner).bytes < name.count
  }

  /// Whether `needed` fits once the expired keys are removed. It visits only as many of them as it takes.
  private func hasRoomWithoutExpiredKeys(for needed: Quota.Amount, at now: WallTime) -> Bool {
    var rest = needed
    var index = oldest
    var visited = 0
    while !quota.hasRoom(for: rest) {
      guard visited < count, !limits.isValid(table[at: index], at: now) else { return false }
      let length = table.withKey(at: index) { $0.count }
      rest = Quota.Amount(count: rest.count - 1, bytes: rest.bytes - length)
      index = order.next(after: index)
      visited += 1
    }
    return true
  }

  /// Makes room for a key, and adds it.
  mutating func insert(_ name: UnsafeRawBufferPointer, _ use: Use) {
    expire(at: use.time)
    let hasExpiredKeys = isOldestExpired(at: use.time)
    if hasExpiredKeys, let index = table.index(of: name), !limits.isValid(table[at: index], at: use.time) {
      remove(at: index)
    }
    let amount = Quota.Amount(count: 1, bytes: name.count)
    // When other owners fill the table, an owner's quota can drop far below its usage. Enforcing the quota at once
    // would turn the owner's retries into duplicates, so the owner loses only as many keys as the new key needs. While
    // expired keys wait for their removal, the table only seems full, and the owner loses none.
    var freed = 0
    while !hasExpiredKeys, freed < name.count, let own = byOwner[Self.owner(of: name)],
      !quota.isWithinShare(amount, of: own.owner)
        || (protectsKeys && !quota.hasRoom(for: amount, of: own.owner.tier))
    {
      freed += remove(at: own.oldest)
    }
    while count > 0, !quota.hasRoom(for: amount) { remove(at: oldest) }
    add(name, use)
  }

  /// Adds a key and removes none. A known key keeps its first use.
  mutating func add(_ name: UnsafeRawBufferPointer, _ use: Use) {
    let (index, isNew) = table.insert(name, default: use)
    guard isNew else { return }
    let own = byOwner.insert(Self.owner(of: name), default: (Owner(of: IdempotencyKeys.parts(of: name).key), index))
    order.append(toRingOf: oldest)
    ownOrder.append(toRingOf: byOwner[at: own.index].oldest)
    quota.add(Quota.Amount(count: 1, bytes: name.count), for: byOwner[at: own.index].owner)
  }

  /// Removes some of the keys that have expired at the time of a record.
  mutating func expire(at now: WallTime) {
    var removed = 0
    while removed < Self.removalsPerRecord, removeOldest(ifExpiredAt: now) { removed += 1 }
  }

  mutating func removeOldest(ifExpiredAt now: WallTime) -> Bool {
    guard isOldestExpired(at: now) else { return false }
    remove(at: oldest)
    return true
  }

  private func isOldestExpired(at now: WallTime) -> Bool { count > 0 && !limits.isValid(table[at: oldest], at: now) }

  /// Returns the length of the name.
  @discardableResult private mutating func remove(at index: Int) -> Int {
    let length = table.withKey(at: index) { $0.count }
    let own = ownerIndex(ofKeyAt: index)
    quota.remove(Quota.Amount(count: 1, bytes: length), for: byOwner[at: own].owner)
    if ownOrder.next(after: index) == index {
      byOwner.remove(at: own)
    } else if byOwner[at: own].oldest == index {
      byOwner[at: own].oldest = ownOrder.next(after: index)
    }
    if oldest == index { oldest = order.next(after: index) }
    table.remove(at: index)
    order.remove(at: index)
    ownOrder.remove(at: index)
    guard index < count else { return length }
    // The last key has moved to this index.
    if oldest == count { oldest = index }
    let moved = ownerIndex(ofKeyAt: index)
    if byOwner[at: moved].oldest == count { byOwner[at: moved].oldest = index }
    return length
  }

  private func ownerIndex(ofKeyAt index: Int) -> Int {
    guard let own = table.withKey(at: index, { byOwner.index(of: Self.owner(of: $0)) }) else {
      preconditionFailure("a key has no owner")
    }
    return own
  }

  /// Returns the number of removed keys. O(keys).
  mutating func removeAll(where isUnwanted: (UnsafeRawBufferPointer) -> Bool) -> Int {
    var kept = RecentKeys(limits)
    kept.quota.memory = quota.memory
    kept.protectsKeys = protectsKeys
    forEach { name, use in if !isUnwanted(name) { kept.add(name, use) } }
    let removed = count - kept.count
    self = kept
    return removed
  }

  func forEach(_ body: (UnsafeRawBufferPointer, Use) -> Void) {
    var position: Int?
    repeat { position = visitNext(from: position, body) } while position != nil
  }

  /// Visits the key at `position` and returns the position of the next one, or nil at the end. A nil `position` means
  /// the oldest key.
  func visitNext(from position: Int?, _ body: (UnsafeRawBufferPointer, Use) -> Void) -> Int? {
    guard count > 0 else { return nil }
    let index = position ?? oldest
    table.withKey(at: index) { body($0, table[at: index]) }
    let next = order.next(after: index)
    return next == oldest ? nil : next
  }
}

/// Circular lists through the rows of a `PagedTable`, with one element for each of its rows.
private struct Rings {
  private var links = PagedArray<(previous: UInt32, next: UInt32)>()

  func next(after index: Int) -> Int { Int(links[index].next) }

  /// Adds a row at the end of the ring that begins with `first`. If that is the new row itself, it begins a ring.
  mutating func append(toRingOf first: Int) {
    let new = links.count
    links.append((UInt32(new), UInt32(new)))
    link(Int(links[first].previous), new)
    link(new, first)
  }

  /// The last row moves to the index of the removed one.
  mutating func remove(at index: Int) {
    link(Int(links[index].previous), next(after: index))
    links.removeUnordered(at: index)
    guard index < links.count else { return }
    let moved = links[index]
    guard moved.next != links.count else { return link(index, index) }
    link(Int(moved.previous), index)
    link(index, Int(moved.next))
  }

  private mutating func link(_ previous: Int, _ next: Int) {
    links[previous].next = UInt32(next)
    links[next].previous = UInt32(previous)
  }
}
