internal import Access
internal import Clocks
internal import Core
internal import EdgeKit

/// One interface to both kinds of client socket: real sockets, and `CarriedSocket`s, which are streams inside another
/// connection. Carried sockets have negative numbers.
final class EdgeSockets {
  private let host: any SocketHost
  private var carried = SlotTable<(socket: any CarriedSocket, carrier: Connection)>()
  /// For each connection slot, the bytes sent since the connection was last added to `written`.
  private var sentBytes: [UInt16] = []
  /// The connections whose sockets `SocketMemory` must measure.
  var written: [SlotKey] = []

  init(_ host: any SocketHost) { self.host = host }

  func add(_ socket: any CarriedSocket, within carrier: Connection) -> ClientSocket {
    ClientSocket(-1 - Int32(carried.insert((socket, carrier)).index))
  }

  private func key(of socket: ClientSocket) -> SlotKey? { carried.key(at: UInt32(-1 - socket.rawValue)) }
  private subscript(socket: ClientSocket) -> (any CarriedSocket)? { key(of: socket).flatMap { carried[$0]?.socket } }

  func carrier(of socket: ClientSocket) -> Connection? {
    guard socket.isCarried else { return nil }
    return key(of: socket).flatMap { carried[$0]?.carrier }
  }

  /// The real socket that carries the client's bytes, or nil if its carrier is closed.
  private func outer(_ socket: ClientSocket) -> ClientSocket? {
    guard socket.isCarried else { return socket }
    return carrier(of: socket).flatMap { $0.isClosed ? nil : $0.socket }
  }

  func heldBytes(of socket: ClientSocket) -> Int { socket.isCarried ? 0 : host.heldBytes(of: socket) }

  func handshakeFailure(of socket: ClientSocket) -> String? {
    socket.isCarried ? nil : host.handshakeFailure(of: socket)
  }

  func receiveUnencrypted(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    host.receiveUnencrypted(from: socket, into: target)
  }

  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool {
    guard socket.isCarried else { return host.watch(socket, for: connection) }
    self[socket]?.client = connection.slot
    return true
  }

  func receive(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    guard socket.isCarried else { return host.receive(from: socket, into: target) }
    var span = target.mutableBytes
    return self[socket]?.receive(into: &span) ?? .failed
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult {
    guard socket.isCarried else { return host.send(bytes, count: count, to: socket) }
    let output = UnsafeRawBufferPointer(start: bytes, count: count)
    guard let accepted = self[socket]?.send(output.bytes) else { return .closed }
    return accepted == 0 && count > 0 ? .wouldBlock : .bytes(accepted)
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult {
    guard socket.isCarried else { return host.send(parts: parts, count: count, to: socket) }
    var sent = 0
    for index in 0..<count {
      switch send(parts[index].start, count: parts[index].count, to: socket) {
      case .bytes(let accepted):
        sent += accepted
        if accepted < parts[index].count { return .bytes(sent) }
      case let other: return sent > 0 ? .bytes(sent) : other
      }
    }
    return .bytes(sent)
  }

  /// Call this after each write that a socket has accepted.
  @inline(__always) func countSent(_ bytes: Int, to connection: SlotKey) {
    let slot = Int(connection.index)
    while sentBytes.count <= slot { sentBytes.append(0) }
    let sum = Int(sentBytes[slot]) + bytes
    sentBytes[slot] = sum > Reservation.freeBytes ? 0 : UInt16(sum)
    if sum > Reservation.freeBytes { written.append(connection) }
  }

  func bufferedBytes(of socket: ClientSocket) -> Int { socket.isCarried ? 0 : host.bufferedBytes(of: socket) }

  /// Whether the socket has output that its client has not received, and takes enough memory to be counted.
  func holdsOutput(_ socket: ClientSocket) -> Bool {
    bufferedBytes(of: socket) > Reservation.freeBytes && unacknowledgedBytes(of: socket) > 0
  }

  func finishSending(_ socket: ClientSocket) {
    if socket.isCarried { self[socket]?.finishSending() } else { host.finishSending(socket) }
  }

  func unacknowledgedBytes(of socket: ClientSocket) -> Int {
    socket.isCarried ? self[socket]?.unsentBytes ?? 0 : host.unacknowledgedBytes(of: socket)
  }

  func close(_ socket: ClientSocket, discardsOutput: Bool) {
    guard socket.isCarried else { return host.close(socket, discardsOutput: discardsOutput) }
    key(of: socket).flatMap { carried.remove($0) }?.socket.close()
  }
}

extension EdgeSockets: SocketFacts {
  func isEncrypted(_ client: Client) -> Bool { outer(client.connection.socket).map(host.isEncrypted) ?? false }
  func credentials(of client: Client) -> Credentials? { outer(client.connection.socket).flatMap(host.credentials) }
  func isCarried(_ client: Client) -> Bool { client.connection.socket.isCarried }

  func applicationProtocol(of client: Client) -> String? {
    isCarried(client) ? nil : host.applicationProtocol(of: client.connection.socket)
  }
}

extension ClientSocket {
  /// For a client without a socket. It behaves like a carried one that is closed.
  static var none: ClientSocket { ClientSocket(.min) }

  var isCarried: Bool { rawValue < 0 }
}
