internal import Core
import Glibc
public import Hosting

/// A non-blocking UDP socket.
public struct UDPSocket: DatagramSocket, Hashable {
  public let descriptor: FileDescriptor
  /// The local address. If port 0 was requested, it contains the port that the system selected.
  public let boundAddress: SocketAddress

  /// Binds a socket. With `acceptsV4`, a socket on the unspecified IPv6 address also receives IPv4 datagrams.
  public static func bind(_ address: SocketAddress, acceptsV4: Bool = false) throws(SystemError) -> UDPSocket {
    let socket: FileDescriptor
    do throws(SystemError) {
      socket = try SystemCalls.createDatagramSocket(address.familyNumber)
    } catch .failed(_, EAFNOSUPPORT, _) {
      throw .addressUnavailable(address.description)
    }
    do throws(SystemError) {
      if address.family == .v6 {
        try SystemCalls.setOption(socket, Int32(IPPROTO_IPV6), IPV6_V6ONLY, acceptsV4 ? 0 : 1)
      }
      switch SystemCalls.bind(socket, to: address) {
      case 0: break
      case EADDRINUSE: throw .addressInUse(address.description)
      case EADDRNOTAVAIL: throw .addressUnavailable(address.description)
      case EACCES: throw .permissionDenied(address.description)
      case let failure: throw .call("bind \(address)", failure)
      }
      return UDPSocket(descriptor: socket, boundAddress: try SystemCalls.localAddress(of: socket) ?? address)
    } catch {
      socket.close()
      throw error
    }
  }

  public func close() { descriptor.close() }

  /// Receives the next datagram. If it is longer than the buffer, the rest is discarded.
  public func receive(into buffer: UnsafeMutableRawBufferPointer) -> DatagramResult {
    guard let start = buffer.baseAddress else { preconditionFailure("the buffer must not be empty") }
    var storage = sockaddr_storage()
    switch SystemCalls.receive(descriptor, start, buffer.count, from: &storage) {
    case .bytes(let count): return .datagram(count, from: (SocketAddress(storage) ?? .v4(0, 0, 0, 0, port: 0)).unmapped)
    case .wouldBlock: return .wouldBlock
    case .closed: return .failed(.call("recvfrom", ECONNRESET))
    case .failed(let code): return .failed(.call("recvfrom", code))
    }
  }

  /// Sends one datagram, completely or not at all. There is no confirmation that it arrives.
  public func send(_ bytes: UnsafeRawPointer, count: Int, to address: SocketAddress) throws(SystemError) {
    switch SystemCalls.send(descriptor, bytes, count, to: boundAddress.family == .v6 ? address.asV6 : address) {
    case .bytes: return
    case .wouldBlock: throw .call("sendto", EAGAIN)
    case .closed: throw .call("sendto", ECONNRESET)
    case .failed(let code): throw .call("sendto", code)
    }
  }
}
