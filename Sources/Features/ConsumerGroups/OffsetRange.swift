public import Core

/// A range of offsets. Both ends are included.
public struct OffsetRange: Hashable, Sendable {
  public var first: Offset
  public var last: Offset

  public init(first: Offset, last: Offset) {
    precondition(first <= last, "the range ends before it begins")
    self.first = first
    self.last = last
  }
}
