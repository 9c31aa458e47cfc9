import Core
import Glibc
import Testing

@testable import Hosting
@testable import Linux

@Suite("Accepting connections")
struct AcceptorTests {
  /// A listener with waiting connections, in a process with a limited number of file descriptors.
  private final class LimitedSource: AcceptSource {
    let descriptor = FileDescriptor(998)
    var waiting: Int
    var spare: Int
    var aborted = 0
    var failure: Int32?
    var sentResponses: [[UInt8]] = []
    var attempts = 0

    init(waiting: Int, spare: Int) {
      self.waiting = waiting
      self.spare = spare
    }

    func accept() -> AcceptResult {
      attempts += 1
      if let failure { return .failed(.call("accept", failure)) }
      if aborted > 0 {
        aborted -= 1
        return .aborted
      }
      guard waiting > 0 else { return .wouldBlock }
      guard spare > 0 else { return .outOfDescriptors(.call("accept", EMFILE)) }
      spare -= 1
      waiting -= 1
      return .connection(FileDescriptor(1000), newLoopback())
    }

    func openReserve() -> FileDescriptor? {
      guard spare > 0 else { return nil }
      spare -= 1
      return FileDescriptor(999)
    }

    func close(_ descriptor: FileDescriptor) { spare += 1 }

    func reject(_ connection: FileDescriptor, sending response: [UInt8]) {
      sentResponses.append(response)
      spare += 1
    }
  }

  @Test("A turn accepts at most 256 connections, and the next turn accepts the others")
  func fairness() {
    let source = LimitedSource(waiting: 300, spare: 1000)
    var acceptor = Acceptor(source)
    #expect(acceptor.accept(now: .zero) { _, _ in } == .reachedLimit)
    #expect(acceptor.accepted == 256)
    #expect(acceptor.accept(now: .zero) { _, _ in } == .drained)
    #expect(acceptor.accepted == 300)
  }

  @Test("Without free descriptors, one connection is rejected with a response and accepting is paused")
  func exhaustion() {
    let source = LimitedSource(waiting: 10, spare: 4)
    var acceptor = Acceptor(source, rejectionResponse: [1, 2, 3])
    var handed = 0
    let outcome = acceptor.accept(now: milliseconds(5)) { _, _ in handed += 1 }
    #expect(outcome == .paused(.call("accept", EMFILE)))
    #expect(handed == 3 && acceptor.accepted == 3 && acceptor.rejected == 1)
    #expect(source.sentResponses == [[1, 2, 3]])
    #expect(source.spare == 0, "the reserve descriptor is open again")
    #expect(acceptor.pausedUntil == milliseconds(105))
    #expect(source.attempts == 5, "three accepted, one failed, one rejected")

    acceptor.resume()
    #expect(acceptor.pausedUntil == nil)
    source.spare += 20
    #expect(acceptor.accept(now: milliseconds(105)) { _, _ in } == .drained)
    #expect(acceptor.accepted == 9)
  }

  @Test("If the reserve descriptor cannot be reopened, it is opened after the pause")
  func reserveIsReopened() {
    let source = LimitedSource(waiting: 3, spare: 0)
    var acceptor = Acceptor(source)
    #expect(acceptor.accept(now: .zero) { _, _ in } == .paused(.call("accept", EMFILE)))
    #expect(acceptor.rejected == 0 && source.waiting == 3)
    source.spare = 1
    acceptor.resume()
    #expect(source.spare == 0)
    #expect(acceptor.accept(now: .zero) { _, _ in } == .paused(.call("accept", EMFILE)))
    #expect(acceptor.rejected == 1 && source.waiting == 2)
  }

  @Test("Aborted connections do not end the turn, and cannot extend it indefinitely")
  func abortedConnections() {
    let source = LimitedSource(waiting: 1, spare: 9)
    source.aborted = 5
    var acceptor = Acceptor(source)
    #expect(acceptor.accept(now: .zero) { _, _ in } == .drained)
    #expect(acceptor.accepted == 1)
    source.aborted = .max
    #expect(acceptor.accept(now: .zero) { _, _ in } == .reachedLimit)
  }

  @Test("An unexpected error also pauses accepting")
  func unexpected() {
    let source = LimitedSource(waiting: 1, spare: 9)
    source.failure = ENOMEM
    var acceptor = Acceptor(source)
    #expect(acceptor.accept(now: .zero) { _, _ in } == .paused(.call("accept", ENOMEM)))
    #expect(acceptor.pausedUntil != nil)
  }

  @Test("A rejected client receives the response, even if it has sent data itself")
  func rejectionResponse() throws {
    let listener = try TCPListener.listen(newLoopback(), loops: 1)[0]
    defer { listener.close() }
    let client = try #require(TCPConnector.connect(to: listener.boundAddress).descriptor)
    defer { client.close() }
    var entry = pollfd(fd: client.rawValue, events: Int16(POLLOUT), revents: 0)
    #expect(poll(&entry, 1, 5000) == 1)
    #expect(client.send([UInt8](repeating: 65, count: 500), count: 500) == .bytes(500))
    guard case .connection(let connection, _) = listener.accept() else {
      Issue.record("no connection arrived")
      return
    }
    listener.reject(connection, sending: Array("busy".utf8))
    entry.events = Int16(POLLIN)
    #expect(poll(&entry, 1, 5000) == 1)
    var heard = ByteBuffer()
    #expect(client.receive(into: &heard, atMost: 64) == .bytes(4))
    #expect(heard.withUnsafeBytes { String(decoding: $0, as: UTF8.self) } == "busy")
  }
}

extension TCPConnector.Outcome {
  fileprivate var descriptor: FileDescriptor? {
    switch self {
    case .pending(let descriptor), .connected(let descriptor): descriptor
    case .failed: nil
    }
  }
}
