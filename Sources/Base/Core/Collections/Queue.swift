/// A first-in, first-out queue that can also be shortened at its end. It frees its memory when it empties after a peak.
/// Operations at its ends are amortized O(1).
public struct Queue<Element> {
  /// A ring. The number of slots is 0 or a power of two.
  @usableFromInline var slots: [Element?] = []
  /// The slot of the first element.
  @usableFromInline var head = 0
  @usableFromInline var used = 0

  /// An empty queue keeps room for this many elements.
  @inlinable static var keptCapacity: Int { 1024 }

  @inlinable public init() {}

  @inlinable public var count: Int { used }
  @inlinable public var isEmpty: Bool { used == 0 }
  @inlinable public var first: Element? { isEmpty ? nil : self[0] }
  @inlinable public var last: Element? { isEmpty ? nil : self[used - 1] }

  @inlinable @inline(__always) func slot(_ index: Int) -> Int {
    precondition(index >= 0 && index < used, "the queue has no such element")
    return (head &+ index) & (slots.count &- 1)
  }

  /// The element at `index`, counted from the first one.
  @inlinable public subscript(index: Int) -> Element {
    @inline(__always) get { slots[slot(index)].unsafelyUnwrapped }
    @inline(__always) _modify { yield &slots[slot(index)]! }
  }

  @inlinable @inline(__always) public mutating func append(_ element: consuming Element) {
    if used == slots.count { grow() }
    used += 1
    slots[slot(used - 1)] = element
  }

  @inlinable @inline(never) mutating func grow() {
    var larger = [Element?](repeating: nil, count: Swift.max(1, slots.count * 2))
    for index in 0..<used { larger[index] = slots[slot(index)].take() }
    slots = larger
    head = 0
  }

  @inlinable @discardableResult @inline(always) public mutating func removeFirst() -> Element {
    let element = slots[slot(0)].take()
    head = (head &+ 1) & (slots.count &- 1)
    shorten()
    return element.unsafelyUnwrapped
  }

  @inlinable @discardableResult public mutating func removeLast() -> Element {
    let element = slots[slot(used - 1)].take()
    shorten()
    return element.unsafelyUnwrapped
  }

  /// O(index).
  @inlinable @discardableResult public mutating func remove(at index: Int) -> Element {
    for later in stride(from: index, to: 0, by: -1) { slots.swapAt(slot(later), slot(later - 1)) }
    return removeFirst()
  }

  /// Moves the elements before `index` or those after it, whichever are fewer.
  @inlinable public mutating func insert(_ element: Element, at index: Int) {
    append(element)
    if index < used / 2 {
      let front = (head &- 1) & (slots.count &- 1)
      slots.swapAt(slot(used - 1), front)
      head = front
      for earlier in 0..<index { slots.swapAt(slot(earlier), slot(earlier + 1)) }
    } else {
      for later in stride(from: used - 1, to: index, by: -1) { slots.swapAt(slot(later), slot(later - 1)) }
    }
  }

  @inlinable @inline(__always) mutating func shorten() {
    used -= 1
    guard used == 0 else { return }
    head = 0
    if slots.count > Self.keptCapacity { slots = [] }
  }

  /// Returns the index of the first element for which `isBefore` is false. The others must come first. O(log n).
  @inlinable @inline(__always) public func lowerBound(_ isBefore: (Element) -> Bool) -> Int {
    var low = 0
    var high = used
    while low < high {
      let middle = (low + high) / 2
      if isBefore(self[middle]) { low = middle + 1 } else { high = middle }
    }
    return low
  }

  /// Changes all elements in order, and keeps those for which `change` returns true.
  @inlinable public mutating func keep(_ change: (inout Element) -> Bool) {
    for _ in 0..<used {
      var element = removeFirst()
      if change(&element) { append(element) }
    }
  }

  @inlinable public mutating func removeAll() { self = Queue() }
}

extension Queue: Sendable where Element: Sendable {}
