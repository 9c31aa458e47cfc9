internal import Core
internal import HTTP

/// What HTTP clients are told when the node has reached its connection limit.
extension EdgeReactor {
  /// The time in which a connection from the reserve must receive its response.
  static let reserveTimeout = TimeSpan.seconds(2)

  /// Rejects a connection from the reserve that is not a health check, or that sent nothing in time.
  func rejectWhenFull(_ connection: Connection) {
    counters.refused += 1
    sendNodeFull(connection.socket)
    close(connection)
  }

  func sendNodeFull(_ socket: ClientSocket) {
    var problem = Problem(.unavailable, "This node has reached its connection limit. Try again later, or connect to another node.")
    problem.retryAfterSeconds = 5
    var body = ByteBuffer(capacity: 256)
    problem.append(into: &body)
    var response = ByteBuffer(capacity: 512)
    body.withUnsafeBytes { bytes in
      http.appendResponse(.unavailable, "application/problem+json", bytes, ResponseOptions(connection: .close), into: &response) {
        HTTPFieldEncoder.field("Retry-After", decimal: problem.retryAfterSeconds ?? 1, into: &$0)
      }
    }
    // This fits into the kernel's buffer of a new socket. If the client has already gone, the result does not matter.
    _ = response.withUnsafeBytes { host.send($0.baseAddress.unsafelyUnwrapped, count: $0.count, to: socket) }
    host.finishSending(socket)
    // Unread input would turn the close into a reset, and the client might lose the response.
    _ = host.receive(from: socket, into: readBuffer)
  }
}
