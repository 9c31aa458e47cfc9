import Glibc
public import Hosting

/// A listening TCP socket. There is one for each address and event loop.
public struct TCPListener: Hashable, Sendable {
  /// The maximum number of connections that wait to be accepted. `net.core.somaxconn` can reduce it.
  public static let backlog: Int32 = 4096
  /// How often to try to find a free port that is available on all addresses of a host name.
  private static let portAttempts = 16

  public let descriptor: FileDescriptor
  /// The local address. If port 0 was requested, it contains the port that the system selected.
  public let boundAddress: SocketAddress

  /// Listens on all IP addresses of `address`, with one listener for each loop. Returns one array of listeners for each
  /// loop.
  public static func listen(
    _ address: Address, loops: Int, options: SocketOptions = SocketOptions()
  ) throws(SystemError) -> [[TCPListener]] {
    precondition(loops > 0, "at least one loop is required")
    let candidates = try address.resolve()
    var attempt = 1
    while true {
      do throws(SystemError) {
        return try listenOnAll(candidates, written: address, loops: loops, options: options)
      } catch {
        guard address.port == 0, case .addressInUse = error, attempt < portAttempts else { throw error }
        attempt += 1
      }
    }
  }

  /// Listens on one address, with one listener for each loop. Fails if another process already listens there.
  ///
  /// With `SO_REUSEPORT`, the kernel silently lets other processes of the same user share the port, and a second node
  /// would receive half of the first node's connections. The first socket therefore binds and listens without this
  /// option, which fails if the port is in use. The option is set afterwards, for the other listeners.
  public static func listen(
    _ address: SocketAddress, loops: Int, options: SocketOptions = SocketOptions(), acceptsV4: Bool = false
  ) throws(SystemError) -> [TCPListener] {
    let first = try open(address, options, acceptsV4: acceptsV4, sharesPort: false)
    var listeners = [first]
    do throws(SystemError) {
      if loops > 1 { try SystemCalls.setOption(first.descriptor, SOL_SOCKET, SO_REUSEPORT, 1) }
      while listeners.count < loops {
        listeners.append(try open(first.boundAddress, options, acceptsV4: acceptsV4, sharesPort: true))
      }
    } catch {
      for listener in listeners { listener.close() }
      throw error
    }
    return listeners
  }

  public func close() { descriptor.close() }

  /// Accepts one waiting connection.
  public func accept() -> AcceptResult {
    var storage = sockaddr_storage()
    let result = SystemCalls.accept(descriptor, peer: &storage)
    if result >= 0 {
      return .connection(FileDescriptor(result), SocketAddress(storage) ?? .v4(0, 0, 0, 0, port: 0))
    }
    switch -result {
    case EAGAIN: return .wouldBlock
    case EMFILE, ENFILE: return .outOfDescriptors(.call("accept", -result))
    // According to accept(2), these errors affect only one connection. The next one may succeed.
    case ECONNABORTED, EPROTO, ENETDOWN, ENOPROTOOPT, EHOSTDOWN, ENONET, EHOSTUNREACH, EOPNOTSUPP, ENETUNREACH, EPERM:
      return .aborted
    default: return .failed(.call("accept", -result))
    }
  }

  // MARK: Opening

  private static func listenOnAll(
    _ candidates: [SocketAddress], written: Address, loops: Int, options: SocketOptions
  ) throws(SystemError) -> [[TCPListener]] {
    var perLoop = [[TCPListener]](repeating: [], count: loops)
    var unavailable: SystemError?
    do throws(SystemError) {
      for var candidate in candidates {
        // All addresses of a host name use the same port.
        if let sibling = perLoop[0].first { candidate.port = sibling.boundAddress.port }
        do throws(SystemError) {
          let acceptsV4 = written.isWildcard && candidate.family == .v6
          let listeners = try listen(candidate, loops: loops, options: options, acceptsV4: acceptsV4)
          for (loop, listener) in listeners.enumerated() { perLoop[loop].append(listener) }
          if written.isWildcard { break }
        } catch {
          // A host name can have addresses of a family that this machine does not support.
          guard case .addressUnavailable = error else { throw error }
          unavailable = error
        }
      }
      if perLoop[0].isEmpty { throw unavailable ?? .addressUnavailable(written.description) }
    } catch {
      for listener in perLoop.joined() { listener.close() }
      throw error
    }
    return perLoop
  }

  private static func open(
    _ address: SocketAddress, _ options: SocketOptions, acceptsV4: Bool, sharesPort: Bool
  ) throws(SystemError) -> TCPListener {
    let socket: FileDescriptor
    do throws(SystemError) {
      socket = try SystemCalls.createStreamSocket(address.familyNumber)
    } catch .failed(_, EAFNOSUPPORT, _) {
      throw .addressUnavailable(address.description)
    }
    do throws(SystemError) {
      // Allows binding while connections from a previous run are still in TIME_WAIT.
      try SystemCalls.setOption(socket, SOL_SOCKET, SO_REUSEADDR, 1)
      if sharesPort { try SystemCalls.setOption(socket, SOL_SOCKET, SO_REUSEPORT, 1) }
      if address.family == .v6 {
        try SystemCalls.setOption(socket, Int32(IPPROTO_IPV6), IPV6_V6ONLY, acceptsV4 ? 0 : 1)
      }
      try options.apply(to: socket)
      try check(SystemCalls.bind(socket, to: address), "bind", address)
      try check(SystemCalls.listen(socket, backlog: backlog), "listen", address)
      return TCPListener(descriptor: socket, boundAddress: try SystemCalls.localAddress(of: socket) ?? address)
    } catch {
      socket.close()
      throw error
    }
  }

  private static func check(_ failure: Int32, _ call: String, _ address: SocketAddress) throws(SystemError) {
    switch failure {
    case 0: return
    case EADDRINUSE: throw .addressInUse(address.description)
    case EADDRNOTAVAIL: throw .addressUnavailable(address.description)
    case EACCES: throw .permissionDenied(address.description)
    default: throw .call("\(call) \(address)", failure)
    }
  }
}
