extension Array {
  /// Removes all elements and keeps the memory. Unlike `removeAll(keepingCapacity:)`, it costs nothing for an empty
  /// array, and little for one element. Most arrays that are emptied in every turn are that short.
  @inlinable @inline(__always) public mutating func clear() {
    if count == 1 { removeLast() } else if count > 1 { removeAll(keepingCapacity: true) }
  }
}
