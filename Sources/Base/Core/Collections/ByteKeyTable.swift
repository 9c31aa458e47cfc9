/// A hash table with byte strings as keys. A lookup reads the key in place and allocates nothing.
///
/// Keys can have a numeric scope, so that one table serves all nodes of a trie. The table uses open addressing with
/// linear probing. Insertion, lookup and removal are expected O(1). Iteration follows the order of insertion until the
/// first removal. A removal moves the last entry to the index of the removed one, so the order never depends on the
/// random key of the hash.
public struct ByteKeyTable<Value> {
  @usableFromInline struct Entry {
    @usableFromInline var scope: UInt32
    @usableFromInline var length: UInt32
    @usableFromInline var start: Int
    @usableFromInline var value: Value

    @usableFromInline init(scope: UInt32, length: UInt32, start: Int, value: Value) {
      self.scope = scope
      self.length = length
      self.start = start
      self.value = value
    }
  }

  /// One slot of the hash table: the entry it refers to, and part of the entry's hash.
  ///
  /// The low 32 bits are the index into `entries` plus one, or 0 for an empty slot. The high 32 bits are the low half
  /// of the entry's hash. Most lookups can skip an entry with another key without reading it.
  @usableFromInline struct Slot {
    @usableFromInline var bits: UInt64

    @inlinable init(hash: UInt64, number: Int) { bits = hash << 32 | UInt64(UInt32(truncatingIfNeeded: number)) }

    @inlinable static var empty: Slot { Slot(hash: 0, number: 0) }

    @inlinable var number: Int { Int(UInt32(truncatingIfNeeded: bits)) }
    @inlinable var hash: UInt64 { bits >> 32 }
    @inlinable var isEmpty: Bool { number == 0 }
  }

  @usableFromInline var entries: [Entry] = []
  @usableFromInline var slots: [Slot] = []
  @usableFromInline var keys: [UInt8] = []
  @usableFromInline var wastedKeyBytes = 0
  /// The last result of `insert`. The next call often has the same key, which then need not be hashed.
  @usableFromInline var lastIndex = 0

  @inlinable public init() {}

  @inlinable public var count: Int { entries.count }
  @inlinable public var isEmpty: Bool { entries.isEmpty }

  @inlinable func slot(of key: UnsafeRawBufferPointer, scope: UInt32, hash: UInt64) -> Int? {
    guard !slots.isEmpty else { return nil }
    let mask = slots.count - 1
    let low = UInt64(UInt32(truncatingIfNeeded: hash))
    var slotIndex = Int(truncatingIfNeeded: hash) & mask
    while true {
      let candidate = slots[slotIndex]
      if candidate.isEmpty { return nil }
      if candidate.hash == low, isEntry(candidate.number - 1, key, scope: scope) { return slotIndex }
      slotIndex = (slotIndex + 1) & mask
    }
  }

  @inlinable @inline(__always) func isEntry(_ index: Int, _ key: UnsafeRawBufferPointer, scope: UInt32) -> Bool {
    entries.withUnsafeBufferPointer { entries in
      // Compare the fields one by one: a copy of the whole entry would retain the objects that its value refers to.
      entries[index].scope == scope && Int(entries[index].length) == key.count && matches(entries[index].start, key)
    }
  }

  @inlinable @inline(__always) func matches(_ start: Int, _ key: UnsafeRawBufferPointer) -> Bool {
    keys.withUnsafeBytes { key.isEqual(to: UnsafeRawBufferPointer(rebasing: $0[start..<start &+ key.count])) }
  }

  /// Returns the index of the entry with this key. It is valid until the next removal.
  @inlinable public func index(of key: UnsafeRawBufferPointer, scope: UInt32 = 0) -> Int? {
    guard !isEmpty, let slotIndex = slot(of: key, scope: scope, hash: KeyedHash.of(key, scope: scope)) else {
      return nil
    }
    return slots[slotIndex].number - 1
  }

  @inlinable public subscript(key: UnsafeRawBufferPointer) -> Value? {
    guard let index = index(of: key) else { return nil }
    return entries[index].value
  }

  /// Accesses the value of the entry at `index`.
  @inlinable public subscript(at index: Int) -> Value {
    get { entries[index].value }
    _modify { yield &entries[index].value }
  }

  @inlinable public func withKey<R>(at index: Int, _ body: (UnsafeRawBufferPointer) -> R) -> R {
    let entry = entries[index]
    return keys.withUnsafeBytes {
      body(UnsafeRawBufferPointer(rebasing: $0[entry.start..<entry.start + Int(entry.length)]))
    }
  }

  @inlinable public func scope(at index: Int) -> UInt32 { entries[index].scope }

  /// Returns the index of the entry with this key. If there is none, it inserts one with `value`.
  @inlinable @discardableResult public mutating func insert(
    _ key: UnsafeRawBufferPointer, scope: UInt32 = 0, default value: @autoclosure () -> Value
  ) -> (index: Int, inserted: Bool) {
    if lastIndex < entries.count, isEntry(lastIndex, key, scope: scope) { return (lastIndex, false) }
    let hash = KeyedHash.of(key, scope: scope)
    lastIndex = slot(of: key, scope: scope, hash: hash).map { slots[$0].number - 1 } ?? entries.count
    if lastIndex < entries.count { return (lastIndex, false) }
    if (entries.count + 1) * 4 > slots.count * 3 { rehash(slotCount: Swift.max(16, slots.count * 2)) }
    let start = keys.count
    keys.append(contentsOf: key.assumingMemoryBound(to: UInt8.self))
    entries.append(Entry(scope: scope, length: UInt32(key.count), start: start, value: value()))
    addSlot(Slot(hash: hash, number: entries.count))
    return (entries.count - 1, true)
  }

  @usableFromInline mutating func addSlot(_ settling: Slot) {
    let mask = slots.count - 1
    var slotIndex = Int(truncatingIfNeeded: settling.hash) & mask
    while !slots[slotIndex].isEmpty { slotIndex = (slotIndex + 1) & mask }
    slots[slotIndex] = settling
  }

  /// Grows or shrinks the table to `newCount` slots.
  ///
  /// A table has fewer than 2³² slots, so the part of the hash that a slot stores is enough to find its new position.
  @usableFromInline mutating func rehash(slotCount newCount: Int) {
    let before = slots
    slots = [Slot](repeating: .empty, count: newCount)
    for slot in before where !slot.isEmpty { addSlot(slot) }
  }

  /// Removes the entry with this key. The last entry moves to its index.
  @discardableResult public mutating func remove(_ key: UnsafeRawBufferPointer, scope: UInt32 = 0) -> Value? {
    guard let slotIndex = slot(of: key, scope: scope, hash: KeyedHash.of(key, scope: scope)) else { return nil }
    let index = slots[slotIndex].number - 1
    clearSlot(slotIndex)
    let removed = entries[index]
    wastedKeyBytes += Int(removed.length)
    let last = entries.count - 1
    if index != last {
      let moved = entries[last]
      let hash = withKey(at: last) { KeyedHash.of($0, scope: moved.scope) }
      let mask = slots.count - 1
      var movedIndex = Int(truncatingIfNeeded: hash) & mask
      while slots[movedIndex].number != last + 1 { movedIndex = (movedIndex + 1) & mask }
      slots[movedIndex] = Slot(hash: hash, number: index + 1)
      entries[index] = moved
    }
    entries.removeLast()
    if wastedKeyBytes > 4096, wastedKeyBytes > keys.count / 2 { compactKeys() }
    if entries.capacity > Self.smallCapacity, entries.count * 8 < entries.capacity { shrink() }
    return removed.value
  }

  /// Removes all entries. Keeps the memory, unless they used only a small part of it.
  @inlinable public mutating func removeAll() {
    guard !isEmpty else { return }
    guard slots.count <= Swift.max(64, count * 16) else { return self = ByteKeyTable() }
    entries.clear()
    keys.clear()
    slots.withUnsafeMutableBufferPointer { $0.update(repeating: .empty) }
    wastedKeyBytes = 0
  }

  /// Tables with up to this many entries keep their memory.
  private static var smallCapacity: Int { 1024 }

  /// Releases memory after most of the entries were removed.
  private mutating func shrink() {
    var kept: [Entry] = []
    kept.reserveCapacity(entries.count * 2)
    kept += entries
    entries = kept
    var slotCount = 16
    while slotCount < entries.count * 2 { slotCount *= 2 }
    rehash(slotCount: slotCount)
  }

  /// Empties a slot and moves later entries of the same run back, so that no tombstones are needed.
  private mutating func clearSlot(_ emptied: Int) {
    let mask = slots.count - 1
    var hole = emptied
    var slotIndex = (hole + 1) & mask
    while !slots[slotIndex].isEmpty {
      let ideal = Int(truncatingIfNeeded: slots[slotIndex].hash) & mask
      if (slotIndex - ideal) & mask >= (slotIndex - hole) & mask {
        slots[hole] = slots[slotIndex]
        hole = slotIndex
      }
      slotIndex = (slotIndex + 1) & mask
    }
    slots[hole] = .empty
  }

  private mutating func compactKeys() {
    var kept: [UInt8] = []
    kept.reserveCapacity(keys.count - wastedKeyBytes)
    for index in entries.indices {
      let start = entries[index].start
      entries[index].start = kept.count
      kept.append(contentsOf: keys[start..<start + Int(entries[index].length)])
    }
    keys = kept
    wastedKeyBytes = 0
  }
}
