internal import Core
internal import Reactor
internal import Sealing
internal import Wire

extension LinkPort {
  /// Schedules a write at the end of this turn.
  func scheduleWrite(_ connection: LinkConnection) {
    guard !connection.isWriteScheduled, !connection.isBlocked, !connection.isClosed else { return }
    connection.isWriteScheduled = true
    scheduledWrites.append(connection)
  }

  /// Encrypts and sends the output of this turn.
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
      guard encryptAhead(connection) else { return false }
      guard connection.unsent > 0 else {
        if connection.phase == .finishing { finishSending(connection) }
        return false
      }
      switch connection.descriptor.send(connection.outgoing.readPointer + connection.sent, count: connection.unsent) {
      case .bytes(let count):
        counts.bytesSent += count
        connection.sent += count
        left -= count
      case .wouldBlock:
        connection.isBlocked = true
        return false
      case .closed, .failed:
        handleConnectionEnd(connection)
        return false
      }
    }
    return true
  }

  /// Encrypts some data ahead of the socket, but not so much that urgent messages are delayed. Returns false if the
  /// connection has ended.
  private func encryptAhead(_ connection: LinkConnection) -> Bool {
    guard connection.unsent < LinkBounds.sendAhead / 2, connection.channel != nil else { return true }
    connection.outgoing.removeFirst(connection.sent)
    connection.sent = 0
    do throws(LinkFrameError) {
      while connection.outgoing.count < LinkBounds.sendAhead {
        if try connection.channel!.sealNextFrame(into: &connection.outgoing) { continue }
        guard let disconnect = connection.pendingDisconnect.take() else { break }
        enqueueDisconnect(disconnect, on: connection)
      }
      return true
    } catch {
      close(connection, "\(error)")
      return false
    }
  }

  private func enqueueDisconnect(_ disconnect: NodeDisconnect, on connection: LinkConnection) {
    // The reason in a disconnect message is truncated to the limit, so encoding cannot fail.
    do throws(WireError) {
      try connection.channel!.append(.disconnect(disconnect), limit: settings.frameLimit)
    } catch {
      preconditionFailure("cannot encode a disconnect message: \(error)")
    }
  }

  /// Closes the sending side only, so that the peer can read everything. Closing the socket now would discard unread
  /// data.
  private func finishSending(_ connection: LinkConnection) {
    guard !connection.hasFinishedSending else { return }
    connection.hasFinishedSending = true
    connection.descriptor.finishSending()
    if connection.peerHasFinished { close(connection, "both sides are done") }
  }

  func ping(_ connection: LinkConnection) {
    guard connection.channel!.queued(.urgent) < settings.urgentBytes else { return }
    enqueue(.ping(stamp: UInt64(bitPattern: now.nanoseconds)), on: connection)
  }
}
