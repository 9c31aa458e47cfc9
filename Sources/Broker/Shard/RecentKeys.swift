internal import Core
internal import ShardAPI

/// The keys of publishers, in the order of their use.
///
/// A publish is not refused for its key. An owner that has used its share loses its own oldest keys instead. Only if
/// the table is full nevertheless, the oldest of all keys is removed.
struct RecentKeys {
  typealias Use = IdempotencyKeys.Use

  /// One key in `order`: `u8 is removed, u32 length, u64 offset, i64 time, name`.
  private struct Entry {
    static var headerSize: Int { 21 }

    let bytes: UnsafeRawBufferPointer

    init(at position: Int, in order: UnsafeRawBufferPointer) {
      let length = Int(order.loadUnaligned(fromByteOffset: position + 1, as: UInt32.self))
      bytes = UnsafeRawBufferPointer(rebasing: order[position..<position + Self.headerSize + length])
    }

    var isRemoved: Bool { bytes[0] != 0 }
    var name: UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: bytes[Self.headerSize...]) }
    var use: Use {
      Use(
        offset: Offset(bytes.loadUnaligned(fromByteOffset: 5, as: UInt64.self)),
        time: WallTime(milliseconds: bytes.loadUnaligned(fromByteOffset: 13, as: Int64.self)))
    }
  }

  /// The positions in `order` of the keys of one owner, oldest first. There is at least one.
  private struct OwnKeys {
    let owner: Owner
    var positions = Queue<Int>()
  }

  let limits: IdempotencyKeys.Limits
  private var table = ByteKeyTable<Use>()
  /// The same keys in the order of their use, between removed ones.
  private var order: [UInt8] = []
  /// The position of the oldest key that is not removed.
  private var oldest = 0
  private var byOwner = ByteKeyTable<OwnKeys>()
  private var quota: Quota

  init(_ bounds: IdempotencyKeys.Limits) {
    limits = bounds
    quota = Quota(count: bounds.count, bytes: bounds.bytes, entryBytes: 64)
  }

  /// Keys beyond the limit are removed when the next one is inserted.
  mutating func limit(to memory: ShardMemory) { quota.memory = memory.limit(.keys, for: .keys) }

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

  /// Makes room for a key, and adds it.
  mutating func insert(_ name: UnsafeRawBufferPointer, _ use: Use) {
    expire(at: use.time)
    let owner = Self.owner(of: name)
    let amount = Quota.Amount(count: 1, bytes: name.count)
    // The share shrinks when others fill the table. The owner then replaces its keys, but does not lose more of them.
    var freed = 0
    while freed < name.count, let index = byOwner.index(of: owner),
      !quota.isWithinShare(amount, of: byOwner[at: index].owner)
    {
      freed += remove(at: byOwner[at: index].positions[0])
    }
    while count > 0, !quota.hasRoom(for: amount) { remove(at: oldest) }
    add(name, use)
    if order.count > 2 * (quota.total.bytes + count * Entry.headerSize) + (1 << 16) { compact() }
  }

  /// Adds a key and removes none. A known key keeps its first use.
  mutating func add(_ name: UnsafeRawBufferPointer, _ use: Use) {
    guard table.insert(name, default: use).inserted else { return }
    let index = notePosition(of: name)
    quota.add(Quota.Amount(count: 1, bytes: name.count), for: byOwner[at: index].owner)
    order.append(0)
    withUnsafeBytes(of: UInt32(name.count)) { order.append(contentsOf: $0) }
    withUnsafeBytes(of: use.offset.value) { order.append(contentsOf: $0) }
    withUnsafeBytes(of: use.time.milliseconds) { order.append(contentsOf: $0) }
    order.append(contentsOf: name)
  }

  /// Notes that this key is appended to `order` next. Returns the index of its owner.
  @discardableResult private mutating func notePosition(of name: UnsafeRawBufferPointer) -> Int {
    let index = byOwner.insert(
      Self.owner(of: name), default: OwnKeys(owner: Owner(of: IdempotencyKeys.parts(of: name).key))
    ).index
    byOwner[at: index].positions.append(order.count)
    return index
  }

  /// Removes the keys that have expired at the time of a record. O(removed keys).
  mutating func expire(at now: WallTime) {
    while count > 0, !limits.isValid(order.withUnsafeBytes { Entry(at: oldest, in: $0).use }, at: now) {
      remove(at: oldest)
    }
  }

  /// Removes a key that is the oldest of its owner. Returns the length of its name.
  @discardableResult private mutating func remove(at position: Int) -> Int {
    var length = 0
    order.withUnsafeBytes { bytes in
      let name = Entry(at: position, in: bytes).name
      let owner = Self.owner(of: name)
      guard let index = byOwner.index(of: owner) else { preconditionFailure("a key has no owner") }
      length = name.count
      table.remove(name)
      quota.remove(Quota.Amount(count: 1, bytes: length), for: byOwner[at: index].owner)
      byOwner[at: index].positions.removeFirst()
      if byOwner[at: index].positions.isEmpty { byOwner.remove(owner) }
    }
    order[position] = 1
    while oldest < order.count, order[oldest] != 0 {
      oldest += order.withUnsafeBytes { Entry(at: oldest, in: $0).bytes.count }
    }
    if count == 0 {
      order = []
      oldest = 0
    }
    return length
  }

  /// Frees the memory of removed keys.
  private mutating func compact() {
    let before = order
    var position = oldest
    order = []
    oldest = 0
    byOwner = ByteKeyTable()
    order.reserveCapacity(before.count)
    before.withUnsafeBytes { bytes in
      while position < bytes.count {
        let entry = Entry(at: position, in: bytes)
        position += entry.bytes.count
        guard !entry.isRemoved else { continue }
        notePosition(of: entry.name)
        order.append(contentsOf: entry.bytes)
      }
    }
  }

  /// Returns the number of removed keys. O(keys).
  mutating func removeAll(where isUnwanted: (UnsafeRawBufferPointer) -> Bool) -> Int {
    var kept = RecentKeys(limits)
    kept.quota.memory = quota.memory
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
    let position = position ?? oldest
    guard position < order.count else { return nil }
    return order.withUnsafeBytes { bytes in
      let entry = Entry(at: position, in: bytes)
      if !entry.isRemoved { body(entry.name, entry.use) }
      return position + entry.bytes.count
    }
  }
}
