internal import Core

/// A list that usually has one element and is filled again and again. The first element is stored in place, so using it touches no other memory.
/// Unlike `CompactList`, it keeps the memory of the other elements.
struct ShortList<Element>: RandomAccessCollection, MutableCollection {
  /// The memory for more elements is freed when the list is short again.
  private static var keptCapacity: Int { 2048 }

  private var head: Element?
  private var tail: [Element] = []
  private(set) var endIndex = 0

  var startIndex: Int { 0 }
  var count: Int { endIndex }

  subscript(index: Int) -> Element {
    @inline(__always) get { index == 0 ? head! : tail[index - 1] }
    @inline(__always) _modify { if index == 0 { yield &head! } else { yield &tail[index - 1] } }
  }

  @inline(__always) mutating func append(_ element: Element) {
    if endIndex == 0 { head = element } else { tail.append(element) }
    endIndex += 1
  }

  mutating func removeFirst(_ removed: Int) {
    precondition(removed >= 0 && removed <= count, "the list has fewer elements")
    guard removed > 0 else { return }
    head = removed < count ? self[removed] : nil
    endIndex -= removed
    if count > 1 { tail.removeFirst(removed) } else { clearTail() }
  }

  @inline(__always) mutating func removeAll() {
    if count > 1 { clearTail() }
    (head, endIndex) = (nil, 0)
  }

  private mutating func clearTail() { tail.removeAll(keepingCapacity: tail.capacity <= Self.keptCapacity) }

  /// See `Array.lowerBound`.
  func lowerBound(_ isBelow: (Element) -> Bool) -> Int { head.map(isBelow) == true ? 1 + tail.lowerBound(isBelow) : 0 }
}
