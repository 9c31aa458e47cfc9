import Core

/// Functions for routing. They compare paths as received, because clients do not escape the letters of a fixed route.
public enum HTTPPath {
  /// Returns the part after `prefix`, still percent-encoded. Returns nil if the path does not begin with `prefix`.
  @inline(__always) public static func rest(of path: Range<Int>, in input: RawSpan, after prefix: StaticString)
    -> Range<Int>?
  {
    guard path.count >= prefix.utf8CodeUnitCount, input.starts(with: prefix, at: path.lowerBound) else { return nil }
    return path.lowerBound + prefix.utf8CodeUnitCount..<path.upperBound
  }
}
