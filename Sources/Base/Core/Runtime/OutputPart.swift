/// A region of memory to send. It has the same layout as the `iovec` of the operating system.
@frozen public struct OutputPart {
  public var start: UnsafeRawPointer
  public var count: Int

  @inlinable public init(start: UnsafeRawPointer, count: Int) {
    self.start = start
    self.count = count
  }
}
