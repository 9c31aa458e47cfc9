/// Returns its smallest element first. Adding and removing take logarithmic time, because the elements form a binary
/// heap.
public struct PriorityQueue<Element: Comparable> {
  /// No element is smaller than its parent. The children of `heap[n]` are `heap[2 * n + 1]` and `heap[2 * n + 2]`.
  @usableFromInline var heap: [Element] = []

  @inlinable public init() {}

  @inlinable public var count: Int { heap.count }
  @inlinable public var isEmpty: Bool { heap.isEmpty }
  @inlinable public var first: Element? { heap.first }

  @inlinable public mutating func add(_ element: Element) {
    var child = heap.count
    heap.append(element)
    while child > 0, element < heap[(child - 1) / 2] {
      heap[child] = heap[(child - 1) / 2]
      child = (child - 1) / 2
    }
    heap[child] = element
  }

  /// Removes and returns the smallest element. The queue must not be empty.
  @inlinable @discardableResult public mutating func removeFirst() -> Element {
    let first = heap[0]
    let last = heap.removeLast()
    guard !heap.isEmpty else { return first }
    var parent = 0
    while true {
      var child = 2 * parent + 1
      if child + 1 < heap.count, heap[child + 1] < heap[child] { child += 1 }
      guard child < heap.count, heap[child] < last else { break }
      heap[parent] = heap[child]
      parent = child
    }
    heap[parent] = last
    return first
  }
}
