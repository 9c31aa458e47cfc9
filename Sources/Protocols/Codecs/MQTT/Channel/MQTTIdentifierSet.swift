import Core

/// A set of packet identifiers that uses two to four bytes for each. It is a hash table with linear probing, in which 0
/// marks an empty slot, because 0 is not a valid identifier. All operations are O(1) on average.
struct MQTTIdentifierSet {
  private var slots: [UInt16] = []
  private(set) var count = 0

  var isEmpty: Bool { count == 0 }

  func contains(_ identifier: UInt16) -> Bool {
    count > 0 && slots[slot(of: identifier)] != 0
  }

  /// Returns false if the set already contains the identifier.
  @discardableResult mutating func insert(_ identifier: UInt16) -> Bool {
    precondition(identifier != 0, "0 is not a valid packet identifier")
    if (count + 1) * 4 > slots.count * 3 { grow() }
    let index = slot(of: identifier)
    guard slots[index] == 0 else { return false }
    slots[index] = identifier
    count += 1
    return true
  }

  /// Returns false if the set does not contain the identifier.
  @discardableResult mutating func remove(_ identifier: UInt16) -> Bool {
    guard count > 0 else { return false }
    var hole = slot(of: identifier)
    guard slots[hole] != 0 else { return false }
    let mask = slots.count - 1
    var index = (hole + 1) & mask
    // Moves later identifiers of the same run back, so that no tombstones are necessary.
    while slots[index] != 0 {
      if (index - preferredSlot(slots[index])) & mask >= (index - hole) & mask {
        slots[hole] = slots[index]
        hole = index
      }
      index = (index + 1) & mask
    }
    slots[hole] = 0
    count -= 1
    return true
  }

  /// The identifiers in ascending order. O(n log n).
  var sorted: [UInt16] { slots.filter { $0 != 0 }.sorted() }

  /// Returns the slot that contains the identifier, or the empty slot where it belongs.
  private func slot(of identifier: UInt16) -> Int {
    let mask = slots.count - 1
    var index = preferredSlot(identifier)
    while slots[index] != 0, slots[index] != identifier { index = (index + 1) & mask }
    return index
  }

  /// Returns the slot where the search for an identifier begins.
  ///
  /// Clients choose the identifiers. Those that form one long run in neighbouring slots would make each search slow.
  private func preferredSlot(_ identifier: UInt16) -> Int {
    Int(truncatingIfNeeded: KeyedHash.of(UInt64(identifier))) & (slots.count - 1)
  }

  private mutating func grow() {
    let before = slots
    slots = [UInt16](repeating: 0, count: max(16, before.count * 2))
    for identifier in before where identifier != 0 { slots[slot(of: identifier)] = identifier }
  }
}
