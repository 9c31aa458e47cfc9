internal import Core
internal import Glibc
internal import TLS

/// A connection with blocking calls, encrypted if the URL says so. Every call has a deadline.
struct ClientSocket: ~Copyable {
  private let descriptor: Int32
  /// nil if the connection is not encrypted.
  private let encryption: SocketEncryption?

  /// The time to connect to one address of a host before the next one is tried.
  static let addressTimeout = TimeSpan.seconds(5)
  /// The most bytes that one call reads.
  static let readSize = 64 << 10

  /// Connects to the first address of the server that responds.
  init(connectingTo server: ServerURL, deadline: Instant) throws(ClientError) {
    var last = ClientError.unreachable(address: server.authority, reason: "the host has no address")
    for address in try SocketAddress.resolve(server) {
      do throws(ClientError) {
        let descriptor = try ClientSocket.connect(to: address, of: server, deadline: deadline)
        do throws(ClientError) {
          encryption = server.isSecure ? try ClientSocket.encrypt(descriptor, to: server, deadline: deadline) : nil
        } catch {
          close(descriptor)
          throw error
        }
        self.descriptor = descriptor
        return
      } catch {
        last = error
      }
    }
    throw last
  }

  deinit { close(descriptor) }

  private static func connect(
    to address: SocketAddress, of server: ServerURL, deadline: Instant
  ) throws(ClientError) -> Int32 {
    func unreachable(_ number: Int32) -> ClientError {
      .unreachable(address: server.authority, reason: systemErrorMessage(number))
    }
    let kind = Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue)
    let descriptor = socket(address.family, kind, 0)
    guard descriptor >= 0 else { throw unreachable(errno) }
    var isConnected = false
    defer { if !isConnected { close(descriptor) } }

    let status = address.withPointer { Glibc.connect(descriptor, $0, $1) }
    if status != 0 {
      guard errno == EINPROGRESS || errno == EINTR else { throw unreachable(errno) }
      guard wait(descriptor, for: POLLOUT, until: min(deadline, ClientClock.now + addressTimeout)) else {
        throw .timedOut(waitingFor: "a connection to \(server.authority)")
      }
      var result: Int32 = 0
      var size = socklen_t(MemoryLayout<Int32>.size)
      getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &result, &size)
      guard result == 0 else { throw unreachable(result) }
    }
    var yes: Int32 = 1
    setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NODELAY, &yes, socklen_t(MemoryLayout<Int32>.size))
    isConnected = true
    return descriptor
  }

  private static func encrypt(_ descriptor: Int32, to server: ServerURL, deadline: Instant) throws(ClientError) -> SocketEncryption {
    let encryption: SocketEncryption
    do throws(TLSError) {
      encryption = try SocketEncryption(server)
    } catch {
      throw .notSecure(address: server.authority, reason: "the trusted certificates cannot be used: \(error)")
    }
    var input = ByteBuffer()
    while true {
      try send(encryption.takeOutput().bytes, to: descriptor, deadline: deadline)
      if encryption.isEstablished { return encryption }
      guard try receive(from: descriptor, encryption, into: &input, deadline: deadline, waitingFor: "an encrypted connection") else {
        throw .notSecure(address: server.authority, reason: "the server closed the connection")
      }
    }
  }

  /// Waits for `events` and returns false if `deadline` passes first.
  private static func wait(_ descriptor: Int32, for events: Int32, until deadline: Instant) -> Bool {
    while let timeout = ClientClock.pollTimeout(until: deadline) {
      var entry = pollfd(fd: descriptor, events: Int16(events), revents: 0)
      if poll(&entry, 1, timeout) > 0 { return true }
    }
    return false
  }

  func send(_ bytes: UnsafeRawBufferPointer, deadline: Instant) throws(ClientError) {
    guard let encryption else { return try ClientSocket.send(bytes, to: descriptor, deadline: deadline) }
    guard encryption.encrypt(bytes) else { throw .disconnected }
    try ClientSocket.send(encryption.takeOutput().bytes, to: descriptor, deadline: deadline)
  }

  private static func send(_ bytes: RawSpan, to descriptor: Int32, deadline: Instant) throws(ClientError) {
    try bytes.withUnsafeBytes { bytes throws(ClientError) in try send(bytes, to: descriptor, deadline: deadline) }
  }

  private static func send(_ bytes: UnsafeRawBufferPointer, to descriptor: Int32, deadline: Instant) throws(ClientError) {
    var sent = 0
    while sent < bytes.count {
      let part = UnsafeRawBufferPointer(rebasing: bytes[sent...])
      let count = Glibc.send(descriptor, part.baseAddress, part.count, Int32(MSG_NOSIGNAL))
      if count >= 0 {
        sent += count
      } else if errno == EAGAIN {
        guard ClientSocket.wait(descriptor, for: POLLOUT, until: deadline) else {
          throw .timedOut(waitingFor: "the node to accept the request")
        }
      } else if errno != EINTR {
        throw .disconnected
      }
    }
  }

  /// Waits for input and appends at least one byte. Returns false if the node has closed the connection.
  func receive(into buffer: inout ByteBuffer, deadline: Instant, waitingFor what: String) throws(ClientError) -> Bool {
    guard let encryption else { return try ClientSocket.receive(from: descriptor, into: &buffer, deadline: deadline, waitingFor: what) }
    let before = buffer.count
    while buffer.count == before {
      guard try ClientSocket.receive(from: descriptor, encryption, into: &buffer, deadline: deadline, waitingFor: what) else {
        return buffer.count > before
      }
      try ClientSocket.send(encryption.takeOutput().bytes, to: descriptor, deadline: deadline)
    }
    return true
  }

  /// Waits for encrypted input and decrypts it. Returns false if the node sends nothing more.
  private static func receive(
    from descriptor: Int32, _ encryption: SocketEncryption, into buffer: inout ByteBuffer, deadline: Instant, waitingFor what: String
  ) throws(ClientError) -> Bool {
    var received = ByteBuffer()
    guard try receive(from: descriptor, into: &received, deadline: deadline, waitingFor: what) else { return false }
    return try encryption.decrypt(received.bytes, into: &buffer)
  }

  private static func receive(
    from descriptor: Int32, into buffer: inout ByteBuffer, deadline: Instant, waitingFor what: String
  ) throws(ClientError) -> Bool {
    while true {
      let count = recv(descriptor, buffer.reserve(ClientSocket.readSize), ClientSocket.readSize, 0)
      if count > 0 {
        buffer.advance(count)
        return true
      }
      if count == 0 { return false }
      switch errno {
      case EINTR: continue
      case EAGAIN:
        guard ClientSocket.wait(descriptor, for: POLLIN, until: deadline) else { throw .timedOut(waitingFor: what) }
      default: throw .disconnected
      }
    }
  }

  /// Whether an idle connection can no longer be used, because it was closed or has received unexpected data.
  var isStale: Bool {
    var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
    while poll(&entry, 1, 0) != 0 {
      // An encrypted connection can receive messages of TLS itself, such as session tickets.
      guard let encryption else { return true }
      var input = ByteBuffer()
      do throws(ClientError) {
        let isOpen = try ClientSocket.receive(from: descriptor, encryption, into: &input, deadline: ClientClock.now, waitingFor: "input")
        guard isOpen, input.isEmpty else { return true }
      } catch { return true }
    }
    return false
  }
}

/// One network address of a host.
struct SocketAddress {
  let family: Int32
  private let storage: [UInt8]

  static func resolve(_ server: ServerURL) throws(ClientError) -> [SocketAddress] {
    var hints = addrinfo()
    hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
    var list: UnsafeMutablePointer<addrinfo>?
    let status = getaddrinfo(server.host, String(server.port), &hints, &list)
    guard status == 0 else { throw .unresolvable(host: server.host, reason: String(cString: gai_strerror(status))) }
    defer { freeaddrinfo(list) }
    var addresses: [SocketAddress] = []
    var entry = list
    while let info = entry?.pointee {
      if let address = info.ai_addr {
        let bytes = UnsafeRawBufferPointer(start: address, count: Int(info.ai_addrlen))
        addresses.append(SocketAddress(family: info.ai_family, storage: [UInt8](bytes)))
      }
      entry = info.ai_next
    }
    return addresses
  }

  func withPointer<R>(_ body: (UnsafePointer<sockaddr>, socklen_t) -> R) -> R {
    storage.withUnsafeBytes { bytes in
      bytes.withMemoryRebound(to: sockaddr.self) { body($0.baseAddress.unsafelyUnwrapped, socklen_t(bytes.count)) }
    }
  }
}
