import CLinux
import Core
import Glibc

/// A non-blocking connection of the load generator, with its unsent output and its incomplete input.
struct LoadSocket: ~Copyable {
  private(set) var descriptor: Int32 = -1
  /// Increases with every connection, so that events of an earlier connection can be ignored.
  private(set) var generation: UInt32 = 0
  /// Whether the poller reports when the socket is writable.
  var awaitsWritable = false
  /// The incomplete frame or line at the end of the last read.
  var partialInput = ByteBuffer()
  private var unsent = ByteBuffer()
  private var sent = 0

  enum Outcome {
    case done
    /// The socket's buffer is full. The rest is sent when it is writable again.
    case full
    case failed(Int32)
  }

  var isOpen: Bool { descriptor >= 0 }
  var unsentCount: Int { unsent.count - sent }

  /// Connections per source address. Each address has a limited number of ports, so more connections use further
  /// addresses of 127.0.0.0/8.
  static let connectionsPerSource = 20_000

  /// Starts to connect. Returns 0, or a negative error number on failure.
  mutating func connect(to address: ServerAddress, index: Int, run: UInt32) -> Int32 {
    precondition(!isOpen, "the connection is already open")
    let fd = tidings_stream_socket(address.family)
    guard fd >= 0 else { return fd }
    var one: Int32 = 1
    let size = socklen_t(MemoryLayout<Int32>.size)
    setsockopt(fd, Int32(IPPROTO_TCP), TCP_NODELAY, &one, size)
    if address.isIPv4Loopback {
      // Each run has its own source address, so that it does not collide with ports that earlier runs left in
      // TIME_WAIT.
      let bindAddressNoPort: Int32 = 24
      setsockopt(fd, Int32(IPPROTO_IP), bindAddressNoPort, &one, size)
      let host =
        0x7f00_0000 | (1 + run % 250) << 16 | (1 + run / 250 % 250) << 8
        | UInt32(1 + index / LoadSocket.connectionsPerSource % 200)
      var source = ServerAddress.loopback(port: 0, host: host)
      let failure = withUnsafePointer(to: &source) { pointer in
        pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
          bind(fd, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
        }
      }
      if failure != 0 { return LoadSocket.closeReturningError(fd) }
    }
    let failure = address.withSockaddr { Glibc.connect(fd, $0, $1) }
    if failure != 0, errno != EINPROGRESS { return LoadSocket.closeReturningError(fd) }
    descriptor = fd
    generation &+= 1
    return 0
  }

  private static func closeReturningError(_ fd: Int32) -> Int32 {
    let failure = -errno
    Glibc.close(fd)
    return failure
  }

  /// Returns the error number of the attempt to connect; 0 if it succeeded.
  func connectFailure() -> Int32 {
    var failure: Int32 = 0
    var size = socklen_t(MemoryLayout<Int32>.size)
    getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &failure, &size)
    return failure
  }

  mutating func close() {
    guard isOpen else { return }
    Glibc.close(descriptor)
    descriptor = -1
    awaitsWritable = false
    partialInput.removeAll(keepingCapacity: false)
    unsent.removeAll(keepingCapacity: false)
    sent = 0
  }

  /// Appends output. `flush` sends it.
  mutating func enqueue(_ write: (inout ByteBuffer) -> Void) { write(&unsent) }

  mutating func flush() -> Outcome {
    while sent < unsent.count {
      let count = tidings_send(descriptor, unsent.readPointer + sent, UInt(unsent.count - sent))
      if count == -Int(EAGAIN) {
        if sent > unsent.count / 2 {
          unsent.removeFirst(sent)
          sent = 0
        }
        return .full
      }
      if count == -Int(EINTR) { continue }
      if count < 0 { return .failed(Int32(-count)) }
      sent += count
    }
    unsent.removeAll()
    sent = 0
    return .done
  }
}
