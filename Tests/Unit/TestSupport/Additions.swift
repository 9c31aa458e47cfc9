extension Collection<UInt8> {
  /// Whether these are the original bytes, apart from additions that a decoder has skipped; see `Coder.added`.
  public func equalsWithoutAdditions(_ original: some Collection<UInt8>) -> Bool {
    var rest = Array(original)[...]
    // This function is not specialised for its callers, and a loop over a generic collection would take most of their time.
    for byte in Array(self) {
      while byte == 0, let tag = rest.first, tag != 0 {
        let length = rest.dropFirst().prefix(4).reversed().reduce(0) { $0 << 8 | Int($1) }
        rest = rest.dropFirst(5 + length)
      }
      guard rest.popFirst() == byte else { return false }
    }
    return rest.isEmpty
  }
}
