extension Array {
  /// Splits the array into chunks of at most `limit` elements, in order.
  func chunks(ofAtMost limit: Int) -> [[Element]] {
    stride(from: 0, to: count, by: limit).map { Array(self[$0..<Swift.min(count, $0 + limit)]) }
  }
}
