import Core
import Glibc
import Testing

@testable import Hosting
@testable import Linux

@Suite("TCP listeners")
struct ListenerTests {
  @Test("With port 0, the system selects a port, and all loops listen on it")
  func portZero() throws {
    let listeners = try TCPListener.listen(newLoopback(), loops: 3)
    defer { for listener in listeners { listener.close() } }
    #expect(listeners.count == 3)
    #expect(Set(listeners.map(\.boundAddress)).count == 1)
    #expect(listeners[0].boundAddress.port != 0)
  }

  @Test("Connections are distributed among the listeners of one port")
  func spread() throws {
    let listeners = try TCPListener.listen(newLoopback(), loops: 2)
    defer { for listener in listeners { listener.close() } }
    var connections: [FileDescriptor] = []
    defer { for connection in connections { connection.close() } }
    for _ in 0..<64 { connections.append(try connect(to: listeners[0].boundAddress)) }
    let acceptedCounts = listeners.map { listener in
      var count = 0
      while case .connection(let connection, let peer) = listener.accept() {
        #expect(peer.isLoopback)
        connection.close()
        count += 1
      }
      return count
    }
    #expect(acceptedCounts[0] > 0 && acceptedCounts[1] > 0 && acceptedCounts[0] + acceptedCounts[1] == 64)
  }

  @Test("Listening on a port that another node uses fails, even if that node shares the port among its loops")
  func portInUse() throws {
    let first = try TCPListener.listen(newLoopback(), loops: 2)
    let address = first[0].boundAddress
    #expect(throws: SystemError.addressInUse(address.description)) { try TCPListener.listen(address, loops: 2) }
    #expect(throws: SystemError.addressInUse(address.description)) { try TCPListener.listen(address, loops: 1) }
    #expect(SystemError.addressInUse("127.0.0.1:8080").description == "127.0.0.1:8080 is already in use")
    for listener in first { listener.close() }
    for listener in try TCPListener.listen(address, loops: 2) { listener.close() }
  }

  @Test("A port can be used again while old connections are in TIME_WAIT")
  func timeWait() throws {
    let listeners = try TCPListener.listen(newLoopback(), loops: 2)
    let client = try connect(to: listeners[0].boundAddress)
    for listener in listeners {
      // This side closes the connection first, so it keeps the port in TIME_WAIT.
      if case .connection(let connection, _) = listener.accept() { connection.close() }
      listener.close()
    }
    client.close()
    for listener in try TCPListener.listen(listeners[0].boundAddress, loops: 2) { listener.close() }
  }

  @Test("A host name is listened on at all of its addresses, with the same port")
  func names() throws {
    let perLoop = try TCPListener.listen(Address(host: "localhost", port: 0), loops: 2)
    defer { for listener in perLoop.joined() { listener.close() } }
    #expect(perLoop.count == 2 && !perLoop[0].isEmpty && perLoop[0].count == perLoop[1].count)
    #expect(Set(perLoop.joined().map(\.boundAddress.port)).count == 1)
    let allLoopback = perLoop.joined().allSatisfy { $0.boundAddress.isLoopback }
    #expect(allLoopback)
  }

  @Test("Listening on * includes IPv4")
  func wildcardAddress() throws {
    let perLoop = try TCPListener.listen(Address(host: "*", port: 0), loops: 1)
    defer { for listener in perLoop.joined() { listener.close() } }
    #expect(perLoop[0].count == 1)
    let connection = try connect(to: .v4(127, 0, 0, 1, port: perLoop[0][0].boundAddress.port))
    connection.close()
  }

  @Test("Listening on an address of another machine fails with addressUnavailable")
  func foreignAddress() {
    #expect(throws: SystemError.addressUnavailable("192.0.2.1:0")) {
      try TCPListener.listen(.v4(192, 0, 2, 1, port: 0), loops: 1)
    }
  }

  @Test("Accepted connections inherit the options of the listener")
  func inheritedOptions() throws {
    var options = SocketOptions()
    options.unsentLowWater = 16_384
    options.keepAlive?.idleSeconds = 77
    let listeners = try TCPListener.listen(newLoopback(), loops: 1, options: options)
    defer { listeners[0].close() }
    let client = try connect(to: listeners[0].boundAddress)
    defer { client.close() }
    guard case .connection(let connection, _) = listeners[0].accept() else {
      Issue.record("no connection arrived")
      return
    }
    defer { connection.close() }
    let tcp = Int32(IPPROTO_TCP)
    #expect(try SystemCalls.option(connection, tcp, TCP_NODELAY) != 0)
    #expect(try SystemCalls.option(connection, tcp, TCP_NOTSENT_LOWAT) == 16_384)
    #expect(try SystemCalls.option(connection, SOL_SOCKET, SO_KEEPALIVE) != 0)
    #expect(try SystemCalls.option(connection, tcp, TCP_KEEPIDLE) == 77)
  }

  @Test("Connecting to a port without a listener fails")
  func refused() throws {
    let listeners = try TCPListener.listen(newLoopback(), loops: 1)
    listeners[0].close()
    #expect(throws: SystemError.self) { try connect(to: listeners[0].boundAddress) }
  }

  @Test("A read or write that would block, or whose peer has closed, is not an error")
  func ioResults() throws {
    let listeners = try TCPListener.listen(newLoopback(), loops: 1)
    defer { listeners[0].close() }
    let client = try connect(to: listeners[0].boundAddress)
    guard case .connection(let server, _) = listeners[0].accept() else {
      Issue.record("no connection arrived")
      return
    }
    defer { server.close() }
    var buffer = ByteBuffer()
    #expect(server.receive(into: &buffer, atMost: 16) == .wouldBlock)
    var list = GatherList()
    let words: [StaticString] = ["one ", "two ", "three"]
    for word in words { #expect(list.append(word.utf8Start, count: word.utf8CodeUnitCount) == true) }
    #expect(list.byteCount == 13 && list.send(to: client) == .bytes(13))
    #expect(server.receive(into: &buffer, atMost: 8) == .bytes(8))
    #expect(server.receive(into: &buffer, atMost: 64) == .bytes(5))
    #expect(buffer.withUnsafeBytes { String(decoding: $0, as: UTF8.self) } == "one two three")
    client.close()
    #expect(server.receive(into: &buffer, atMost: 8) == .closed)
    list.removeAll()
    while list.append(words[0].utf8Start, count: 1) {}
    #expect(list.count == GatherList.capacity && list.isFull)
    // The first write reaches a closed peer, which resets the connection. The second write detects the reset.
    _ = list.send(to: server)
    #expect(list.send(to: server) == .closed)
  }

  /// Connects on loopback, where the result is available immediately or soon.
  private func connect(to address: SocketAddress) throws -> FileDescriptor {
    switch TCPConnector.connect(to: address) {
    case .connected(let descriptor): return descriptor
    case .failed(let error): throw error
    case .pending(let descriptor):
      var entry = pollfd(fd: descriptor.rawValue, events: Int16(POLLOUT), revents: 0)
      #expect(poll(&entry, 1, 5000) == 1)
      if let failure = TCPConnector.connectionError(of: descriptor) {
        descriptor.close()
        throw failure
      }
      return descriptor
    }
  }
}
