/// A queue in one reused memory area. It allocates only when it becomes longer than ever before. Unlike in `Queue`, elements in the middle can
/// be changed and removed.
struct MQTTRingBuffer<Element: BitwiseCopyable> {
  private var storage: [Element] = []
  private var head = 0
  private(set) var count = 0

  var isEmpty: Bool { count == 0 }
  var first: Element? { count == 0 ? nil : self[0] }

  /// The element at `index`, counted from the oldest.
  subscript(index: Int) -> Element {
    get {
      precondition(index >= 0 && index < count, "the index is out of range")
      return storage[(head + index) & (storage.count - 1)]
    }
    set {
      precondition(index >= 0 && index < count, "the index is out of range")
      storage[(head + index) & (storage.count - 1)] = newValue
    }
  }

  mutating func append(_ element: Element) {
    if count == storage.count { grow(filler: element) }
    count += 1
    self[count - 1] = element
  }

  @discardableResult mutating func removeFirst() -> Element {
    let element = self[0]
    head = (head + 1) & (storage.count - 1)
    count -= 1
    return element
  }

  /// Removes an element. O(distance to the oldest element): elements that are removed out of order are usually near the
  /// front.
  mutating func remove(at index: Int) {
    var hole = index
    while hole > 0 {
      self[hole] = self[hole - 1]
      hole -= 1
    }
    removeFirst()
  }

  private mutating func grow(filler: Element) {
    var bigger = [Element](repeating: filler, count: max(8, storage.count * 2))
    for index in 0..<count { bigger[index] = self[index] }
    storage = bigger
    head = 0
  }
}
