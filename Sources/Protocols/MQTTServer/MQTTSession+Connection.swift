internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import Reading
internal import Security
internal import ShardAPI
internal import WebSocket

/// MQTT connections. Their input goes to an `MQTTChannel`, which returns output and actions.
///
/// ```
///   socket ─▶ receive ─▶ MQTTChannel ─▶ output ─▶ socket
///                            │ actions
///                            ├─ publish ─▶ the shard's batch of this turn ─▶ result ─▶ MQTTChannel ─▶ PUBACK, PUBREC
///                            └─ subscribe ─▶ Reader ─▶ Audience (plain QoS 0), or parked and served individually
/// ```
extension MQTTSession: ClientProtocol {
  var profile: ClientProfile {
    ClientProfile(mqtt.transport, traits: [.deliversItself, .waitsForRate], subscriber: self)
  }

  func status(of client: Client) -> ClientStatus {
    guard sessionName != nil else { return ClientStatus(name: channel.requestedIdentifier ?? Bytes()) }
    let will = channel.currentWill
    let needs = will.flatMap { $0.setsCurrentValue ? AccessNeed.publishLater($0.topic) : nil }
    var status = ClientStatus(needs: needs, name: clientIdentifier)
    status.terms = ClientTerms(
      version: channel.version?.number ?? "", keepAlive: channel.keepAlive, sessionExpiry: channel.sessionExpiry,
      will: will.map(ClientTerms.Will.init))
    return status
  }

  /// What happens to the will if the connection is lost now. The client may have lost the permission since it has
  /// connected.
  ///
  /// Discarding a retained will would leave a status such as `online` forever. So a client that loses the permission
  /// for such a will is disconnected, and the will is published at once. The client could publish to that topic a
  /// moment earlier, so the will gives it no new right, as long as the client cannot delay it.
  private func action(for will: MQTTWill, _ client: Client) -> SessionClosing.WillAction {
    if will.topic.withUnsafeBytes({ client.access.permissions.allows(.publish, $0) }) { return .publish }
    return will.setsCurrentValue ? .publishNow : .discard
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .started: connectionStarted(client)
    case .outputSent:
      mqtt.groups.resumeSharedDelivery(self)
      // The edge resumes only the input in its own buffer, not that in `framing`. A SUBACK may have just ended the
      // channel's pause.
      if framing?.input.isEmpty == false { client.runInTurn { if client.isMQTT { self.resumeChannel(client) } } }
    case .timer: timerFired(client)
    case .signedIn(let result): signedIn(result, client)
    case .accessExpires(let time): accessExpires(at: time, client)
    case .accessEnded(let end): accessEnded(end, client)
    case .throttleChecked: throttleChecked(client)
    case .drain: drain(client)
    case .socketFailed: if !isClosing { client.close() }
    case .ended: connectionEnded(client)
    default: client.handleByDefault(event)
    }
  }

  private func connectionStarted(_ client: Client) {
    mqtt.traffic.sockets += 1
    scheduleMQTTTimer(client)
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    let consumed =
      framing == nil ? processInput(input.bytes, client) : decodeFrames(&input, client)
    mqtt.traffic.bytesReceived += consumed
    client.reserve(channel.aliasBytes + 2 * subscriptions.totals.filterBytes, in: &memory)
    if framing == nil { client.releaseInput(upTo: consumed) }
    return consumed
  }

  func isInputPaused(_ client: Client) -> Bool {
    channel.isPaused || client.isThrottled || isClosing
      || client.output.pendingBytes > RequestLimits.queuedResponseBytes
  }

  /// Whether the client has sent DISCONNECT, and the connection only remains to complete its subscriptions.
  private var isClosing: Bool { channel.hasReceivedDisconnect && pending.closesAt != nil }

  func drain(_ client: Client) {
    withChannel(client) {
      $0.end(.serverShuttingDown, "This node is draining. Connect to another node.", at: edge.runningTime, into: &$1)
    }
  }

  /// Handles the end of a connection. The will becomes due unless the client has sent DISCONNECT.
  func connectionEnded(_ client: Client) {
    if client.connectedAt != nil { mqtt.clients.change(by: -1) }
    mqtt.traffic.bytesReceived += client.undecodedBytes
    if let sessionName, mqtt.sessions.clients[sessionName] == client.key { mqtt.sessions.clients[sessionName] = nil }
    channel.connectionLost(at: edge.runningTime, into: &mqtt.output)
    let last = mqtt.output.actions
    mqtt.output.removeAll()
    for action in last { perform(action, client) }
    mqtt.sessions.endSession(self, client)
    mqtt.groups.leaveAllGroups(self, client)
    mqtt.subscriptionCount -= subscriptions.totals.count
  }

  func timerFired(_ client: Client) {
    if let end = pending.closesAt, edge.runningTime >= end { return closeMQTT(client) }
    // The client cannot prove that it is alive while its input waits.
    if client.isThrottled || client.isWaitingForTurn {
      return client.setTimer(after: .seconds(1))
    }
    withChannel(client) { $0.tick(at: edge.runningTime, into: &$1) }
    guard client.isMQTT else { return }
    releaseIdleMemory()
    if let due = pending.readRetryAt, edge.runningTime >= due {
      pending.readRetryAt = nil
      mqtt.redelivery.continueRedelivery(self, client)
      client.continueReading()
    }
    scheduleMQTTTimer(client)
  }

  func scheduleMQTTTimer(_ client: Client) {
    let deadlines = [channel.deadline, pending.readRetryAt, pending.closesAt].compactMap(\.self)
    guard let deadline = deadlines.min() else { return client.setTimer(after: mqtt.settings.idleCheckInterval) }
    client.setTimer(after: max(deadline - edge.runningTime, .milliseconds(1)))
  }
}

extension ClientTerms.Will {
  fileprivate init(_ will: MQTTWill) {
    self.init(
      topic: will.topic, payload: will.payload, qos: will.qos.rawValue, isRetained: will.isRetained,
      delay: will.properties.willDelay ?? 0)
  }
}

extension DisconnectReason {
  fileprivate init(_ code: MQTTReasonCode?) {
    switch code {
    case .keepAliveTimeout: self = .keepAliveTimeout
    case .sessionTakenOver: self = .takenOver
    case .notAuthorized: self = .accessRevoked
    case .malformedPacket, .protocolError, .topicFilterInvalid, .topicNameInvalid, .receiveMaximumExceeded,
      .topicAliasInvalid, .packetTooLarge, .payloadFormatInvalid:
      self = .protocolError
    default: self = .closedByNode
    }
  }
}

extension ClientState {
  var isMQTT: Bool { !isClosed && mqttSession != nil }
  /// `as?` would call the runtime, several times for each packet.
  var mqttSession: MQTTSession? {
    type(of: session) == MQTTSession.self ? unsafeDowncast(session, to: MQTTSession.self) : nil
  }
}

extension MQTTSession {
  /// Passes input to the channel until it stops accepting more. Returns the number of consumed bytes.
  func processInput(_ bytes: RawSpan, _ client: Client) -> Int {
    var offset = 0
    var part = inputPart(of: client)
    while offset < bytes.byteCount, !self.channel.isPaused, !client.isThrottled, !self.channel.isClosed {
      let rest = bytes.extracting(offset..<bytes.byteCount)
      let taken = processPart(rest.extracting(0..<min(part, rest.byteCount)), client)
      guard client.isMQTT else { return bytes.byteCount }
      offset += taken
      if taken == 0 ? part >= rest.byteCount : offset < bytes.byteCount && client.yieldTurn() { break }
      // A packet can be larger than the part.
      part = taken == 0 ? 2 * part : inputPart(of: client)
    }
    if self.channel.hasWaitingActions { scheduleMQTTTimer(client) }
    return offset
  }

  private func processPart(_ bytes: RawSpan, _ client: Client) -> Int {
    channel.raisePacketLimit(to: mqtt.settings.channel.maximumPacketSize)
    return withChannel(client) { channel, output in channel.receive(bytes, at: edge.runningTime, into: &output) }
  }

  /// Runs `body` with the connection's channel, sends its output, and performs its actions.
  func withChannel<Outcome>(
    _ client: Client, _ body: (inout MQTTChannel, inout MQTTChannelOutput) -> Outcome
  ) -> Outcome {
    guard framing == nil, persistence?.isDurable != true else { return withBufferedChannel(client, body) }
    let mqtt = mqtt
    // The channel writes directly into the connection's output.
    swap(&mqtt.output.bytes, &client.output.own)
    let before = mqtt.output.bytes.count
    let result = body(&channel, &mqtt.output)
    let hasWritten = mqtt.output.bytes.count > before
    mqtt.traffic.bytesSent += mqtt.output.bytes.count - before
    swap(&mqtt.output.bytes, &client.output.own)
    if hasWritten, !client.isWriteScheduled { client.scheduleWrite() }
    if !mqtt.output.actions.isEmpty { performActions(client) }
    return result
  }

  /// `withChannel` for output that needs WebSocket frames, or may have to wait until the session has been saved.
  func withBufferedChannel<Outcome>(
    _ client: Client, _ body: (inout MQTTChannel, inout MQTTChannelOutput) -> Outcome
  ) -> Outcome {
    let result = body(&channel, &mqtt.output)
    let mustBeSaved = mqtt.output.actions.contains { $0.requiresSave(in: self.persistence) }
    if mustBeSaved { mqtt.sessions.requestSave(self, client) }
    if !mqtt.output.bytes.isEmpty {
      var bytes = ByteBuffer()
      swap(&bytes, &mqtt.output.bytes)
      if !channel.isClosed, let persistence = self.persistence, persistence.mustHoldOutput {
        persistence.hold(bytes.bytes)
      } else if !channel.isClosed || !mustBeSaved {
        // A closed channel does not wait for a save. Output that depends on it is discarded.
        write(bytes.bytes, client)
      }
      bytes.removeAll()
      swap(&bytes, &mqtt.output.bytes)
    }
    performActions(client)
    return result
  }

  func write(_ bytes: RawSpan, _ client: Client) {
    guard bytes.byteCount > 0 else { return }
    mqtt.traffic.bytesSent += bytes.byteCount
    if framing == nil {
      client.output.own.append(bytes)
    } else {
      WebSocketEncoder.append(.binary, bytes, into: &client.output.own)
    }
    client.scheduleWrite()
  }

  func performActions(_ client: Client) {
    guard !mqtt.output.actions.isEmpty else { return }
    var actions: [MQTTAction] = []
    swap(&actions, &mqtt.output.actions)
    for action in actions { perform(action, client) }
    actions.clear()
    if mqtt.output.actions.isEmpty { mqtt.output.actions = actions }
    if persistence?.redeliveries.isEmpty == false, client.isMQTT { mqtt.redelivery.continueRedelivery(self, client) }
  }

  func perform(_ action: MQTTAction, _ client: Client) {
    switch action {
    case .connect(let connect): accept(connect, client)
    case .reauthenticate(let token): renew(token, .authentication, client)
    case .publish(let request): publish(request, client)
    // An earlier packet of the same read may have ended the connection.
    case .subscribe(let request): if client.isMQTT { subscribe(request, client) }
    case .unsubscribe(let request): if client.isMQTT { unsubscribe(request, client) }
    case .acknowledged(let token):
      persistence?.confirmDelivery(token)
      mqtt.sessions.progressChanged(self, client)
      mqtt.groups.acknowledgeSharedMessage(self, token)
      client.continueReading()
    case .received(let token):
      persistence?.confirmDelivery(token)
      mqtt.sessions.progressChanged(self, client)
      mqtt.groups.acknowledgeSharedMessage(self, token)
    case .release(let identifier): persistence?.release(identifier)
    case .resend(let token, _, _): persistence?.redeliveries.append(MQTTRedelivery(token: token, wasSent: true))
    case .dropped(let reason, let text): mqtt.reportDropped(of: self, reason, text)
    case .refused(let reason, let text, let topic, let identifier):
      client.recordRefusal(reason == .packetTooLarge ? .tooLarge : .invalid, "\(text)", topic: topic, name: identifier)
    case .refusedConnect(let identifier, let reason, let text): mqtt.reportRefusedConnect(of: identifier, reason, text)
    // The will is sent to the shard when the session is closed.
    case .will(let will, _): pending.will = self.action(for: will, client)
    case .close: closeAfterSubscribing(client)
    }
  }

  func accept(_ connect: MQTTConnect, _ client: Client) {
    if let text = edge.unavailability {
      client.recordRefusal(.unavailable, text)
      return withChannel(client) { $0.refuse(.serverUnavailable, text, at: edge.runningTime, into: &$1) }
    }
    signIn(connect, client)
  }

  /// How long the end of a connection can wait for its subscriptions. After that, they are stored without a start.
  private static let longestClosing = TimeSpan.seconds(5)

  /// A stored session must know where its subscriptions start, so that it receives the messages that follow the
  /// DISCONNECT.
  private func closeAfterSubscribing(_ client: Client) {
    client.noteDisconnect(channel.hasReceivedDisconnect ? .clientLeft : DisconnectReason(channel.closeReason))
    guard channel.hasReceivedDisconnect, channel.sessionExpiry > 0, !pending.subscribes.isEmpty, client.isMQTT else {
      return closeMQTT(client)
    }
    pending.closesAt = edge.runningTime + Self.longestClosing
    scheduleMQTTTimer(client)
  }

  /// Closes the connection after the channel's last output has been sent.
  func closeMQTT(_ client: Client) {
    guard client.isMQTT else { return }
    if framing != nil { WebSocketEncoder.append(close: .normal, reason: "", into: &client.output.own) }
    client.closeWhenSent()
  }
}

extension MQTTWill {
  fileprivate var setsCurrentValue: Bool { isRetained && !topic.withUnsafeBytes(Topic.isSystem) }
}
