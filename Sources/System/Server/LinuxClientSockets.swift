internal import Access
internal import Core
internal import EdgeKit
internal import Hosting
internal import Linux
internal import Node
internal import TLS

/// The client sockets of one event loop. Encrypts and decrypts for the clients that speak TLS.
final class LinuxClientSockets: ClientSockets {
  private let loop: any LoopControl
  private let certificates: CertificateStore?
  /// nil if no listener uses TLS.
  private let secureSockets: SecureSockets?

  /// `certificates` is nil if no listener uses TLS.
  init(loop: any LoopControl, counts: ClientCounts, certificates: CertificateStore?) {
    self.loop = loop
    self.certificates = certificates
    secureSockets = certificates == nil ? nil : SecureSockets(counts: counts)
  }

  var encryption: (any ClientEncryption)? { secureSockets == nil ? nil : self }

  func watch(_ socket: FileDescriptor, for connection: PollToken) -> Bool {
    do throws(SystemError) {
      try loop.watch(socket, connection, .connection)
      secureSockets?.setToken(connection, of: socket)
      return true
    } catch { return false }
  }

  func receive(from socket: FileDescriptor, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    if let secureSockets, secureSockets.contains(socket) { return secureSockets.receive(from: socket, into: target) }
    return receiveUnencrypted(from: socket, into: target)
  }

  @inline(__always) func receiveUnencrypted(from socket: FileDescriptor, into target: UnsafeMutableRawBufferPointer)
    -> ClientInput
  {
    switch socket.receive(into: target.baseAddress.unsafelyUnwrapped, count: target.count) {
    // A short read means that the socket is empty.
    case .bytes(let count): .bytes(count, mayHaveMore: count == target.count)
    case .wouldBlock: .wouldBlock
    case .closed: .closed
    case .failed: .failed
    }
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: FileDescriptor) -> IOResult {
    if let secureSockets, secureSockets.contains(socket) {
      var part = OutputPart(start: bytes, count: count)
      return secureSockets.send(parts: &part, count: 1, to: socket)
    }
    return socket.send(bytes, count: count)
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: FileDescriptor) -> IOResult {
    if let secureSockets, secureSockets.contains(socket) {
      return secureSockets.send(parts: parts, count: count, to: socket)
    }
    return socket.send(parts, count: count)
  }

  func finishSending(_ socket: FileDescriptor) {
    if let secureSockets, secureSockets.contains(socket) { return secureSockets.finishSending(socket) }
    socket.finishSending()
  }

  func unacknowledgedBytes(of socket: FileDescriptor) -> Int {
    return socket.unacknowledgedBytes + (secureSockets?.unsentBytes(of: socket) ?? 0)
  }

  func bufferedBytes(of socket: FileDescriptor) -> Int { socket.bufferedBytes }

  func close(_ socket: FileDescriptor, discardsOutput: Bool) {
    if let secureSockets, !secureSockets.close(socket, discardsOutput: discardsOutput, at: loop.runningTime) { return }
    if discardsOutput { socket.resetOnClose() }
    closeNow(socket)
  }

  private func closeNow(_ socket: FileDescriptor) {
    loop.unwatch(socket)
    socket.close()
  }
}

extension LinuxClientSockets: ClientEncryption {
  func encrypt(_ socket: FileDescriptor, for listener: ListenerProtocol) {
    guard let context = certificates?.context(for: listener) else {
      preconditionFailure("a node with an encrypted listener has a certificate")
    }
    secureSockets?.add(socket, context)
  }

  func isEncrypted(_ socket: FileDescriptor) -> Bool { secureSockets?.contains(socket) ?? false }
  func applicationProtocol(of socket: FileDescriptor) -> String? { secureSockets?.applicationProtocol(of: socket) }
  func handshakeFailure(of socket: FileDescriptor) -> String? { secureSockets?.handshakeFailure(of: socket) }

  func heldBytes(of socket: FileDescriptor) -> Int { secureSockets?.heldBytes(of: socket) ?? 0 }

  func credentials(of socket: FileDescriptor) -> Credentials? {
    guard let certificate = secureSockets?.clientCertificate(of: socket), let name = certificate.name else {
      return nil
    }
    return .certificate(user: name, issuedAt: certificate.validFrom, expiresAt: certificate.expiresAt)
  }

  func socketReady(_ token: PollToken) {
    if let secureSockets, secureSockets.hasWaiting, let finished = secureSockets.ready(token) { closeNow(finished) }
  }

  func closeExpired() {
    guard let secureSockets, secureSockets.hasWaiting else { return }
    for socket in secureSockets.removeExpired(at: loop.runningTime) { closeNow(socket) }
  }
}
