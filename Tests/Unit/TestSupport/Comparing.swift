// In tests, which are not optimised, `==` makes several calls for each byte.

extension [UInt8] {
  @inline(never) public func isSame(as other: Self) -> Bool { self == other }
}

extension [UInt64: [UInt8]] {
  @inline(never) public func isSame(as other: Self) -> Bool { self == other }
}
