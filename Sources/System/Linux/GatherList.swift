public import Core
public import Glibc
public import Hosting

/// Up to 64 memory regions that are sent in one system call. The memory must remain valid until then.
public struct GatherList: ~Copyable {
  /// The maximum number of parts. The kernel accepts 1,024, but more than a few dozen are not faster.
  public static let capacity = 64

  @usableFromInline let parts: UnsafeMutablePointer<iovec>
  public private(set) var count = 0
  /// The total length of all parts.
  public private(set) var byteCount = 0

  public init() { parts = .allocate(capacity: GatherList.capacity) }
  deinit { parts.deallocate() }

  @inlinable public var isEmpty: Bool { count == 0 }
  @inlinable public var isFull: Bool { count == GatherList.capacity }

  /// Adds a part. Returns false and adds nothing if the list is full.
  public mutating func append(_ start: UnsafeRawPointer, count length: Int) -> Bool {
    guard !isFull else { return false }
    (parts + count).initialize(to: iovec(iov_base: UnsafeMutableRawPointer(mutating: start), iov_len: length))
    count += 1
    byteCount += length
    return true
  }

  public mutating func removeAll() {
    count = 0
    byteCount = 0
  }

  /// Sends as many bytes as the kernel accepts.
  public func send(to descriptor: FileDescriptor) -> IOResult {
    descriptor.send(parts: parts, count: count)
  }
}
