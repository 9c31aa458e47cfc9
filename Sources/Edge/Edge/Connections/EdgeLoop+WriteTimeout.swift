internal import Core
internal import EdgeKit

/// Disconnects clients that receive nothing for `writeTimeout`. Slow clients stay connected.
///
/// The poller reports a full socket as writable only when much of its buffer is free, which can take minutes with a
/// slow client. This checks instead whether the number of bytes that the client has not received changes.
extension EdgeLoop {
  /// Records that the socket's send buffer is full. The poller reports when the socket is writable again.
  func markBlocked(_ connection: Connection) {
    connection.isBlocked = true
    connection.requestVisit()
    if connection.progress == nil { blockedConnections.append(connection.key) }
    connection.progress = (runningTime, connection.progress?.unacknowledgedBytes ?? 0)
    memory.count(connection)
  }

  /// Runs once a second.
  func closeStalled() {
    jobs.forEach(exchange(&blockedConnections, with: [])) { [unowned self] key in
      if let connection = connections[key] { closeIfStalled(connection) }
    }
  }

  private func closeIfStalled(_ connection: Connection) {
    guard connection.isBlocked, let progress = connection.progress else { return connection.progress = nil }
    let unacknowledgedBytes = sockets.unacknowledgedBytes(of: connection.socket)
    if unacknowledgedBytes != progress.unacknowledgedBytes {
      connection.progress = (runningTime, unacknowledgedBytes)
    } else if runningTime - progress.at >= settings.writeTimeout {
      counters.writeTimeouts += 1
      connection.noteDisconnect(.writeTimeout)
      return close(connection, discardsOutput: true)
    }
    blockedConnections.append(connection.key)
    memory.count(connection, withSharedOutput: true)
    // The audience's stream keeps growing while this member is stalled, so the audience must be checked too.
    reading.requestVisit(of: connection.audience)
  }

  /// Whether a client that is being disconnected still receives its queued output.
  func isMakingProgress(_ connection: Connection) -> Bool {
    !connection.output.isEmpty && connection.progress.map { runningTime - $0.at < settings.closeTimeout } ?? false
  }
}
