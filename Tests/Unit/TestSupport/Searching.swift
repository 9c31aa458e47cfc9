extension ArraySlice<UInt8> {
  /// Where `part` occurs first. Unlike most tests, this module is optimised, so that searching does not take most of
  /// their time.
  @inline(never) public func start(of part: [UInt8]) -> Int? {
    guard count >= part.count else { return nil }
    return (startIndex...(endIndex - part.count)).first { self[$0..<$0 + part.count].elementsEqual(part) }
  }
}
