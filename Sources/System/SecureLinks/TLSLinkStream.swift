internal import Core
internal import Hosting
internal import Links
internal import Linux
internal import TLS

/// One socket of the cluster port and its TLS connection.
final class TLSLinkStream: LinkStream {
  /// The most plain bytes that are encrypted before the socket is asked again. A record cannot be taken back, so these
  /// count as sent.
  private static let bytesPerSend = 64 << 10

  private let socket: FileDescriptor
  private var network: TLSLinkNetwork
  /// nil until the socket is connected.
  private var tls: TLSLinkConnection?
  /// Records that the socket has not accepted yet.
  private var unsent = ByteBuffer()
  /// Whether the sending direction closes when `unsent` is empty.
  private var isFinishing = false
  private var peerHasFinished = false
  /// What the next `receive` throws. The bytes before the error are delivered first.
  private var pendingError: LinkStreamError?
  private var discardsInput = false

  init(_ socket: FileDescriptor, isAccepted: Bool, _ network: TLSLinkNetwork) {
    self.socket = socket
    self.network = network
    if isAccepted { tls = TLSLinkConnection(network.context, isAccepted: true, network.records) }
  }

  var state: LinkStreamState {
    guard let tls else { return .connecting }
    return tls.connection.isEstablished ? .open : .authenticating
  }

  func watch(_ token: PollToken) throws(LinkStreamError) {
    do throws(SystemError) {
      try TLSLinkNetwork.options.apply(to: socket)
      try network.loop.watch(socket, token, .connection)
    } catch {
      throw .unreachable("\(error)")
    }
  }

  func unwatch() { network.loop.unwatch(socket) }

  func move(to network: TLSLinkNetwork) {
    self.network = network
    tls?.connection.use(network.records)
  }

  func handle(_ readiness: Readiness) throws(LinkStreamError) {
    if readiness.contains(.peerFinished) || readiness.contains(.hangup) { peerHasFinished = true }
    if tls == nil {
      if let error = TCPConnector.connectionError(of: socket) { throw .unreachable("\(error)") }
      guard readiness.contains(.writable) else { return }
      tls = TLSLinkConnection(network.context, isAccepted: false, network.records)
    }
    flush()
  }

  func receive(into buffer: inout ByteBuffer, limit: Int) throws(LinkStreamError) -> Bool {
    if let error = pendingError.take() { throw error }
    guard let tls else { return false }
    let space = min(limit, network.received.count)
    switch socket.receive(into: network.received.baseAddress.unsafelyUnwrapped, count: space) {
    case .wouldBlock: return false
    case .closed, .failed: throw .ended
    case .bytes(let size):
      if !discardsInput {
        decrypt(UnsafeRawBufferPointer(rebasing: network.received[..<size]), with: tls, into: &buffer)
      }
      // A short read means that the socket is empty. But the poller does not report an end again that arrived together
      // with the data.
      return size == space || peerHasFinished || pendingError != nil
    }
  }

  private func decrypt(_ bytes: UnsafeRawBufferPointer, with tls: TLSLinkConnection, into buffer: inout ByteBuffer) {
    let space = bytes.count + TLSConnection.maximumRecord
    let (count, input) = tls.receive(
      bytes, into: UnsafeMutableRawBufferPointer(start: buffer.reserve(space), count: space))
    buffer.advance(count)
    // The handshake, and the alert that explains an error to the peer.
    flush()
    switch input {
    case .open: return
    case .ended: pendingError = .ended
    case .failed(let error):
      pendingError = tls.hasReceivedData ? .damaged(error.description) : .refused(error.description)
    }
    discardsInput = true
  }

  func send(_ bytes: UnsafeRawBufferPointer) throws(LinkStreamError) -> Int {
    guard let tls, flush() else { throw .ended }
    guard unsent.isEmpty else { return 0 }
    let part = UnsafeRawBufferPointer(rebasing: bytes.prefix(TLSLinkStream.bytesPerSend))
    let isEncrypted = tls.connection.send(part)
    guard flush(), isEncrypted else { throw .ended }
    return part.count
  }

  func finishSending() {
    tls?.connection.finish()
    isFinishing = true
    flush()
  }

  func close() { socket.close() }

  /// Sends the waiting records and the new ones, as far as the socket accepts them. Returns false if the connection is
  /// broken, which the poller reports too.
  @discardableResult
  private func flush() -> Bool {
    if unsent.isEmpty {
      swap(&unsent, &network.records.output)
    } else {
      network.records.output.withUnsafeBytes { unsent.append($0) }
    }
    network.records.output.removeAll()
    while !unsent.isEmpty {
      switch socket.send(unsent.readPointer, count: unsent.count) {
      case .bytes(let count): unsent.removeFirst(count)
      case .wouldBlock: return true
      case .closed, .failed: return false
      }
    }
    if isFinishing { socket.finishSending() }
    isFinishing = false
    return true
  }
}
