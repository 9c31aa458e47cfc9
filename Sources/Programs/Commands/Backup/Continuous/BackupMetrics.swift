import Client
import Configuration
import Core
import Glibc
import Hosting
import Linux

/// Serves `GET /metrics` for a continuous backup, on a thread that waits neither for the store nor for the cluster.
enum BackupMetrics {
  /// Requests are answered one at a time, so a client that sends nothing delays the next one by this much.
  private static let patience = TimeSpan.seconds(1)
  private static let maximumRequestBytes = 16 << 10

  static func serve(_ progress: BackupProgress, at address: String) throws {
    let endpoint: Endpoint
    do throws(TextParseError) { endpoint = try Endpoint(reading: address) } catch {
      throw UsageError("--metrics: \(error)")
    }
    for listener in try TCPListener.listen(Address(host: endpoint.host, port: endpoint.port), loops: 1).joined() {
      try POSIXThread.start(named: "metrics") {
        while true {
          guard isReadable(listener.descriptor, before: ClientClock.now + .seconds(3600)) else { continue }
          switch listener.accept() {
          case .connection(let connection, _): answer(connection, progress)
          case .outOfDescriptors, .failed: ClientClock.wait(patience)
          default: break
          }
        }
      }.detach()
    }
  }

  private static func isReadable(_ descriptor: FileDescriptor, before deadline: Instant) -> Bool {
    var entry = pollfd(fd: descriptor.rawValue, events: Int16(POLLIN), revents: 0)
    let left = (deadline - ClientClock.now).milliseconds
    return left > 0 && poll(&entry, 1, Int32(clamping: left)) > 0
  }

  private static func answer(_ connection: FileDescriptor, _ progress: BackupProgress) {
    defer { connection.close() }
    let deadline = ClientClock.now + patience
    var request = ByteBuffer()
    while request.bytes.text.firstRange(of: "\r\n\r\n") == nil {
      guard request.count < maximumRequestBytes, isReadable(connection, before: deadline),
        case .bytes = connection.receive(into: &request, atMost: maximumRequestBytes)
      else { return }
    }
    let isFound = ["GET /metrics ", "GET /metrics?"].contains(where: request.bytes.text.hasPrefix)
    let body = isFound ? text(of: progress) : "Only GET /metrics is served here.\n"
    let response = Bytes(
      "HTTP/1.1 \(isFound ? "200 OK" : "404 Not Found")\r\nContent-Type: text/plain; version=0.0.4\r\n"
        + "Content-Length: \(body.utf8.count)\r\nConnection: close\r\n\r\n\(body)")
    // The response fits into the socket's buffer. If the client has gone, nobody needs it.
    _ = response.withUnsafeBytes { bytes in bytes.baseAddress.map { connection.send($0, count: bytes.count) } }
  }

  private static func text(of progress: BackupProgress) -> String {
    let state = progress.current
    let lag = Double(progress.lag.milliseconds) / 1000
    return [
      ("tidings_backup_lag_seconds", "gauge", "\(lag)", "The age of the newest moment that can be restored."),
      ("tidings_backup_writes_total", "counter", "\(state.writes)", "Files written to the store."),
      ("tidings_backup_written_bytes_total", "counter", "\(state.writtenBytes)", "Bytes written to the store."),
      ("tidings_backup_holes_total", "counter", "\(state.holes)", "Times that the log could not be continued."),
    ].map { name, type, value, help in "# HELP \(name) \(help)\n# TYPE \(name) \(type)\n\(name) \(value)\n" }.joined()
  }
}
