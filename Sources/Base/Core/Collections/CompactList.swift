/// A list that stores a single element inline, without a heap allocation. It saves memory for lists that exist once per
/// client.
public struct CompactList<Element>: RandomAccessCollection, MutableCollection, RangeReplaceableCollection {
  @usableFromInline enum Storage {
    case one(Element)
    case array([Element])
  }

  @usableFromInline var storage = Storage.array([])

  public init() {}

  @inlinable public var startIndex: Int { 0 }
  @inlinable public var endIndex: Int { if case .array(let elements) = storage { elements.count } else { 1 } }

  @inlinable public subscript(index: Int) -> Element {
    get {
      switch storage {
      case .one(let element): CollectionOfOne(element)[index]
      case .array(let elements): elements[index]
      }
    }
    set { replaceSubrange(index..<index + 1, with: CollectionOfOne(newValue)) }
  }

  /// Unlike the subscript, this copies no element of a long list.
  @inlinable @inline(__always) public func withElements<Result>(_ body: (UnsafeBufferPointer<Element>) -> Result)
    -> Result
  {
    switch storage {
    case .one(let element): withUnsafePointer(to: element) { body(UnsafeBufferPointer(start: $0, count: 1)) }
    case .array(let elements): elements.withUnsafeBufferPointer(body)
    }
  }

  @inlinable public mutating func replaceSubrange(_ range: Range<Int>, with new: some Collection<Element>) {
    var elements =
      switch storage {
      case .one(let element): [element]
      case .array(let elements): elements
      }
    // Clear the storage first, because a second reference to the array would cause a copy.
    storage = .array([])
    elements.replaceSubrange(range, with: new)
    if !elements.isEmpty { storage = elements.count == 1 ? .one(elements[0]) : .array(elements) }
  }
}
