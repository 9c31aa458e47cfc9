internal import Clocks
internal import Core
internal import Hosting
internal import Wire

extension LinkPort {
  func read(_ connection: LinkConnection) {
    // The connection has reached its limit for this turn and continues in the next one.
    guard !connection.isReadDeferred else { return }
    reading = (0, nil)
    dispatchWaiting(on: connection)
    for _ in 0..<LinkBounds.readsPerTurn {
      if connection.isClosed || connection.isReadDeferred { return }
      let isUnauthenticated = connection.phase == .handshake
      let limit = isUnauthenticated ? LinkBounds.unauthenticatedReadBytes : LinkBounds.readBytes
      input.removeAll()
      input.append(connection.incompleteInput.bytes)
      let mayHaveMore: Bool
      do throws(LinkStreamError) {
        mayHaveMore = try connection.stream.receive(into: &input, limit: limit)
      } catch {
        handleStreamError(connection, error)
        // After a refusal, the connection waits for the peer's end, which may have arrived already.
        if connection.isClosed { return } else { continue }
      }
      followStream(connection)
      if input.count > connection.incompleteInput.count {
        counts.bytesReceived += input.count - connection.incompleteInput.count
        connection.lastReceivedAt = now
        processInput(connection)
      }
      if connection.isClosed || !mayHaveMore { return }
    }
    deferReading(connection)
  }

  /// Lets other connections continue first.
  private func deferReading(_ connection: LinkConnection) {
    guard !exchange(&connection.isReadDeferred, with: true) else { return }
    _ = loop.schedule(TimerKey(PollToken(kind: Self.deferredReadTimer, connection.key).rawValue), at: now)
  }

  /// Processes the bytes in `input` for this connection and keeps an incomplete frame.
  private func processInput(_ connection: LinkConnection) {
    var at = 0
    taking: while at < input.count, !connection.isClosed {
      switch connection.phase {
      case .connecting, .handshake: preconditionFailure("a stream delivers no bytes before it is open")
      case .greeting, .linked:
        guard let taken = readFrame(connection, from: at) else { break taking }
        at += taken
      case .finishing: at = input.count
      }
    }
    connection.incompleteInput.removeAll()
    if !connection.isClosed, at < input.count {
      input.withBytes { connection.incompleteInput.append($0.extracting(at...)) }
    }
  }

  // MARK: Messages

  /// Returns the size of the next frame; nil if it is incomplete or the connection has ended.
  private func readFrame(_ connection: LinkConnection, from at: Int) -> Int? {
    let taken: Int
    let messages: Bytes?
    do throws(WireError) {
      let found = try input.withBytes { bytes throws(WireError) in
        try connection.channel!.readFrame(bytes.extracting(at..<bytes.byteCount))
      }
      guard let frame = found else { return nil }
      taken = frame.taken
      let limit = connection.phase == .linked ? settings.frameLimit : LinkBounds.firstMessageBytes
      messages = try connection.channel!.removeCompleteMessages(frame.lane, limit: limit)
    } catch {
      handleInvalidData(connection, error)
      return nil
    }
    if let messages { connection.waiting.append(messages) }
    dispatchWaiting(on: connection)
    return taken
  }

  private func dispatchWaiting(on connection: LinkConnection) {
    while !connection.waiting.isEmpty, !connection.isReadDeferred {
      dispatch(connection.waiting.removeFirst(), on: connection)
    }
  }

  /// Whether the turn has time for another message. Call it before each one. Most reads bring only a few messages, and
  /// then the clock is not read.
  private func hasTimeForMessage() -> Bool {
    reading.messages += 1
    guard reading.messages % LinkBounds.messagesPerLook == 0 else { return true }
    let time = host.uptime
    let began = reading.began ?? time
    reading.began = began
    return time - began < LinkBounds.readTimePerTurn
  }

  private func dispatch(_ messages: Bytes, on connection: LinkConnection) {
    var at = 0
    while at < messages.count, !connection.isClosed, connection.phase != .finishing {
      guard hasTimeForMessage() else {
        connection.waiting.insert(messages.slice(at..<messages.count), at: 0)
        return deferReading(connection)
      }
      guard
        case .frame(let frame) = WireFrame.next(
          in: messages.bytes.extracting(at..<messages.count), limit: settings.maximumFrame)
      else {
        preconditionFailure("only complete messages are removed from a lane")
      }
      let message: NodeMessage
      do throws(WireError) {
        message = try NodeMessage(decoding: messages.slice(at..<at + frame.length), limit: settings.maximumFrame)
      } catch {
        return handleInvalidData(connection, error)
      }
      at += frame.length
      counts.messagesReceived += 1
      if connection.phase == .greeting {
        handleFirstMessage(connection, message)
      } else {
        received(message, on: connection)
      }
    }
  }

  private func received(_ message: NodeMessage, on connection: LinkConnection) {
    switch message {
    case .ping(let stamp):
      // A peer that sends pings but does not read the answers is treated like any slow peer.
      if connection.channel!.queued(.urgent) < settings.urgentBytes {
        enqueue(.pong(stamp: stamp, host.clocks), on: connection)
      } else {
        closeSlow(connection)
      }
    case .pong(let stamp, let clocks):
      connection.lastPongAt = now
      let askedAt = Instant(nanoseconds: Int64(bitPattern: stamp))
      let answeredAt = host.uptime
      guard let dial = connection.dial, askedAt <= answeredAt else { return }
      if answeredAt - askedAt <= settings.silenceLimit { connection.roundTrip = answeredAt - askedAt }
      host.received(clocks, from: dial.node, roundTrip: askedAt..<answeredAt)
    case .disconnect(let disconnect): handlePeerDisconnect(disconnect, on: connection)
    case .attachmentHeartbeats(let beats):
      guard let peer = connection.peer else { return }
      for beat in beats where connection.phase == .linked {
        host.received(peer.dialled ? beat.asAnswer : beat.asRequest, from: peer)
      }
    case .hello, .gossipRequest, .gossipReply: handleInvalidData(connection, .contradiction)
    case .replica, .heartbeats, .request, .reply, .formation, .order, .statusRequest, .statusReply, .question,
      .settings, .shardMap, .sharedPush:
      if let peer = connection.peer { host.received(message, from: peer) }
    }
  }

  // MARK: First message

  /// Handles the first message, which decides the use of this connection.
  private func handleFirstMessage(_ connection: LinkConnection, _ message: NodeMessage) {
    switch (connection.purpose, message) {
    case (_, .disconnect(let disconnect)): handlePeerDisconnect(disconnect, on: connection)
    case (.accepted, .hello(let hello)): admit(hello, on: connection)
    case (.dialled(let dial), .hello(let hello)):
      if hello.node != dial.node, hello.node != own.node {
        return closeWithReason(
          connection,
          NodeDisconnect(
            .otherNode,
            "\(dial.name.isEmpty ? "node" : dial.name) (\(dial.node)) was expected at \(connection.address), but "
              + "\(hello.name.isEmpty ? "node" : hello.name) (\(hello.node)) answered; "
              + "the address now belongs to another node, or the data directory was emptied"))
      }
      admit(hello, on: connection)
    case (.accepted, .gossipRequest(let ticket, let request)): answerGossip(connection, ticket, request)
    case (.gossipRequest(let ticket, _), .gossipReply(let answered, let reply)) where ticket == answered:
      connection.isDetached = true
      close(connection, "answered")
      gossip?.handleAnswer(
        ticket,
        reply.map { .success($0) }
          ?? .failure(GossipRequestError(text: "it belongs to another cluster, or refused the request")))
    default: handleInvalidData(connection, .contradiction)
    }
  }

  private func admit(_ hello: NodeHello, on connection: LinkConnection) {
    switch admission.decide(hello) {
    case .reject(let disconnect): closeWithReason(connection, disconnect, isCounted: true)
    case .accept(let level):
      connection.level = level
      connection.hello = hello
      if connection.isAccepted {
        enqueue(.hello(own), on: connection)
        if let older = incoming[hello.node].flatMap({ connections[$0] }) {
          report(
            .replaced, older,
            "Closed the old link of \(describe(connection)), because the node has opened a new one. If this repeats, "
              + "two processes use the same identity.")
          close(older, "the node opened a new link")
          // The host was notified of the end and may have closed this connection too.
          if connection.isClosed { return }
        }
        incoming[hello.node] = connection.key
        unidentified.removeAll { $0 == connection.key }
      } else if let dial = connection.dial {
        if dial.wasLinked { counts.reconnects += 1 }
        dial.wasLinked = true
        dial.problem = nil
      }
      connection.phase = .linked
      connection.linkedSince = now
      counts.linked += 1
      setTimer(connection, after: settings.pingPeriod)
      if connection.dial != nil { ping(connection) }
      host.linked(hello, dialled: connection.dial != nil, connection: connection.id)
    }
  }

  private func answerGossip(_ connection: LinkConnection, _ ticket: UInt64, _ request: Bytes) {
    var reply: Bytes?
    if gossipAnswersInProgress < settings.gossipAnswers, let gossip {
      reply = gossip.handleRequest(request, ticket: ticket, from: connection.address)
      if connection.isClosed { return }
      counts.gossipAnswered += 1
    }
    gossipAnswersInProgress += 1
    connection.isAnsweringGossip = true
    enqueue(.gossipReply(ticket: ticket, reply), on: connection)
    finish(connection, "answered", waitsLongest: false, within: settings.gossipTimeout)
  }
}

extension LinkSettings {
  /// The limit for complete messages. The limit of the connection's phase was checked before.
  var maximumFrame: Int { max(frameLimit, LinkBounds.firstMessageBytes) }
}
