/// Identifies one element of a `SlotTable`. Keys are not reused when their slot is.
public struct SlotKey: Hashable, Sendable {
  public let index: UInt32
  public let generation: UInt32

  @inlinable public init(index: UInt32, generation: UInt32) {
    self.index = index
    self.generation = generation
  }

  /// Generations have 24 bits, as in a `PollToken`.
  @inlinable public static var generationMask: UInt32 { 0xff_ffff }
}

/// Stores elements in numbered slots, which are reused. Each use has a new generation, so the key of a removed element
/// finds nothing.
///
/// Insertion, removal and lookup are O(1). The most recently freed slot is used first, because it is probably still in
/// the CPU cache.
public struct SlotTable<Element>: ~Copyable {
  @usableFromInline var elements: [Element?] = []
  @usableFromInline var generations: [UInt32] = []
  @usableFromInline var freeIndices: [UInt32] = []

  public init() {}

  /// Returns the key of the element that is currently at `index`.
  @inlinable public func key(at index: UInt32) -> SlotKey? {
    guard Int(index) < elements.count, elements[Int(index)] != nil else { return nil }
    return SlotKey(index: index, generation: generations[Int(index)])
  }

  @inlinable public var count: Int { elements.count - freeIndices.count }
  @inlinable public var isEmpty: Bool { count == 0 }
  /// The number of slots, including the free ones.
  @inlinable public var slotCount: Int { elements.count }

  /// Inserts an element into a free slot and returns its key.
  @inlinable public mutating func insert(_ element: Element) -> SlotKey {
    insert { _ in element }
  }

  /// Inserts an element that needs to know its own key.
  @inlinable public mutating func insert(making element: (SlotKey) -> Element) -> SlotKey {
    if let index = freeIndices.popLast() {
      let key = SlotKey(index: index, generation: generations[Int(index)])
      elements[Int(index)] = element(key)
      return key
    }
    precondition(elements.count < UInt32.max, "too many slots")
    let key = SlotKey(index: UInt32(elements.count), generation: 0)
    elements.append(element(key))
    generations.append(0)
    return key
  }

  /// Whether the element with this key still exists.
  @inlinable public func contains(_ key: SlotKey) -> Bool {
    let index = Int(key.index)
    return index < generations.count && generations[index] == key.generation && elements[index] != nil
  }

  /// The element with this key, or nil if it was removed, even if its slot is used again.
  @inlinable public subscript(_ key: SlotKey) -> Element? {
    let index = Int(key.index)
    guard index < generations.count, generations[index] == key.generation else { return nil }
    return elements[index]
  }

  /// The element that is currently in this slot.
  @inlinable public subscript(slot index: Int) -> Element? { elements[index] }

  /// Modifies the element in place. Returns nil if it was removed.
  @inlinable public mutating func update<Result>(_ key: SlotKey, _ change: (inout Element) -> Result) -> Result? {
    guard contains(key) else { return nil }
    return change(&elements[Int(key.index)]!)
  }

  /// Removes and returns the element. Its key becomes invalid.
  @discardableResult
  @inlinable public mutating func remove(_ key: SlotKey) -> Element? {
    guard contains(key) else { return nil }
    let index = Int(key.index)
    generations[index] = (generations[index] &+ 1) & SlotKey.generationMask
    freeIndices.append(key.index)
    return elements[index].take()
  }

  /// A copy of the keys of all elements, in the order of their slots. Elements can be inserted and removed while you
  /// iterate over it. O(n).
  public var keys: [SlotKey] {
    elements.indices.compactMap { index in
      elements[index] == nil ? nil : SlotKey(index: UInt32(index), generation: generations[index])
    }
  }
}
