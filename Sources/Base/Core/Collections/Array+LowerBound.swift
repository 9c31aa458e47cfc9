extension Array {
  /// Returns the index of the first element for which `isBelow` is false, or `count` if there is none. O(log n).
  ///
  /// The array must be sorted: elements for which `isBelow` is true come first.
  @inlinable public func lowerBound(_ isBelow: (Element) -> Bool) -> Int {
    var low = 0
    var high = count
    while low < high {
      let middle = (low + high) / 2
      if isBelow(self[middle]) { low = middle + 1 } else { high = middle }
    }
    return low
  }
}
