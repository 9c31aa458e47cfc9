/// An array whose elements keep their index for as long as they are in it. A new element reuses the index that was
/// vacated last.
struct StableIndexArray<Element> {
  private var elements: [Element?] = []
  private var vacantIndices: [Int] = []

  /// All indexes, including vacant ones.
  var indices: Range<Int> { elements.indices }

  /// The element at an index, or nil if the index is vacant. Use `remove(at:)` to vacate an index, not this setter.
  subscript(index: Int) -> Element? {
    _read { yield elements[index] }
    _modify { yield &elements[index] }
  }

  /// Adds an element and returns its index.
  mutating func insert(_ element: Element) -> Int {
    if let index = vacantIndices.popLast() {
      elements[index] = element
      return index
    }
    elements.append(element)
    return elements.count - 1
  }

  /// Removes and returns the element, or returns nil if the index is vacant.
  @discardableResult
  mutating func remove(at index: Int) -> Element? {
    guard let element = elements[index] else { return nil }
    elements[index] = nil
    vacantIndices.append(index)
    return element
  }
}
