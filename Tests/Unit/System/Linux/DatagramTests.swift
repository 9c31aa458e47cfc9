import Core
import Glibc
import Testing

@testable import Hosting
@testable import Linux

@Suite("UDP sockets")
struct DatagramTests {
  private static func receive(_ socket: UDPSocket, room: Int = 64) -> (DatagramResult, [UInt8]) {
    var bytes = [UInt8](repeating: 0, count: room)
    let arrival = bytes.withUnsafeMutableBytes { socket.receive(into: $0) }
    if case .datagram(let count, _) = arrival { bytes.removeLast(bytes.count - count) }
    return (arrival, bytes)
  }

  private static func send(_ bytes: [UInt8], from socket: UDPSocket, to address: SocketAddress) throws {
    try bytes.withUnsafeBytes { try socket.send($0.baseAddress!, count: $0.count, to: address) }
  }

  @Test("A datagram arrives complete and with its sender's address")
  func exchange() throws {
    let one = try UDPSocket.bind(newLoopback())
    let other = try UDPSocket.bind(newLoopback())
    defer {
      one.close()
      other.close()
    }
    #expect(one.boundAddress.port != 0)
    try Self.send([1, 2, 3], from: one, to: other.boundAddress)
    let (arrival, bytes) = Self.receive(other)
    #expect(arrival == .datagram(3, from: one.boundAddress))
    #expect(bytes == [1, 2, 3])
    #expect(Self.receive(other).0 == .wouldBlock)
  }

  @Test("A datagram that is longer than the buffer is truncated, and the next one is unaffected")
  func truncated() throws {
    let socket = try UDPSocket.bind(newLoopback())
    defer { socket.close() }
    try Self.send([UInt8](repeating: 7, count: 10), from: socket, to: socket.boundAddress)
    try Self.send([9], from: socket, to: socket.boundAddress)
    #expect(Self.receive(socket, room: 4).1 == [7, 7, 7, 7])
    #expect(Self.receive(socket, room: 4).1 == [9])
  }

  @Test("A dual-stack socket exchanges datagrams with IPv4 peers and reports IPv4 addresses")
  func bothFamilies() throws {
    let both: UDPSocket
    do throws(SystemError) {
      both = try UDPSocket.bind(.v6(high: 0, low: 0, port: 0), acceptsV4: true)
    } catch .addressUnavailable {
      print("skipped: this machine has no IPv6")
      return
    }
    let four = try UDPSocket.bind(newLoopback())
    defer {
      both.close()
      four.close()
    }
    try Self.send([1], from: four, to: .v4(127, 0, 0, 1, port: both.boundAddress.port))
    #expect(Self.receive(both).0 == .datagram(1, from: four.boundAddress))
    try Self.send([2], from: both, to: four.boundAddress)
    #expect(Self.receive(four).0 == .datagram(1, from: .v4(127, 0, 0, 1, port: both.boundAddress.port)))
  }

  @Test("Binding an address that is in use fails with addressInUse")
  func addressInUse() throws {
    let socket = try UDPSocket.bind(newLoopback())
    defer { socket.close() }
    #expect(throws: SystemError.addressInUse(socket.boundAddress.description)) {
      try UDPSocket.bind(socket.boundAddress)
    }
  }

  @Test("An IPv4-mapped address is equal to the IPv4 address")
  func mapped() {
    let four = SocketAddress.v4(192, 168, 0, 1, port: 80)
    #expect(four.v6Bits == (0, 0xffff_c0a8_0001))
    #expect(SocketAddress.v6OrMappedV4(high: 0, low: 0xffff_c0a8_0001, port: 80) == four)
    #expect(four.asV6.unmapped == four)
    #expect(four.asV6.family == .v6 && four.asV6.v6Bits == four.v6Bits)
    let six = SocketAddress.v6(high: 1, low: 2, port: 3)
    #expect(six.unmapped == six && six.v6Bits == (1, 2))
  }
}
