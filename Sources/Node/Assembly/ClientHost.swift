internal import Access
internal import Clocks
internal import Core
internal import Edge
internal import Reactor
internal import Synchronization
internal import TLS

/// Gives an edge the sockets and timers of its event loop. Encrypts and decrypts for the clients that speak TLS.
final class ClientHost: EdgeHost {
  private let loop: ReactorLoop<NodeReactor>
  private let counts: ClientCounts
  /// nil if no listener uses TLS.
  private let secureSockets: SecureSockets?
  private let proxies: TrustedProxies

  init(loop: ReactorLoop<NodeReactor>, counts: ClientCounts, usesTLS: Bool, proxies: TrustedProxies) {
    self.proxies = proxies
    self.loop = loop
    self.counts = counts
    secureSockets = usesTLS ? SecureSockets(counts: counts) : nil
  }

  /// The client on this new socket speaks TLS.
  func encrypt(_ socket: ClientSocket, with context: TLSServerContext) { secureSockets?.add(FileDescriptor(socket.rawValue), context) }

  /// Call this before the edge handles the event.
  @inline(__always)
  func socketReady(_ token: PollToken) {
    if let secureSockets, secureSockets.hasWaiting, let finished = secureSockets.ready(token) { closeNow(finished) }
  }

  func closeExpired() {
    guard let secureSockets, secureSockets.hasWaiting else { return }
    for socket in secureSockets.removeExpired(at: loop.now) { closeNow(socket) }
  }

  private func closeNow(_ socket: FileDescriptor) {
    loop.unwatch(socket)
    socket.close()
  }

  var instant: Instant { loop.now }
  var wallTime: WallTime { loop.wallTime }
  func schedule(_ timer: TimerKey, at deadline: Instant) -> TimerID { loop.schedule(timer, at: deadline) }
  func cancel(_ timer: TimerID) { loop.cancel(timer) }
  func requestImmediateTurn() { loop.requestImmediateTurn() }
  func requestTurn(at deadline: Instant) { loop.requestTurn(at: deadline) }

  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool {
    do throws(ReactorError) {
      try loop.watch(FileDescriptor(socket.rawValue), connection, .connection)
      secureSockets?.setToken(connection, of: FileDescriptor(socket.rawValue))
      return true
    } catch { return false }
  }

  func credentials(of socket: ClientSocket) -> Credentials? {
    guard let certificate = secureSockets?.clientCertificate(of: FileDescriptor(socket.rawValue)), let name = certificate.name else { return nil }
    return .certificate(user: name, issuedAt: certificate.validFrom, expiresAt: certificate.expiresAt)
  }

  func isEncrypted(_ socket: ClientSocket) -> Bool { secureSockets?.contains(FileDescriptor(socket.rawValue)) ?? false }

  func applicationProtocol(of socket: ClientSocket) -> String? { secureSockets?.applicationProtocol(of: FileDescriptor(socket.rawValue)) }

  func source(of socket: ClientSocket, forwardedFor: String?) -> ClientSource {
    guard let peer = FileDescriptor(socket.rawValue).peerAddress else { return .unknown }
    let address = proxies.client(behind: peer.unmapped, forwardedFor: forwardedFor)
    return ClientSource(high: address.v6Bits.high, low: address.v6Bits.low, text: address.host)
  }

  func receive(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    let descriptor = FileDescriptor(socket.rawValue)
    if let secureSockets, secureSockets.contains(descriptor) { return secureSockets.receive(from: descriptor, into: target) }
    return switch descriptor.receive(into: target.baseAddress.unsafelyUnwrapped, count: target.count) {
    // A short read means that the socket is empty.
    case .bytes(let count): .bytes(count, mayHaveMore: count == target.count)
    case .wouldBlock: .wouldBlock
    case .closed: .closed
    case .failed: .failed
    }
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult {
    let descriptor = FileDescriptor(socket.rawValue)
    if let secureSockets, secureSockets.contains(descriptor) {
      var part = OutputPart(start: bytes, count: count)
      return secureSockets.send(parts: &part, count: 1, to: descriptor)
    }
    return descriptor.send(bytes, count: count)
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult {
    let descriptor = FileDescriptor(socket.rawValue)
    if let secureSockets, secureSockets.contains(descriptor) { return secureSockets.send(parts: parts, count: count, to: descriptor) }
    return descriptor.send(parts, count: count)
  }

  func finishSending(_ socket: ClientSocket) {
    let descriptor = FileDescriptor(socket.rawValue)
    if let secureSockets, secureSockets.contains(descriptor) { return secureSockets.finishSending(descriptor) }
    descriptor.finishSending()
  }

  func unacknowledgedBytes(of socket: ClientSocket) -> Int {
    let descriptor = FileDescriptor(socket.rawValue)
    return descriptor.unacknowledgedBytes + (secureSockets?.unsentBytes(of: descriptor) ?? 0)
  }

  func close(_ socket: ClientSocket, discardsOutput: Bool) {
    let descriptor = FileDescriptor(socket.rawValue)
    if let secureSockets, !secureSockets.close(descriptor, discardsOutput: discardsOutput, at: loop.now) { return }
    if discardsOutput { descriptor.resetOnClose() }
    closeNow(descriptor)
  }

  func changeClientCount(_ count: ClientCount, by change: Int) -> Int { counts.change(count, by: change) }

  func randomNumber() -> UInt64 {
    var generator = SystemRandomNumberGenerator()
    return generator.next()
  }
}

/// The clients of all event loops of a node.
final class ClientCounts: Sendable {
  private let connections = Atomic<Int>(0)
  private let reservedConnections = Atomic<Int>(0)
  private let currentMQTTClients = Atomic<Int>(0)
  private let highestMQTTClients = Atomic<Int>(0)
  private let anonymousFilterBytes = Atomic<Int>(0)
  private let anonymousOutputBytes = Atomic<Int>(0)
  private let completeHandshakes = Atomic<Int>(0)
  private let resumedHandshakes = Atomic<Int>(0)
  private let failedHandshakes = Atomic<Int>(0)

  var mqttClients: Int { currentMQTTClients.load(ordering: .relaxed) }
  /// The highest number of MQTT clients since the start.
  var maximumMQTTClients: Int { highestMQTTClients.load(ordering: .relaxed) }

  /// How a TLS handshake ended.
  enum Handshake: String, CaseIterable {
    case complete
    /// The client continued an earlier session, which is faster.
    case resumed
    case failed
  }

  func countHandshake(_ end: Handshake) {
    switch end {
    case .complete: completeHandshakes.add(1, ordering: .relaxed)
    case .resumed: resumedHandshakes.add(1, ordering: .relaxed)
    case .failed: failedHandshakes.add(1, ordering: .relaxed)
    }
  }

  func handshakes(_ end: Handshake) -> Int {
    switch end {
    case .complete: completeHandshakes.load(ordering: .relaxed)
    case .resumed: resumedHandshakes.load(ordering: .relaxed)
    case .failed: failedHandshakes.load(ordering: .relaxed)
    }
  }

  func change(_ count: ClientCount, by change: Int) -> Int {
    switch count {
    case .connections: return connections.add(change, ordering: .relaxed).newValue
    case .reservedConnections: return reservedConnections.add(change, ordering: .relaxed).newValue
    case .anonymousFilterBytes: return anonymousFilterBytes.add(change, ordering: .relaxed).newValue
    case .anonymousOutputBytes: return anonymousOutputBytes.add(change, ordering: .relaxed).newValue
    case .mqttClients:
      let clients = currentMQTTClients.add(change, ordering: .relaxed).newValue
      highestMQTTClients.max(clients, ordering: .relaxed)
      return clients
    }
  }
}
