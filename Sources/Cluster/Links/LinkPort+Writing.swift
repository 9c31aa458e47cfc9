internal import Core
internal import Hosting
internal import Wire

extension LinkPort {
  /// Schedules a write at the end of this turn.
  func scheduleWrite(_ connection: LinkConnection) {
    guard !connection.isWriteScheduled, !connection.isBlocked, !connection.isClosed else { return }
    connection.isWriteScheduled = true
    scheduledWrites.append(connection)
  }

  /// Sends the output of this turn.
  public func flush() {
    guard !scheduledWrites.isEmpty else { return }
    var again: [LinkConnection] = []
    var index = 0
    while index < scheduledWrites.count {
      let connection = scheduledWrites[index]
      index += 1
      connection.isWriteScheduled = false
      if !connection.isClosed, !connection.isBlocked, write(connection) { again.append(connection) }
    }
    scheduledWrites.removeAll(keepingCapacity: true)
    for connection in again { scheduleWrite(connection) }
    if !scheduledWrites.isEmpty { loop.requestImmediateTurn() }
  }

  /// Returns true if the connection has reached its limit for this turn and has more to send.
  private func write(_ connection: LinkConnection) -> Bool {
    var left = LinkBounds.writeBytesPerTurn
    while left > 0 {
      writeFramesAhead(connection)
      guard connection.unsent > 0 else {
        if connection.phase == .finishing { finishSending(connection) }
        return false
      }
      let count: Int
      do throws(LinkStreamError) {
        count = try connection.stream.send(
          UnsafeRawBufferPointer(start: connection.outgoing.readPointer + connection.sent, count: connection.unsent))
      } catch {
        handleStreamError(connection, error)
        return false
      }
      guard count > 0 else {
        connection.isBlocked = true
        return false
      }
      counts.bytesSent += count
      connection.sent += count
      left -= count
    }
    return true
  }

  /// Prepares some frames ahead of the stream, but not so many that urgent messages are delayed.
  private func writeFramesAhead(_ connection: LinkConnection) {
    guard connection.unsent < LinkBounds.sendAhead / 2, connection.channel != nil else { return }
    connection.outgoing.removeFirst(connection.sent)
    connection.sent = 0
    while connection.outgoing.count < LinkBounds.sendAhead {
      if connection.channel!.writeNextFrame(into: &connection.outgoing) { continue }
      guard let disconnect = connection.pendingDisconnect.take() else { break }
      enqueueDisconnect(disconnect, on: connection)
    }
    updateBudget(of: connection)
  }

  private func enqueueDisconnect(_ disconnect: NodeDisconnect, on connection: LinkConnection) {
    // The reason in a disconnect message is truncated to the limit, so encoding cannot fail.
    do throws(WireError) {
      try connection.channel!.append(.disconnect(disconnect), limit: settings.frameLimit)
    } catch {
      preconditionFailure("cannot encode a disconnect message: \(error)")
    }
  }

  /// Closes the sending side only, so that the peer can read everything. Closing the stream now would discard unread
  /// data.
  private func finishSending(_ connection: LinkConnection) {
    guard !connection.hasFinishedSending else { return }
    connection.hasFinishedSending = true
    connection.stream.finishSending()
    if connection.peerHasFinished { close(connection, "both sides are done") }
  }

  func ping(_ connection: LinkConnection) {
    guard connection.channel!.queued(.urgent) < settings.urgentBytes else { return }
    enqueue(.ping(stamp: UInt64(bitPattern: host.uptime.nanoseconds)), on: connection)
  }
}
