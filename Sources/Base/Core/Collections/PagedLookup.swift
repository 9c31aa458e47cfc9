/// The hash index of a `PagedTable`: finds the index of a row from the hash of its key.
///
/// One large hash table would have to move all its slots when it grows. So there are many small ones, and the growth
/// divides one of them at a time (linear hashing). Each uses open addressing with linear probing.
@usableFromInline package struct PagedLookup {
  /// A row, and the hash of its key. Most lookups can skip a row with another key without reading it.
  @usableFromInline struct Slot: Equatable {
    @usableFromInline var hash: UInt32
    /// The index of the row plus one, or 0 for an empty slot.
    @usableFromInline var number: UInt32
  }

  @usableFromInline struct Bucket {
    /// The number of slots is a power of two, and at least 25 % of them are empty.
    @usableFromInline var slots: [Slot]
    var count = 0
  }

  /// The average number of rows in a bucket stays between these, unless there is only one.
  private static let averageRows = 32...128

  @usableFromInline var buckets = [Bucket(slotCount: 4)]
  /// Selects as many bits of a hash as the number of the last bucket has.
  @usableFromInline var mask = 0
  private var count = 0

  @usableFromInline package init() {}

  /// The lowest 12 bits of the hash are left for the position in the bucket.
  @inlinable @inline(__always) func bucket(of hash: UInt32) -> Int {
    let number = Int(hash &>> 12) & mask
    return number < buckets.count ? number : number & (mask &>> 1)
  }

  @inlinable @inline(__always) package func row(withHash hash: UInt32, where hasKey: (Int) -> Bool) -> Int? {
    let bucket = bucket(of: hash)
    let last = buckets[bucket].slots.count &- 1
    var position = Int(hash) & last
    while true {
      let slot = buckets[bucket].slots[position]
      if slot.number == 0 { return nil }
      if slot.hash == hash, hasKey(Int(slot.number) &- 1) { return Int(slot.number) &- 1 }
      position = (position &+ 1) & last
    }
  }

  @usableFromInline package mutating func add(_ row: Int, hash: UInt32) {
    buckets[bucket(of: hash)].add(Slot(row, hash))
    count += 1
    guard count > buckets.count * Self.averageRows.upperBound else { return }
    let new = buckets.count
    if new > mask { mask = 2 * mask + 1 }
    let empty = Bucket(slotCount: 2 * Self.averageRows.upperBound)
    buckets.append(empty)
    distribute(exchange(&buckets[new & (mask >> 1)], with: empty))
  }

  @usableFromInline package mutating func remove(_ row: Int, hash: UInt32) {
    buckets[bucket(of: hash)].remove(Slot(row, hash))
    count -= 1
    guard buckets.count > 1, count < buckets.count * Self.averageRows.lowerBound else { return }
    let last = buckets.removeLast()
    if buckets.count - 1 <= mask >> 1 { mask >>= 1 }
    distribute(last)
  }

  @usableFromInline package mutating func move(_ row: Int, to other: Int, hash: UInt32) {
    let bucket = bucket(of: hash)
    let position = buckets[bucket].position(of: Slot(row, hash))
    buckets[bucket].slots[position] = Slot(other, hash)
  }

  private mutating func distribute(_ old: Bucket) {
    for slot in old.slots where slot.number != 0 { buckets[bucket(of: slot.hash)].add(slot) }
  }
}

extension PagedLookup.Slot {
  fileprivate static var empty: Self { Self(hash: 0, number: 0) }

  fileprivate init(_ row: Int, _ hash: UInt32) { self.init(hash: hash, number: UInt32(row + 1)) }
}

extension PagedLookup.Bucket {
  fileprivate init(slotCount: Int) { self.init(slots: Array(repeating: .empty, count: slotCount)) }

  /// Probes from the slot's home position, and returns the first position that holds this slot or is empty.
  fileprivate func position(of slot: PagedLookup.Slot) -> Int {
    let last = slots.count - 1
    var position = Int(slot.hash) & last
    while slots[position] != slot, slots[position].number != 0 { position = (position + 1) & last }
    return position
  }

  fileprivate mutating func add(_ slot: PagedLookup.Slot) {
    count += 1
    if count * 4 > slots.count * 3 {
      let before = slots
      slots = Array(repeating: .empty, count: 2 * before.count)
      for old in before where old.number != 0 { slots[position(of: old)] = old }
    }
    slots[position(of: slot)] = slot
  }

  /// Moves later slots of the same run back, so that no tombstones are needed.
  fileprivate mutating func remove(_ slot: PagedLookup.Slot) {
    count -= 1
    let last = slots.count - 1
    var hole = position(of: slot)
    var next = (hole + 1) & last
    while slots[next].number != 0 {
      if (next - Int(slots[next].hash)) & last >= (next - hole) & last {
        slots[hole] = slots[next]
        hole = next
      }
      next = (next + 1) & last
    }
    slots[hole] = .empty
  }
}
