import OutgoingHTTP
import Configuration
import Core
import Glibc
import Hosting
import Linux

/// Serves `GET /metrics` for a continuous backup, on a thread that waits neither for the store nor for the cluster.
enum BackupMetrics {
  /// A connection whose request is not complete yet.
  private struct Waiting {
    let descriptor: FileDescriptor
    var request: [UInt8] = []
  }

  /// A further connection closes the oldest one, so silent clients cannot keep Prometheus out.
  private static let maximumConnections = 64
  private static let pauseAfterFailure = TimeSpan.seconds(1)
  private static let maximumRequestBytes = 16 << 10

  static func serve(_ progress: BackupProgress, at address: String) throws {
    let endpoint: Endpoint
    do throws(TextParseError) { endpoint = try Endpoint(reading: address) } catch {
      throw UsageError("--metrics: \(error)")
    }
    for listener in try TCPListener.listen(Address(host: endpoint.host, port: endpoint.port), loops: 1).joined() {
      try POSIXThread.start(named: "metrics") { serve(progress, on: listener) }.detach()
    }
  }

  private static func serve(_ progress: BackupProgress, on listener: TCPListener) {
    var waiting: [Waiting] = []
    while true {
      var entries = (waiting.map(\.descriptor) + [listener.descriptor]).map {
        pollfd(fd: $0.rawValue, events: Int16(POLLIN), revents: 0)
      }
      guard poll(&entries, nfds_t(entries.count), -1) > 0 else { continue }
      for index in waiting.indices.reversed() where entries[index].revents != 0 {
        if !receive(&waiting[index], progress) { waiting.remove(at: index).descriptor.close() }
      }
      guard entries.last?.revents != 0 else { continue }
      switch listener.accept() {
      case .connection(let connection, _): waiting.append(Waiting(descriptor: connection))
      case .outOfDescriptors, .failed: ClientClock.wait(pauseAfterFailure)
      default: break
      }
      if waiting.count > maximumConnections { waiting.removeFirst().descriptor.close() }
    }
  }

  /// Answers a request when it is complete. Returns whether the connection stays open for more of the request.
  private static func receive(_ connection: inout Waiting, _ progress: BackupProgress) -> Bool {
    var received = ByteBuffer()
    guard case .bytes = connection.descriptor.receive(into: &received, atMost: maximumRequestBytes) else {
      return false
    }
    connection.request += received.freeze().array
    let request = String(decoding: connection.request, as: UTF8.self)
    guard request.firstRange(of: "\r\n\r\n") != nil else { return connection.request.count < maximumRequestBytes }
    answer(request, on: connection.descriptor, progress)
    return false
  }

  private static func answer(_ request: String, on connection: FileDescriptor, _ progress: BackupProgress) {
    let isFound = ["GET /metrics ", "GET /metrics?"].contains(where: request.hasPrefix)
    let body = isFound ? text(of: progress) : "Only GET /metrics is served here.\n"
    let response = Bytes(
      "HTTP/1.1 \(isFound ? "200 OK" : "404 Not Found")\r\nContent-Type: text/plain; version=0.0.4\r\n"
        + "Content-Length: \(body.utf8.count)\r\nConnection: close\r\n\r\n\(body)")
    // The response fits into the socket's buffer. If the client has gone, nobody needs it.
    _ = response.withUnsafeBytes { bytes in bytes.baseAddress.map { connection.send($0, count: bytes.count) } }
  }

  private static func text(of progress: BackupProgress) -> String {
    let state = progress.current
    // A spare does not know the lag. Prometheus leaves NaN out of a maximum, so an alert sees only the writer.
    let lag = state.isSpare ? "NaN" : "\(Double(progress.lag.milliseconds) / 1000)"
    return [
      ("tidings_backup_lag_seconds", "gauge", lag, "The age of the newest moment that can be restored."),
      ("tidings_backup_writes_total", "counter", "\(state.writes)", "Files written to the store."),
      ("tidings_backup_written_bytes_total", "counter", "\(state.writtenBytes)", "Bytes written to the store."),
      ("tidings_backup_holes_total", "counter", "\(state.holes)", "Times that the log could not be continued."),
    ].map { name, type, value, help in "# HELP \(name) \(help)\n# TYPE \(name) \(type)\n\(name) \(value)\n" }.joined()
  }
}
