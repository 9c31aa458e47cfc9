/// An array that is stored in small copy-on-write pages, for large state.
///
/// A snapshot works on a copy of the state. With a plain array, the next change to the original would copy all elements
/// in one turn of the event loop, and so would growing it. Here, either copies only one page and the list of pages.
public struct PagedArray<Element>: RandomAccessCollection, MutableCollection {
  @inlinable static var pageBits: Int { 8 }
  @inlinable static var pageSize: Int { 1 &<< pageBits }

  /// All pages but the last are full, and none is empty.
  @usableFromInline var pages: [[Element]] = []
  @usableFromInline var used = 0

  @inlinable public init() {}

  @inlinable public var startIndex: Int { 0 }
  @inlinable public var endIndex: Int { used }

  @inlinable public subscript(index: Int) -> Element {
    @inline(__always) _read { yield pages[index &>> Self.pageBits][index & (Self.pageSize &- 1)] }
    @inline(__always) _modify { yield &pages[index &>> Self.pageBits][index & (Self.pageSize &- 1)] }
  }

  @inlinable public mutating func append(_ element: Element) {
    if used.isMultiple(of: Self.pageSize) {
      pages.append([])
      if used > 0 { pages[pages.count - 1].reserveCapacity(Self.pageSize) }
    }
    pages[pages.count - 1].append(element)
    used += 1
  }

  /// The last element moves to the index of the removed one.
  @inlinable @discardableResult public mutating func removeUnordered(at index: Int) -> Element {
    let last = pages[pages.count - 1].removeLast()
    used -= 1
    if used.isMultiple(of: Self.pageSize) { pages.removeLast() }
    return index == used ? last : exchange(&self[index], with: last)
  }
}
