internal import Access
internal import Clocks
internal import Core
public import EdgeKit
internal import Security

extension EdgeLoop {
  // MARK: Accepting

  /// Accepts the socket of a client that connected to a listener of this event loop. With `hasProxyHeader`, trusted
  /// proxies begin with the PROXY protocol.
  public func accept(
    _ socket: ClientSocket, from address: RemoteAddress, speaking listener: ListenerProtocol,
    hasProxyHeader: Bool = false
  ) {
    counters.accepted += 1
    guard let served = registry.listeners[listener],
      let pool = connectionBudget.findRoom(for: socket, servesHealthChecks: listener.servesHealthChecks)
    else {
      refuse(socket, from: address, with: registry.listeners[listener]?.refusal() ?? Bytes())
      return sockets.close(socket, discardsOutput: false)
    }
    var session = served.makeSession()
    if hasProxyHeader, settings.isTrustedProxy(address) { session = ProxyHeaderReader(before: session) }
    let key = connections.insert { Connection(self, key: $0, socket: socket, session: session) }
    guard let connection = connections[key] else { return }
    connection.isFromReserve = pool == .reserve
    connection.address = address
    guard sockets.watch(socket, for: PollToken(kind: Self.connectionKind, key)) else {
      connectionBudget.release(pool)
      connection.transport.connections -= 1
      connections.remove(key)
      return sockets.close(socket, discardsOutput: false)
    }
    connection.updatePlace()
    connection.watchSignIn()
    start(connection)
  }

  func start(_ connection: Connection) {
    connection.notify(.started)
    // Most clients send something immediately after connecting.
    read(connection)
  }

  func startClient(speaking session: any ClientProtocol) -> Client {
    _ = connectionBudget.acquire(.regular, upTo: .max)
    let key = connections.insert { Connection(self, key: $0, socket: .none, session: session) }
    guard let connection = connections[key] else { preconditionFailure("a new connection is not in its slot") }
    connection.markAsOfNode()
    connection.setAccess(ClientAccess(.anonymous, .everything))
    return connection
  }

  /// Overrides the configured connection limit. Signed-in users stay connected even if they exceed the new limit.
  public func limitConnections(to limit: Int) { connectionBudget.limit = limit }

  /// The node has reached its connection limit. The caller closes the socket.
  func refuse(_ socket: ClientSocket, from address: RemoteAddress, with refusal: Bytes) {
    counters.refused += 1
    let limit =
      pressure.isHigh
      ? "its --memory"
      : connectionBudget.limit < settings.maximumConnections
        ? "the connections that its limit of open files allows" : "--max-connections"
    record(Refusal(.limit, "The node has reached \(limit).", client: ClientDescription(address: address)))
    guard !refusal.isEmpty else { return }
    // This fits into the kernel's buffer of a new socket. If the client has already gone, the result does not matter.
    _ = refusal.withUnsafeBytes { sockets.send($0.baseAddress.unsafelyUnwrapped, count: $0.count, to: socket) }
    sockets.finishSending(socket)
    // Unread input would turn the close into a reset, and the client might lose the response.
    _ = sockets.receive(from: socket, into: buffer(for: socket))
  }

  // MARK: Writing

  /// Schedules a write at the end of this turn.
  func scheduleWrite(_ connection: Connection) {
    guard !connection.isWriteScheduled, !connection.isBlocked, !connection.isClosed else { return }
    connection.isWriteScheduled = true
    connectionsToWrite.append(connection)
  }

  /// Call this between two clients in a loop with a time limit. Sending can take ten times as long as producing the
  /// output, so the time limit must include the sending.
  func flushWritesIfMany() { if connectionsToWrite.count >= Jobs.rowsPerStep { measured(flushWrites) } }

  func flushWrites() {
    var index = 0
    while index < connectionsToWrite.count {
      let connection = connectionsToWrite[index]
      connection.isWriteScheduled = false
      if !connection.isClosed, !connection.isBlocked { write(connection) }
      index += 1
    }
    connectionsToWrite.clear()
    outputs.finishTurn()
  }

  /// Sends the connection's own output, then continues with the stream of its audience.
  func write(_ connection: Connection) {
    guard sendQueued(connection) else {
      // The connection's own output is first; the stream waits.
      if let audience = connection.audience { audience.members[connection.memberIndex].isStalled = true }
      if connection.wantsNewest, connection.audience != nil { reading.fallBehind(connection) }
      return
    }
    memory.recount(connection)
    if connection.closesWhenSent {
      finishSending(connection)
      return
    }
    if connection.audience != nil { reading.resumeMember(connection) }
    if connection.reader != nil { reading.scheduleReader(of: connection) }
    connection.notify(.outputSent)
    resumeReading(connection)
  }

  /// Returns whether everything was sent.
  func sendQueued(_ connection: Connection) -> Bool {
    connection.encodeOutput()
    while let segment = connection.output.sharedSegments.first {
      switch sockets.send(segment.start, count: segment.count, to: connection.socket) {
      case .bytes(let sent):
        fanout.counters.bytes += sent
        sockets.countSent(sent, to: connection.key)
        connection.transport.sharedBytes += sent
        if sent < segment.count {
          connection.output.sharedSegments[0].start += sent
          connection.output.sharedSegments[0].count -= sent
          markBlocked(connection)
          return false
        }
        release(segment)
        connection.output.sharedSegments.removeFirst()
      case .wouldBlock:
        markBlocked(connection)
        return false
      case .closed, .failed:
        close(connection)
        return false
      }
    }
    while connection.output.sent < connection.output.own.count {
      let start = connection.output.own.readPointer + connection.output.sent
      switch sockets.send(start, count: connection.output.own.count - connection.output.sent, to: connection.socket) {
      case .bytes(let sent):
        fanout.counters.bytes += sent
        sockets.countSent(sent, to: connection.key)
        connection.output.sent += sent
      case .wouldBlock:
        markBlocked(connection)
        connection.output.compact()
        return false
      case .closed, .failed:
        guard connection.traits.contains(.finishesInput) else {
          close(connection)
          return false
        }
        connection.output.sent = connection.output.own.count
        connection.mayReadMore = true
        connection.peerHasShutDown = true
      }
    }
    outputs.takeBack(from: connection)
    return true
  }

  // MARK: Timers and closing

  func setTimer(_ connection: Connection, after span: TimeSpan) {
    if connection.timer != .none { host.cancel(connection.timer) }
    connection.timer = host.schedule(
      TimerKey(PollToken(kind: Self.connectionTimer, connection.key).rawValue), at: runningTime + span)
  }

  func clearTimer(_ connection: Connection) {
    if connection.timer != .none { host.cancel(connection.timer) }
    connection.timer = .none
  }

  func release(_ segment: OutputQueue.SharedSegment) {
    switch segment.owner {
    case .arena(let format, let chunk): fanout[format].arena.release(chunk)
    case .body(let body): body.receivers -= 1
    case .own: break
    }
  }

  /// Closes the connection after everything queued has been sent. No more input is read.
  func closeWhenSent(_ connection: Connection) {
    connection.notify(.closing)
    connection.closesWhenSent = true
    detach(connection)
    setTimer(connection, after: settings.closeTimeout)
    scheduleWrite(connection)
  }

  /// Closes the sending side, and gives the peer time to notice. An immediate close with unread input would reset the
  /// connection, and the peer might lose the response.
  func finishSending(_ connection: Connection) {
    sockets.finishSending(connection.socket)
    switch sockets.receive(from: connection.socket, into: readBuffer) {
    case .bytes:
      // The rest of a refused upload can be megabytes, so it is discarded in turns, like all other input.
      connection.mayReadMore = true
      turns.add(connection)
    case .wouldBlock: break
    case .closed, .failed: return close(connection)
    }
    connection.closesWhenSent = false
    detach(connection)
    setTimer(connection, after: TimeSpan.seconds(2))
  }

  /// Ends everything that the connection has besides its socket and its output.
  func detach(_ connection: Connection) {
    let closing = closingProtocols[connection.transportIndex]
    guard connection.session !== closing else { return }
    connection.reportDisconnect()
    for attachment in registry.topicHolders { attachment.clientEnded(connection) }
    // The protocol may need the current cursors of its subscriptions.
    connection.notify(.ended)
    connection.connectedAt = nil
    if connection.audience != nil { reading.leaveAudience(connection) }
    if connection.reader != nil || connection.extras?.questions.isEmpty == false { reading.hasReaderLeft = true }
    connection.stopReading()
    reading.abandonOwnAudience(of: connection)
    // The protocol and the questions may refer to the connection.
    if connection.extras != nil {
      connection.changeExtras { extras in
        extras.questions = Queue()
        extras.waitingWork = []
      }
    }
    connection.speak(closing)
  }

  /// With `discardsOutput`, the kernel no longer sends what the client has not received.
  func close(_ connection: Connection, discardsOutput: Bool = false) {
    guard !connection.isClosed else { return }
    connection.isClosed = true
    connection.transport.connections -= 1
    if let failure = sockets.handshakeFailure(of: connection.socket) { connection.recordRefusal(.tls, failure) }
    memory.recount(connection)
    detach(connection)
    for segment in connection.output.sharedSegments { release(segment) }
    if !connection.output.isEmpty { connection.output.sharedSegments.removeAll() }
    clearTimer(connection)
    if connection.access.digest != nil { connection.setAccess(access.everybody) }
    // `updatePlace` finds the carrier through the socket, so it must run before the socket is closed.
    connection.updatePlace()
    socketMemory.measure(connection)
    connections.remove(connection.key)
    if !discardsOutput, !isDraining, sockets.holdsOutput(connection.socket) { return linger(after: connection) }
    sockets.close(connection.socket, discardsOutput: discardsOutput)
    connectionBudget.release(connection.budgetPool)
  }

  /// Keeps a closed connection's socket open while the kernel still holds output for it. A new connection takes over
  /// the socket and its place in the connection limit, and can be evicted like any pending connection.
  private func linger(after old: Connection) {
    sockets.finishSending(old.socket)
    let key = connections.insert {
      Connection(self, key: $0, socket: old.socket, session: LingeringProtocol(old.transport))
    }
    guard let connection = connections[key] else { preconditionFailure("a new connection is not in its slot") }
    connection.isFromReserve = old.isFromReserve
    connection.address = old.address
    connection.updatePlace()
    socketMemory.measure(connection)
    connection.notify(.started)
  }
}
