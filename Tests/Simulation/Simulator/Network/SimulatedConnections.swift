internal import Core
internal import EdgeKit
internal import Hosting
internal import Links
internal import Node

/// The TCP connections of one event loop, with clients and with other nodes. None of them is encrypted.
final class SimulatedConnections {
  private static let brokenPipe: Int32 = 32

  private let process: SimulatedProcess
  private let loop: any LoopControl

  init(of process: SimulatedProcess, on loop: any LoopControl) {
    self.process = process
    self.loop = loop
  }

  private subscript(descriptor: FileDescriptor) -> SimulatedSocket {
    guard let socket = process.sockets[descriptor.rawValue] as? SimulatedSocket else {
      preconditionFailure("a node uses a socket that it has closed")
    }
    return socket
  }

  func watch(_ socket: FileDescriptor, for connection: PollToken) -> Bool {
    do throws(SystemError) { try loop.watch(socket, connection, .connection) } catch { return false }
    return true
  }
}

extension SimulatedConnections: ClientSockets {
  var encryption: (any ClientEncryption)? { nil }

  func receive(from socket: FileDescriptor, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    guard let bytes = self[socket].read(atMost: target.count) else { return .closed }
    bytes.withUnsafeBytes { target.copyMemory(from: $0) }
    return bytes.isEmpty ? .wouldBlock : .bytes(bytes.count, mayHaveMore: bytes.count == target.count)
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: FileDescriptor) -> IOResult {
    guard let sent = self[socket].send(UnsafeRawBufferPointer(start: bytes, count: count)) else {
      return .failed(Self.brokenPipe)
    }
    return sent > 0 ? .bytes(sent) : .wouldBlock
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: FileDescriptor) -> IOResult {
    var all = ByteBuffer()
    for part in UnsafeBufferPointer(start: parts, count: count) {
      all.append(UnsafeRawBufferPointer(start: part.start, count: part.count))
    }
    return all.isEmpty ? .bytes(0) : send(all.readPointer, count: all.count, to: socket)
  }

  func finishSending(_ socket: FileDescriptor) { self[socket].finishSending() }
  func unacknowledgedBytes(of socket: FileDescriptor) -> Int { self[socket].unacknowledgedBytes }
  func bufferedBytes(of socket: FileDescriptor) -> Int { 0 }
  func close(_ socket: FileDescriptor, discardsOutput: Bool) { self[socket].close(discardsOutput: discardsOutput) }
}

extension SimulatedConnections: LinkNetwork {
  func connect(to address: SocketAddress) -> any LinkStream {
    Stream(SimulatedSocket.connect(from: process, nil, to: address, process.cluster), self)
  }
  func accept(_ socket: FileDescriptor) -> any LinkStream { Stream(self[socket], self) }
  func adopt(_ stream: any LinkStream) { (stream as! Stream).connections = self }

  private final class Stream: LinkStream {
    private let socket: SimulatedSocket
    var connections: SimulatedConnections
    private(set) var state = LinkStreamState.connecting

    init(_ socket: SimulatedSocket, _ connections: SimulatedConnections) {
      self.socket = socket
      self.connections = connections
    }

    func watch(_ token: PollToken) throws(LinkStreamError) {
      guard connections.watch(socket.descriptor, for: token) else { throw .unreachable("the socket cannot be watched") }
    }

    func unwatch() { connections.loop.unwatch(socket.descriptor) }

    func handle(_ readiness: Readiness) throws(LinkStreamError) {
      if socket.isConnected { state = .open } else if socket.isReset { throw .unreachable("connection refused") }
    }

    func receive(into buffer: inout ByteBuffer, limit: Int) throws(LinkStreamError) -> Bool {
      try handle(.readable)
      guard let bytes = socket.read(atMost: limit) else { throw .ended }
      buffer.append(bytes)
      return !bytes.isEmpty
    }

    func send(_ bytes: UnsafeRawBufferPointer) throws(LinkStreamError) -> Int {
      guard let sent = socket.send(bytes) else { throw .ended }
      return sent
    }

    func finishSending() { socket.finishSending() }
    func close() { socket.close() }
  }
}
