public import Core

/// Numbers the requests of an event loop, so that a reply reaches the connection that sent the request, and never a
/// later connection that reuses its slot.
///
/// A ticket holds the slot and the low 32 bits of the number. The full number can be reconstructed when the reply
/// arrives, because no request stays unanswered while four billion others are sent.
public struct RequestNumbers {
  package private(set) var last: UInt64 = 0

  public mutating func next() -> UInt32 { reserve(1) }

  /// Reserves several numbers in a row, and returns the first one.
  public mutating func reserve(_ count: Int) -> UInt32 {
    let first = UInt32(truncatingIfNeeded: last + 1)
    last += UInt64(count)
    return first
  }

  /// Whether the request was sent after the first `before` ones.
  package func wasSent(_ number: UInt32, after before: UInt64) -> Bool {
    let age = UInt64(UInt32(truncatingIfNeeded: last) &- number)
    return age < last - before
  }
}

extension Queue {
  /// Finds a request in a queue that is in the order in which the requests were numbered. Most replies belong to the
  /// first one.
  @inlinable @inline(__always) public func index(ofRequest number: UInt32, _ numberOf: (Element) -> UInt32) -> Int? {
    guard !isEmpty else { return nil }
    let first = numberOf(self[0])
    // Requests that arrived together have consecutive numbers.
    let distance = Int(number &- first)
    if distance < count, numberOf(self[distance]) == number { return distance }
    let index = lowerBound { numberOf($0) &- first < number &- first }
    return index < count && numberOf(self[index]) == number ? index : nil
  }
}
