internal import Clocks
internal import Core
internal import Hosting
public import Wire

extension LinkPort {
  /// Closes all connections and stops accepting and opening new ones. Linked nodes get the reason.
  public func close(sending disconnect: NodeDisconnect?) {
    isClosing = true
    for key in dials.keys {
      if let dial = dials.remove(key) {
        loop.cancel(dial.timer)
        dialByNode[dial.node] = nil
      }
    }
    for key in connections.keys {
      guard let connection = connections[key] else { continue }
      if let disconnect, connection.phase == .linked {
        connection.pendingDisconnect = disconnect
        finish(connection, disconnect.text, waitsLongest: false)
      } else if connection.phase != .finishing {
        close(connection, "this node is stopping")
      }
    }
    flush()
  }

  /// Ends one link. The node that has opened it connects again, and so gets a new hello.
  public func close(link id: ConnectionID, because reason: String) {
    if let connection = connections[id.key], connection.phase == .linked { close(connection, reason) }
  }

  // MARK: Timeouts

  func handleTimeout(_ connection: LinkConnection) {
    connection.timer = .none
    switch connection.phase {
    case .connecting: handleUnreachable(connection, "no answer within \(settings.connectTimeout.milliseconds) ms")
    case .handshake, .greeting: handleHandshakeTimeout(connection)
    case .linked: keepAlive(connection)
    case .finishing: close(connection, "it did not read the closing message in time")
    }
  }

  private func handleHandshakeTimeout(_ connection: LinkConnection) {
    if connection.isAccepted { counts.unidentifiedDropped += 1 }
    let problem =
      connection.phase == .handshake ? "did not prove that it belongs to the cluster" : "did not identify itself"
    report(
      .handshakeTimeout, connection,
      connection.isAccepted
        ? "\(connection.address) connected to the cluster port and \(problem) in time. If it is not a node, block its access to this port."
        : "Cannot open a link to \(describe(connection)): it accepted the connection but \(problem) in time. The node hangs, "
          + "or another program uses this address. This node keeps retrying.")
    close(connection, "it \(problem) in time")
  }

  private func keepAlive(_ connection: LinkConnection) {
    if now - connection.lastReceivedAt >= settings.silenceLimit {
      counts.timeouts += 1
      report(
        .linkTimeout, connection,
        "Received nothing from \(describe(connection)) for \(settings.silenceLimit.milliseconds) ms, so the link was closed. "
          + "The node hangs, or the network in between is broken.")
      return close(connection, "nothing was received for \(settings.silenceLimit.milliseconds) ms")
    }
    if connection.dial != nil { ping(connection) } else { connection.markLiveLane(at: now) }
    setTimer(connection, after: settings.pingPeriod)
  }

  // MARK: Ending connections

  /// Ends a connection and sends the reason to the other side.
  func closeWithReason(_ connection: LinkConnection, _ disconnect: NodeDisconnect, isCounted: Bool = false) {
    if !isCounted { admission.countDisconnect(disconnect.reason) }
    report(.disconnectedByThisNode(disconnect.reason), connection, disconnect.text)
    connection.pendingDisconnect = disconnect
    finish(connection, disconnect.text, waitsLongest: !disconnect.reason.isTemporary)
  }

  /// Handles the reason for which the other side ends the link.
  func handlePeerDisconnect(_ disconnect: NodeDisconnect, on connection: LinkConnection) {
    counts.wireFromPeers.count(disconnect.reason)
    report(
      .disconnectedByPeer(disconnect.reason), connection, "Link ended by \(describe(connection)): \(disconnect.text)")
    detach(connection, disconnect.text, waitsLongest: !disconnect.reason.isTemporary)
    close(connection, disconnect.text)
  }

  func handleInvalidData(_ connection: LinkConnection, _ error: WireError) {
    closeWithReason(connection, admission.unreadable(error), isCounted: true)
  }

  func handleStreamError(_ connection: LinkConnection, _ error: LinkStreamError) {
    switch error {
    case .ended: handleConnectionEnd(connection)
    case .unreachable(let problem): handleUnreachable(connection, problem)
    case .refused(let problem):
      counts.handshakesRefused += 1
      let direction =
        connection.isAccepted
        ? "Refused a connection from \(connection.address)" : "Cannot open a link to \(describe(connection))"
      report(.handshakeFailed, connection, "\(direction): \(problem).")
      // Closing with unread input would reset the connection, and the peer might not learn the reason.
      finish(connection, problem, waitsLongest: true)
    case .damaged(let problem):
      counts.invalidFrames += 1
      report(.invalidFrame, connection, "The link to \(describe(connection)) was closed: \(problem).")
      close(connection, problem)
    }
  }

  func closeSlow(_ connection: LinkConnection) {
    counts.tooSlow += 1
    report(
      .tooSlow, connection,
      "Closed the connection of \(describe(connection)), because it does not read its responses (\(connection.channel!.queuedBytes()) "
        + "bytes were waiting). It resumes when it reconnects. The node is overloaded, or the network to it is too slow."
    )
    close(connection, "it does not read its responses")
  }

  /// Handles the end of a connection by the peer or the network.
  func handleConnectionEnd(_ connection: LinkConnection) {
    switch connection.phase {
    case .connecting: handleUnreachable(connection, "the connection was refused")
    case .handshake where !connection.isAccepted, .greeting where !connection.isAccepted:
      handleUnreachable(connection, "it closed the connection during the handshake; its log shows the reason")
    case .handshake, .greeting, .linked, .finishing: close(connection, "the connection ended")
    }
  }

  /// Sends the remaining output, then closes the connection.
  func finish(_ connection: LinkConnection, _ problem: String, waitsLongest: Bool, within time: TimeSpan? = nil) {
    detach(connection, problem, waitsLongest: waitsLongest)
    guard !connection.isClosed else { return }
    connection.phase = .finishing
    connection.incompleteInput.removeAll(keepingCapacity: false)
    setTimer(connection, after: time ?? settings.disconnectTimeout)
    scheduleWrite(connection)
  }

  func close(_ connection: LinkConnection, _ problem: String) {
    guard !connection.isClosed else { return }
    connection.isClosed = true
    loop.cancel(connection.timer)
    connections.remove(connection.key)
    connection.stream.close()
    unidentified.removeAll { $0 == connection.key }
    if connection.isAnsweringGossip { gossipAnswersInProgress -= 1 }
    detach(connection, problem, waitsLongest: false)
    connection.channel = nil
    updateBudget(of: connection)
  }

  /// Stops using a connection as a link or for a gossip request, and schedules the next attempt of its dial. Only the
  /// first call has an effect. The host is notified last, because it may call any method.
  private func detach(_ connection: LinkConnection, _ problem: String, waitsLongest: Bool) {
    guard !connection.isDetached else { return }
    connection.isDetached = true
    let wasLinked = connection.phase == .linked
    // Nothing may be queued on this connection from now on.
    connection.phase = .finishing
    if let hello = connection.hello { admission.linkClosed(hello) }
    switch connection.purpose {
    case .accepted:
      if let node = connection.hello?.node, incoming[node] == connection.key { incoming[node] = nil }
    case .dialled(let dial):
      if dial.connection == connection.key {
        if let since = connection.linkedSince, now - since >= settings.stableAfter { dial.failures = 0 }
        scheduleRetry(dial, problem, waitsLongest: waitsLongest)
      }
    case .gossipRequest(let ticket, _): gossip?.handleAnswer(ticket, .failure(GossipRequestError(text: problem)))
    }
    if wasLinked, let hello = connection.hello {
      counts.unlinked += 1
      host.unlinked(hello.node, dialled: connection.dial != nil, connection: connection.id)
    }
  }
}
