internal import Access
internal import Clocks
internal import Core

/// The streams of all HTTP/2 connections of an event loop. Each has a socket that exists only here.
final class HTTP2Service: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  private var streams = SlotTable<HTTP2Stream>()
  var sessionsWithOutput: [HTTP2Session] = []

  init(_ edge: EdgeReactor) { self.edge = edge }

  /// A client for a new request.
  func accept(_ stream: HTTP2Stream, isFromLoopback: Bool) {
    let key = streams.insert(stream)
    edge.accept(ClientSocket(-1 - Int32(key.index)), isFromLoopback: isFromLoopback, speaking: .http)
  }

  func stream(of socket: ClientSocket) -> HTTP2Stream? { key(of: socket).flatMap { streams[$0] } }

  private func key(of socket: ClientSocket) -> SlotKey? { streams.key(at: UInt32(-1 - socket.rawValue)) }

  func close(_ socket: ClientSocket) {
    guard let key = key(of: socket), let stream = streams.remove(key) else { return }
    stream.session.abandon(stream)
  }

  func install(in registry: inout ProtocolRegistry) {
    host.http2 = self
    // The output of the streams moves to their connections.
    registry.carriedOutput.append(
      ProtocolRegistry.Batch { [self] in
        !sessionsWithOutput.isEmpty
      } flush: { [self] in
        while let session = sessionsWithOutput.popLast() { session.flush() }
      })
  }
}

/// The sockets of the event loop, and those of the HTTP/2 streams, which have negative numbers.
final class EdgeSockets: EdgeHost {
  private let host: any EdgeHost
  /// Set when the edge exists.
  unowned(unsafe) var http2: HTTP2Service!

  init(_ host: any EdgeHost) { self.host = host }

  var instant: Instant { host.instant }
  var wallTime: WallTime { host.wallTime }
  func schedule(_ timer: TimerKey, at deadline: Instant) -> TimerID { host.schedule(timer, at: deadline) }
  func cancel(_ timer: TimerID) { host.cancel(timer) }
  func requestImmediateTurn() { host.requestImmediateTurn() }
  func requestTurn(at deadline: Instant) { host.requestTurn(at: deadline) }
  func changeClientCount(_ count: ClientCount, by change: Int) -> Int { host.changeClientCount(count, by: change) }
  func randomNumber() -> UInt64 { host.randomNumber() }
  func applicationProtocol(of socket: ClientSocket) -> String? { socket.isStream ? nil : host.applicationProtocol(of: socket) }

  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool {
    guard socket.isStream else { return host.watch(socket, for: connection) }
    http2.stream(of: socket)?.token = connection
    return true
  }

  func receive(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    guard socket.isStream else { return host.receive(from: socket, into: target) }
    return http2.stream(of: socket)?.receive(into: target) ?? .failed
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult {
    guard socket.isStream else { return host.send(bytes, count: count, to: socket) }
    guard let stream = http2.stream(of: socket) else { return .closed }
    guard let accepted = stream.send(UnsafeRawBufferPointer(start: bytes, count: count)) else { return .closed }
    return accepted == 0 && count > 0 ? .wouldBlock : .bytes(accepted)
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult {
    guard socket.isStream else { return host.send(parts: parts, count: count, to: socket) }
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

  func credentials(of socket: ClientSocket) -> Credentials? {
    guard socket.isStream else { return host.credentials(of: socket) }
    return http2.stream(of: socket)?.session.socket.flatMap(host.credentials)
  }

  func isEncrypted(_ socket: ClientSocket) -> Bool {
    guard socket.isStream else { return host.isEncrypted(socket) }
    return http2.stream(of: socket)?.session.socket.map(host.isEncrypted) ?? false
  }

  func source(of socket: ClientSocket, forwardedFor: String?) -> ClientSource {
    guard let real = socket.isStream ? http2.stream(of: socket)?.session.socket : socket else { return .unknown }
    return host.source(of: real, forwardedFor: forwardedFor)
  }

  func finishSending(_ socket: ClientSocket) {
    guard socket.isStream else { return host.finishSending(socket) }
    guard let stream = http2.stream(of: socket) else { return }
    stream.finishOutput()
    // The client has received its response, and there is nothing else to wait for.
    stream.hasInputEnded = true
  }

  func unacknowledgedBytes(of socket: ClientSocket) -> Int {
    socket.isStream ? http2.stream(of: socket)?.unsentBytes ?? 0 : host.unacknowledgedBytes(of: socket)
  }

  func close(_ socket: ClientSocket, discardsOutput: Bool) {
    if socket.isStream { http2.close(socket) } else { host.close(socket, discardsOutput: discardsOutput) }
  }
}

extension ClientSocket {
  /// Whether this is a stream of an HTTP/2 connection.
  var isStream: Bool { rawValue < 0 }
}
