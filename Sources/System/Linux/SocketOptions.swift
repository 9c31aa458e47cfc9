import Glibc
public import Hosting

/// Options for TCP connections. On Linux, accepted connections inherit them from the listener, so no further system
/// call is necessary after `accept4`.
public struct SocketOptions: Hashable, Sendable {
  /// When the kernel starts to probe a silent peer, and when it closes the connection.
  public struct KeepAlive: Hashable, Sendable {
    public var idleSeconds = 60
    public var intervalSeconds = 15
    public var probes = 4

    public init() {}
  }

  /// Disables Nagle's algorithm. Tidings already combines the writes of a turn.
  public var noDelay = true
  /// The number of unsent bytes above which a socket is no longer reported as writable. It limits the kernel memory
  /// that a slow reader uses. Nil uses the system's default.
  public var unsentLowWater: Int?
  /// A fixed size for the send buffer. Nil lets the kernel adjust it.
  public var sendBuffer: Int?
  public var keepAlive: KeepAlive? = KeepAlive()

  public init() {}

  /// Sets all options on a socket.
  public func apply(to descriptor: FileDescriptor) throws(SystemError) {
    let tcp = Int32(IPPROTO_TCP)
    try SystemCalls.setOption(descriptor, tcp, TCP_NODELAY, noDelay ? 1 : 0)
    if let unsentLowWater { try SystemCalls.setOption(descriptor, tcp, TCP_NOTSENT_LOWAT, unsentLowWater) }
    if let sendBuffer { try SystemCalls.setOption(descriptor, SOL_SOCKET, SO_SNDBUF, sendBuffer) }
    if let keepAlive {
      try SystemCalls.setOption(descriptor, SOL_SOCKET, SO_KEEPALIVE, 1)
      try SystemCalls.setOption(descriptor, tcp, TCP_KEEPIDLE, keepAlive.idleSeconds)
      try SystemCalls.setOption(descriptor, tcp, TCP_KEEPINTVL, keepAlive.intervalSeconds)
      try SystemCalls.setOption(descriptor, tcp, TCP_KEEPCNT, keepAlive.probes)
    }
  }
}
