internal import Core
internal import Feeds
internal import MQTT
internal import Security
internal import Sessions
internal import WebSocket
internal import Reading

/// MQTT connections. Their input goes to an `MQTTChannel`, which returns output and actions.
///
/// ```
///   socket ─▶ receive ─▶ MQTTChannel ─▶ output ─▶ socket
///                            │ actions
///                            ├─ publish ─▶ the shard's batch of this turn ─▶ result ─▶ MQTTChannel ─▶ PUBACK, PUBREC
///                            └─ subscribe ─▶ Reader ─▶ Audience (plain QoS 0), or parked and served individually
/// ```
extension MQTTSession: ClientProtocol {
  var transport: Transport { .mqtt }

  func handle(_ event: ClientEvent, _ connection: Connection) {
    switch event {
    case .started: connectionStarted(connection)
    case .outputSent: resumeSharedDelivery()
    case .timer: timerFired(connection)
    case .signedIn(let result): signedIn(result, connection)
    case .accessExpires(let time): accessExpires(at: time, connection)
    case .accessEnded(let end): accessEnded(end, connection)
    case .mayPublishAgain: mayPublishAgain(connection)
    case .drain: drain(connection)
    case .socketFailed: if !isClosing { edge.close(connection) }
    case .ended: connectionEnded(connection)
    default: connection.handleByDefault(event)
    }
  }

  private func connectionStarted(_ connection: Connection) {
    edge.mqtt.traffic.sockets += 1
    scheduleMQTTTimer(connection)
  }

  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int {
    let consumed = framing == nil ? processInput(UnsafeRawBufferPointer(input).bytes, connection) : decodeFrames(input, connection)
    edge.mqtt.traffic.bytesReceived += consumed
    return consumed
  }

  func isInputPaused(_ connection: Connection) -> Bool {
    channel.isPaused || isThrottled || isClosing || connection.output.pendingBytes > RequestLimits.queuedResponseBytes
  }

  /// Whether the client has sent DISCONNECT, and the connection only remains to complete its subscriptions.
  private var isClosing: Bool { channel.hasReceivedDisconnect && pending.closesAt != nil }

  func drain(_ connection: Connection) {
    withChannel(connection) { $0.end(.serverShuttingDown, "This node is draining. Connect to another node.", at: edge.host.instant, into: &$1) }
  }

  /// Handles the end of a connection. The will becomes due unless the client has sent DISCONNECT.
  func connectionEnded(_ connection: Connection) {
    if isCounted { _ = edge.host.changeClientCount(.mqttClients, by: -1) }
    isCounted = false
    edge.mqtt.traffic.bytesReceived += connection.undecodedBytes
    if let sessionName, edge.mqtt.sessions.clients[sessionName] == connection.key { edge.mqtt.sessions.clients[sessionName] = nil }
    channel.connectionLost(at: edge.host.instant, into: &edge.mqtt.output)
    let last = edge.mqtt.output.actions
    edge.mqtt.output.removeAll()
    for action in last { perform(action, connection) }
    endSession(connection)
    leaveAllGroups(connection)
  }

  func timerFired(_ connection: Connection) {
    if let end = pending.closesAt, edge.host.instant >= end { return closeMQTT(connection) }
    // The client cannot prove that it is alive while its input waits.
    if isThrottled { return edge.setTimer(connection, after: .seconds(1)) }
    withChannel(connection) { $0.tick(at: edge.host.instant, into: &$1) }
    guard connection.isMQTT else { return }
    releaseIdleMemory()
    if let due = pending.readRetryAt, edge.host.instant >= due {
      pending.readRetryAt = nil
      continueRedelivery(connection)
      edge.reading.scheduleReader(of: connection)
    }
    scheduleMQTTTimer(connection)
  }

  func scheduleMQTTTimer(_ connection: Connection) {
    let deadlines = [channel.deadline, pending.readRetryAt, pending.closesAt].compactMap(\.self)
    guard let deadline = deadlines.min() else { return edge.setTimer(connection, after: edge.settings.mqttIdleCheckInterval) }
    edge.setTimer(connection, after: max(deadline - edge.host.instant, .milliseconds(1)))
  }
}

extension Connection {
  var isMQTT: Bool { !isClosed && mqttSession != nil }
  /// `as?` would call the runtime, several times for each packet.
  var mqttSession: MQTTSession? { type(of: client) == MQTTSession.self ? unsafeDowncast(client, to: MQTTSession.self) : nil }
}

extension MQTTSession {
  /// Passes input to the channel until it stops accepting more. Returns the number of consumed bytes.
  func processInput(_ bytes: RawSpan, _ connection: Connection) -> Int {
    var offset = 0
    while offset < bytes.byteCount, !self.channel.isPaused, !isThrottled, !self.channel.isClosed {
      let rest = bytes.extracting(offset..<bytes.byteCount)
      var taken = processPart(rest.extracting(0..<inputPart(of: connection, rest.byteCount)), connection)
      guard connection.isMQTT else { return bytes.byteCount }
      // A packet can be larger than the part.
      if taken == 0 { taken = processPart(rest, connection) }
      guard connection.isMQTT else { return bytes.byteCount }
      offset += taken
      if taken == 0 { break }
    }
    if self.channel.hasWaitingActions { scheduleMQTTTimer(connection) }
    return offset
  }

  private func processPart(_ bytes: RawSpan, _ connection: Connection) -> Int {
    withChannel(connection) { channel, output in channel.receive(bytes, at: edge.host.instant, into: &output) }
  }

  /// Runs `body` with the connection's channel, sends its output, and performs its actions.
  func withChannel<Outcome>(
    _ connection: Connection, _ body: (inout MQTTChannel, inout MQTTChannelOutput) -> Outcome
  ) -> Outcome {
    guard framing == nil, persistence?.isDurable != true else { return withBufferedChannel(connection, body) }
    let mqtt: MQTTService = edge.mqtt
    // The channel writes directly into the connection's output.
    swap(&mqtt.output.bytes, &connection.output.own)
    let before = mqtt.output.bytes.count
    let result = body(&channel, &mqtt.output)
    let hasWritten = mqtt.output.bytes.count > before
    mqtt.traffic.bytesSent += mqtt.output.bytes.count - before
    swap(&mqtt.output.bytes, &connection.output.own)
    if hasWritten, !connection.isWriteScheduled { edge.scheduleWrite(connection) }
    if !mqtt.output.actions.isEmpty { performActions(connection) }
    return result
  }

  /// Does the same if the output needs WebSocket frames, or must wait until the session has been saved.
  func withBufferedChannel<Outcome>(
    _ connection: Connection, _ body: (inout MQTTChannel, inout MQTTChannelOutput) -> Outcome
  ) -> Outcome {
    let result = body(&channel, &edge.mqtt.output)
    let mustBeSaved = edge.mqtt.output.actions.contains { $0.requiresSave(in: self.persistence) }
    if mustBeSaved { requestSave(connection) }
    if !edge.mqtt.output.bytes.isEmpty {
      var bytes = ByteBuffer()
      swap(&bytes, &edge.mqtt.output.bytes)
      if !channel.isClosed, let persistence = self.persistence, persistence.mustHoldOutput {
        persistence.hold(bytes.bytes)
      } else if !channel.isClosed || !mustBeSaved {
        // A closed channel does not wait for a save. Output that depends on it is discarded.
        write(bytes.bytes, connection)
      }
      bytes.removeAll()
      swap(&bytes, &edge.mqtt.output.bytes)
    }
    performActions(connection)
    return result
  }

  func write(_ bytes: RawSpan, _ connection: Connection) {
    guard bytes.byteCount > 0 else { return }
    edge.mqtt.traffic.bytesSent += bytes.byteCount
    if framing == nil {
      connection.output.own.append(bytes)
    } else {
      bytes.withUnsafeBytes { WebSocketEncoder.append(.binary, $0, into: &connection.output.own) }
    }
    edge.scheduleWrite(connection)
  }

  func performActions(_ connection: Connection) {
    guard !edge.mqtt.output.actions.isEmpty else { return }
    var actions: [MQTTAction] = []
    swap(&actions, &edge.mqtt.output.actions)
    for action in actions { perform(action, connection) }
    actions.clear()
    if edge.mqtt.output.actions.isEmpty { edge.mqtt.output.actions = actions }
    if persistence?.redeliveries.isEmpty == false, connection.isMQTT { continueRedelivery(connection) }
  }

  func perform(_ action: MQTTAction, _ connection: Connection) {
    switch action {
    case .connect(let connect): accept(connect, connection)
    case .reauthenticate(let token): renew(token, .authentication, connection)
    case .publish(let request): publish(request, connection)
    // An earlier packet of the same read may have ended the connection.
    case .subscribe(let request): if connection.isMQTT { subscribe(request, connection) }
    case .unsubscribe(let request): if connection.isMQTT { unsubscribe(request, connection) }
    case .acknowledged(let token):
      persistence?.confirmDelivery(token)
      progressChanged(connection)
      acknowledgeSharedMessage(token)
      windowOpened(connection)
    case .received(let token):
      persistence?.confirmDelivery(token)
      progressChanged(connection)
      acknowledgeSharedMessage(token)
    case .release(let identifier): persistence?.release(identifier)
    case .resend(let token, _, _): persistence?.redeliveries.append(MQTTRedelivery(token: token, wasSent: true))
    case .dropped(let reason, let text): reportDropped(reason, text)
    case .refusedConnect(let client, let reason, let text): edge.nodeServices.report(MQTTRejection(.connect, of: client, reason, text))
    // The will is sent to the shard when the session is closed. The client may have lost the permission since it has connected.
    case .will(let will, _): pending.isWillDue = connection.allows(.publish, will.topic)
    case .close: closeAfterSubscribing(connection)
    }
  }

  func accept(_ connect: MQTTConnect, _ connection: Connection) {
    if edge.isDraining {
      return withChannel(connection) {
        $0.refuse(.serverUnavailable, "This node is draining. Connect to another node.", at: edge.host.instant, into: &$1)
      }
    }
    if edge.settings.isForming {
      return withChannel(connection) { $0.refuse(.serverUnavailable, "This node is not part of a cluster yet.", at: edge.host.instant, into: &$1) }
    }
    signIn(connect, connection)
  }

  /// How long the end of a connection can wait for its subscriptions. After that, they are stored without a start.
  private static let longestClosing = TimeSpan.seconds(5)

  /// A stored session must know where its subscriptions start, so that it receives the messages that follow the DISCONNECT.
  private func closeAfterSubscribing(_ connection: Connection) {
    guard channel.hasReceivedDisconnect, channel.sessionExpiry > 0, !pending.subscribes.isEmpty, connection.isMQTT else {
      return closeMQTT(connection)
    }
    pending.closesAt = edge.host.instant + Self.longestClosing
    scheduleMQTTTimer(connection)
  }

  /// Closes the connection after the channel's last output has been sent.
  func closeMQTT(_ connection: Connection) {
    guard connection.isMQTT else { return }
    if framing != nil { WebSocketEncoder.append(close: .normal, reason: "", into: &connection.output.own) }
    edge.closeWhenSent(connection)
  }
}
