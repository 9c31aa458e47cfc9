internal import Clocks
internal import Core
internal import EdgeKit
internal import Hosting
internal import Linux
internal import Node
internal import TLS

/// The encrypted connections of one event loop. The edge reads and writes plain bytes and does not know that they are
/// encrypted.
///
/// A record can only be sent as a whole, so bytes that were encrypted count as sent. What the socket does not accept
/// waits here, at most `bytesPerSend` and one record for each connection, and is sent before anything else.
final class SecureSockets {
  /// The most plain bytes that are encrypted before the socket is asked again.
  static let bytesPerSend = 64 << 10
  /// Twice the most that one call can leave in `unsent`.
  private static let maximumUnsent = 2 * (bytesPerSend + 4096)
  /// How often one call reads from a socket.
  private static let readsPerCall = 4
  private static let receiveSize = 64 << 10
  /// The memory that OpenSSL holds during a handshake. It allocates a whole hello, up to 128 KiB, as soon as nine bytes
  /// announce one.
  private static let handshakeBytes = (usual: 32 << 10, withinHello: 160 << 10)
  /// How long the last bytes of a closed connection can wait for a slow client.
  static let lingerTime = TimeSpan.seconds(30)

  private final class Session {
    let connection: TLSConnection
    var unsent = ByteBuffer()
    var token = PollToken(rawValue: 0)
    /// Whether the sending direction closes when `unsent` is empty.
    var isFinished = false
    /// Set when the edge has closed the connection while `unsent` was not empty.
    var closesAt: RunningInstant?
    var hasBegunHandshake = false
    /// Whether the node has answered the client's hello.
    var hasAnswered = false
    var hasFailed = false
    /// The client sends nothing more.
    var hasEnded = false

    init(_ connection: TLSConnection) { self.connection = connection }
  }

  /// With the number of the file descriptor as index.
  private var sessions: [Session?] = []
  /// Connections with unsent bytes.
  private var waiting: [PollToken: FileDescriptor] = [:]
  /// Why handshakes have failed, until their sockets are closed.
  private var handshakeFailures: [FileDescriptor: String] = [:]
  private let records = TLSRecords()
  private let received = UnsafeMutableRawBufferPointer.allocate(byteCount: SecureSockets.receiveSize, alignment: 64)
  private let gathered = UnsafeMutableRawBufferPointer.allocate(byteCount: SecureSockets.bytesPerSend, alignment: 64)
  private let counts: ClientCounts

  init(counts: ClientCounts) { self.counts = counts }

  deinit {
    received.deallocate()
    gathered.deallocate()
  }

  var hasWaiting: Bool { !waiting.isEmpty }

  private func session(of socket: FileDescriptor) -> Session? {
    let index = Int(socket.rawValue)
    return index < sessions.count ? sessions[index] : nil
  }

  func contains(_ socket: FileDescriptor) -> Bool { session(of: socket) != nil }

  /// The client on this new socket speaks TLS.
  func add(_ socket: FileDescriptor, _ context: TLSServerContext) {
    let index = Int(socket.rawValue)
    while index >= sessions.count { sessions.append(nil) }
    sessions[index] = Session(TLSConnection(context, records))
  }

  func setToken(_ token: PollToken, of socket: FileDescriptor) { session(of: socket)?.token = token }

  func clientCertificate(of socket: FileDescriptor) -> ClientCertificate? {
    session(of: socket)?.connection.clientCertificate
  }

  func applicationProtocol(of socket: FileDescriptor) -> String? { session(of: socket)?.connection.applicationProtocol }

  func handshakeFailure(of socket: FileDescriptor) -> String? {
    guard let session = session(of: socket), session.hasBegunHandshake, !session.connection.isEstablished else {
      return nil
    }
    return handshakeFailures[socket]
      ?? "The client has not finished the TLS handshake. It may not trust the node's certificate."
  }

  func heldBytes(of socket: FileDescriptor) -> Int {
    guard let session = session(of: socket), session.hasBegunHandshake else { return 0 }
    if session.connection.isEstablished { return session.unsent.capacity }
    return session.hasAnswered ? Self.handshakeBytes.usual : Self.handshakeBytes.withinHello
  }

  // MARK: Receiving

  func receive(from socket: FileDescriptor, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    guard let session = session(of: socket), !session.hasFailed else { return .failed }
    guard !session.hasEnded else { return .closed }
    var count = 0
    func result(_ end: ClientInput) -> ClientInput { count > 0 ? .bytes(count, mayHaveMore: end != .wouldBlock) : end }
    for _ in 0..<SecureSockets.readsPerCall {
      let space = min(target.count - count - TLSConnection.maximumRecord, received.count)
      guard space >= TLSConnection.maximumRecord else { break }
      switch socket.receive(into: received.baseAddress.unsafelyUnwrapped, count: space) {
      case .bytes(let size):
        let plain = UnsafeMutableRawBufferPointer(rebasing: target[count...])
        let input = receive(UnsafeRawBufferPointer(rebasing: received[..<size]), into: plain, session, socket)
        count += input.count
        // A client can trigger TLS responses without ever reading them, so limit what is buffered.
        guard session.unsent.count <= SecureSockets.maximumUnsent else {
          session.hasFailed = true
          return result(.failed)
        }
        switch input.end {
        case .open: if size < space { return result(.wouldBlock) }
        case .ended:
          session.hasEnded = true
          return result(.closed)
        case .failed:
          session.hasFailed = true
          return result(.failed)
        }
      case .wouldBlock: return result(.wouldBlock)
      case .closed: return result(.closed)
      case .failed: return result(.failed)
      }
    }
    return .bytes(count, mayHaveMore: true)
  }

  private func receive(
    _ bytes: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer, _ session: Session,
    _ socket: FileDescriptor
  ) -> (count: Int, end: TLSConnection.Input) {
    let wasEstablished = session.connection.isEstablished
    let (count, end) = session.connection.receive(bytes, into: target)
    if !wasEstablished {
      session.hasBegunHandshake = true
      if session.connection.isEstablished {
        counts.countHandshake(session.connection.isResumed ? .resumed : .complete)
      } else if case .failed(let error) = end {
        counts.countHandshake(.failed)
        let names =
          session.connection.refusedCertificate.map { " It is for '\($0.subject)', and was issued by '\($0.issuer)'." }
          ?? ""
        handshakeFailures[socket] = "The TLS handshake has failed: \(error).\(names)"
      }
    }
    // The handshake, and the alert that explains an error to the client.
    if !records.output.isEmpty {
      session.hasAnswered = true
      _ = sendRecords(of: session, to: socket)
    }
    return (count, end)
  }

  // MARK: Sending

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: FileDescriptor) -> IOResult {
    // Nothing can be sent to a client before the handshake.
    guard let session = session(of: socket), session.connection.isEstablished, !session.hasFailed else {
      return .closed
    }
    switch sendUnsent(of: session, to: socket) {
    case .bytes: break
    case let other: return other
    }
    var sent = 0
    var part = 0
    var offset = 0
    while part < count {
      var size = 0
      while part < count, size < gathered.count {
        let length = min(parts[part].count - offset, gathered.count - size)
        (gathered.baseAddress.unsafelyUnwrapped + size).copyMemory(from: parts[part].start + offset, byteCount: length)
        size += length
        offset += length
        if offset == parts[part].count {
          part += 1
          offset = 0
        }
      }
      guard session.connection.send(UnsafeRawBufferPointer(rebasing: gathered[..<size])) else {
        // The next connection must not send the records that this one leaves.
        records.output.removeAll()
        return .closed
      }
      sent += size
      switch sendRecords(of: session, to: socket) {
      case .bytes: continue
      case .wouldBlock: return .bytes(sent)
      case let other: return other
      }
    }
    return .bytes(sent)
  }

  /// Sends the records that were just created. Returns `wouldBlock` if some must wait.
  private func sendRecords(of session: Session, to socket: FileDescriptor) -> IOResult {
    defer { records.output.removeAll() }
    var position = 0
    if session.unsent.isEmpty {
      switch socket.send(records.output.readPointer, count: records.output.count) {
      case .bytes(let count): position = count
      case .wouldBlock: break
      case let other: return other
      }
      if position == records.output.count { return .bytes(position) }
    }
    records.output.withUnsafeBytes { session.unsent.append(UnsafeRawBufferPointer(rebasing: $0[position...])) }
    waiting[session.token] = socket
    return .wouldBlock
  }

  /// Sends the records that the socket did not accept before.
  private func sendUnsent(of session: Session, to socket: FileDescriptor) -> IOResult {
    guard !session.unsent.isEmpty else { return .bytes(0) }
    switch socket.send(session.unsent.readPointer, count: session.unsent.count) {
    case .bytes(let count):
      session.unsent.removeFirst(count)
      guard session.unsent.isEmpty else { return .wouldBlock }
      session.unsent = ByteBuffer()
      waiting[session.token] = nil
      if session.isFinished { socket.finishSending() }
      return .bytes(count)
    case let other: return other
    }
  }

  func unsentBytes(of socket: FileDescriptor) -> Int { session(of: socket)?.unsent.count ?? 0 }

  /// The poller has reported a socket. Sends what waits, also for a connection that the edge has closed. Returns the
  /// socket if it can be closed now.
  func ready(_ token: PollToken) -> FileDescriptor? {
    guard let socket = waiting[token], let session = session(of: socket) else { return nil }
    let result = sendUnsent(of: session, to: socket)
    guard session.closesAt != nil else { return nil }
    return result == .wouldBlock ? nil : remove(socket)
  }

  // MARK: Closing

  func finishSending(_ socket: FileDescriptor) {
    // A second call would shut the socket down before the records that still wait.
    guard let session = session(of: socket), !session.isFinished else { return }
    session.isFinished = true
    session.connection.finish()
    if !records.output.isEmpty, sendRecords(of: session, to: socket) == .wouldBlock { return }
    socket.finishSending()
  }

  /// The edge has closed the connection. Returns false if the socket must stay open until its last bytes are sent.
  func close(_ socket: FileDescriptor, discardsOutput: Bool, at now: RunningInstant) -> Bool {
    guard let session = session(of: socket) else { return true }
    if !discardsOutput, !session.hasFailed {
      finishSending(socket)
      if !session.unsent.isEmpty {
        session.closesAt = now + SecureSockets.lingerTime
        counts.countLingeringSockets(1)
        return false
      }
    }
    _ = remove(socket)
    return true
  }

  private func remove(_ socket: FileDescriptor) -> FileDescriptor {
    if let session = session(of: socket) {
      waiting[session.token] = nil
      if session.closesAt != nil { counts.countLingeringSockets(-1) }
    }
    sessions[Int(socket.rawValue)] = nil
    if !handshakeFailures.isEmpty { handshakeFailures[socket] = nil }
    return socket
  }

  /// Closed connections whose clients have not received the last bytes in time.
  func removeExpired(at now: RunningInstant) -> [FileDescriptor] {
    waiting.values.filter { session(of: $0)?.closesAt.map { $0 <= now } ?? false }.map(remove)
  }
}
