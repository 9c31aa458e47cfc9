internal import Core
internal import MQTT
internal import WebSocket

/// An MQTT client that follows the specification. Its session outlives its connections. It assigns packet identifiers,
/// sets DUP on repeated packets, and stores the identifiers of QoS 2 messages until they are released.
final class SimulatedMQTTClient: SimulatedClient {
  struct Outgoing {
    enum Stage { case unsent, published, received }
    var message: UInt32
    var topic: Int
    var qos: MQTTQoS
    var identifier: UInt16
    var stage = Stage.unsent
  }

  enum Phase { case disconnected, connecting, connected }

  /// The number of packet identifiers. It is small, so that they are soon reused.
  static let identifierCount = 12
  static let maximumOutgoing = 6

  let index: Int
  let version: MQTTVersion
  /// Whether its session outlives its connections.
  let isDurable: Bool
  /// Whether it subscribes to all topics with one filter.
  let subscribesToAll: Bool
  let granted: MQTTQoS
  /// Whether its only subscription is a shared one. It then publishes nothing.
  let isWorker: Bool
  let name: Bytes

  // State of the session.
  var outgoing: [Outgoing] = []
  private var nextIdentifier: UInt16 = 0
  /// Received QoS 2 messages that were not released yet.
  private var unreleased: [(identifier: UInt16, message: UInt32)] = []
  var topicCheckers: [TopicDeliveryChecker] = []
  /// Whether it has subscribed to the shared subscription.
  private(set) var hasJoinedGroup = false
  /// Whether the server must have a session for it.
  var hasSession = false
  /// Whether it has requested a persistent session, so that the server may have one.
  private var hasRequestedSession = false
  /// The same when the current connection was opened.
  private var mayHaveSession = false
  /// It has discarded its session, and the server must do the same.
  private(set) var needsCleanStart = false

  // State of the connection.
  var socket: SimulatedSocket?
  var stalledUntil = Instant.zero
  /// Whether it connects over WebSocket.
  let usesWebSocket: Bool
  private var upgrade = HTTPExchange()
  /// Decodes the frames around the packets; nil before the upgrade is complete.
  private var frames: WebSocketInput?
  var phase = Phase.disconnected
  var phaseStartedAt = Instant.zero
  var connectsAt = Instant.zero
  var isCleanStart = false
  private var decoder: MQTTDecoder
  private var input = ByteBuffer()
  /// Acknowledgements that it sends later.
  private var delayedAcknowledgements = ByteBuffer()
  /// The SUBSCRIBE or UNSUBSCRIBE that waits for a reply, and its topics.
  var pendingRequest: (identifier: UInt16, topics: [Int], subscribes: Bool)?

  var isStopped = false
  /// It never reconnects.
  var isRemoved = false

  init(
    index: Int, version: MQTTVersion, isDurable: Bool, subscribesToAll: Bool, granted: MQTTQoS, isWorker: Bool = false
  ) {
    self.index = index
    self.version = version
    self.isDurable = isDurable
    self.subscribesToAll = subscribesToAll
    self.granted = granted
    self.isWorker = isWorker
    usesWebSocket = index % 3 == 2
    name = SessionChecker.clientID(of: index)
    decoder = MQTTDecoder(client: version)
  }

  // MARK: Connections

  var description: String { "MQTT client \(index)" }

  func connect(through socket: SimulatedSocket, clean: Bool, _ cluster: SimulatedCluster) {
    self.socket = socket
    upgrade = HTTPExchange()
    frames = nil
    if usesWebSocket { cluster.send(WebSocketInput.upgrade(to: "/mqtt", protocol: "mqtt"), through: socket) }
    phase = .connecting
    phaseStartedAt = cluster.now
    isCleanStart = clean
    if clean {
      discardSession(cluster)
      needsCleanStart = true
    }
    mayHaveSession = hasRequestedSession
    hasRequestedSession = isDurable
    decoder = MQTTDecoder(client: version)
    input.removeAll()
    delayedAcknowledgements.removeAll()
    pendingRequest = nil
  }

  /// The connection has ended, on either side.
  func connectionEnded(_ cluster: SimulatedCluster) {
    guard phase != .disconnected else { return }
    socket = nil
    phase = .disconnected
    phaseStartedAt = cluster.now
    connectsAt = cluster.now + .milliseconds(cluster.clientRandom.below(1500))
    for watch in topicCheckers.indices
    where !isDurable || pendingRequest?.topics.contains(topicCheckers[watch].topic) == true {
      topicCheckers[watch].end()
    }
    pendingRequest = nil
    if !isDurable { discardSession(cluster) }
  }

  /// Discards the session, including unacknowledged messages.
  private func discardSession(_ cluster: SimulatedCluster) {
    for message in outgoing where message.qos == .atLeastOnce { cluster.ledger.allowDuplicate(message.message) }
    outgoing.removeAll()
    unreleased.removeAll()
    for watch in topicCheckers.indices { topicCheckers[watch].end() }
    hasJoinedGroup = false
    hasSession = false
  }

  private func send(_ bytes: consuming ByteBuffer, _ cluster: SimulatedCluster) {
    guard let socket else { return }
    let packets = bytes.freeze()
    cluster.send(usesWebSocket ? WebSocketInput.frame(packets, .binary) : packets, through: socket)
  }

  func send(_ packet: some MQTTOwnedPacket, _ cluster: SimulatedCluster) {
    var bytes = ByteBuffer()
    packet.append(version, into: &bytes)
    send(bytes, cluster)
  }

  // MARK: Receiving

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard !cluster.ledger.haveSessionsAged else { return }
    guard usesWebSocket else { return try receivePackets(bytes, cluster) }
    var frames = frames
    var received = bytes
    if frames == nil {
      upgrade.receive(bytes)
      guard case .head(let status) = try upgrade.next() else { return }
      // A node that drains or has no cluster yet refuses the upgrade.
      guard status == 101 else { return cluster.breakConnection(of: self) }
      var rest = ByteBuffer()
      swap(&rest, &upgrade.input)
      received = rest.freeze()
      frames = WebSocketInput()
      self.frames = frames
    }
    for message in try frames!.receive(received) where socket != nil { try receivePackets(message, cluster) }
  }

  private func receivePackets(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    input.append(bytes)
    let all = Bytes(copying: input.bytes)
    var offset = 0
    while socket != nil {
      switch decoder.next(all.bytes, &offset) {
      case .needMore:
        input.removeFirst(offset)
        return
      case .finished: return
      case .tooLarge: preconditionFailure("only servers skip packets that are too large")
      case .failed(let failure): throw CheckError("MQTT client \(index) received an invalid packet: \(failure)")
      case .packet(let packet): try handle(packet, of: all, cluster)
      }
    }
  }

  private func handle(_ packet: MQTTPacket, of bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    switch packet {
    case .connectAck(let ack): try handle(ack, cluster)
    case .publish(let publish): try handle(publish, of: bytes, cluster)
    case .deliveryAck(let ack): try handle(ack, cluster)
    case .subscribeAck(let ack):
      guard let asked = pendingRequest, asked.identifier == ack.packetIdentifier, asked.subscribes else { return }
      pendingRequest = nil
      guard ack.reasonCodes.allSatisfy({ !$0.isFailure }) else {
        throw CheckError("a subscription of MQTT client \(index) was refused: \(ack.reasonCodes)")
      }
      for watch in topicCheckers.indices where asked.topics.contains(topicCheckers[watch].topic) {
        topicCheckers[watch].start(cluster.ledger.topicMessages)
      }
      if isWorker {
        hasJoinedGroup = true
        cluster.ledger.sharedSubscriptionChecker.start(cluster.ledger.topicMessages)
      }
    case .unsubscribeAck(let ack):
      if let asked = pendingRequest, asked.identifier == ack.packetIdentifier, !asked.subscribes {
        pendingRequest = nil
      }
    case .disconnect(let packet):
      cluster.log("MQTT client \(index) receives DISCONNECT: \(packet.reasonCode)")
      switch packet.reasonCode {
      case .sessionTakenOver, .serverBusy, .serverShuttingDown: break
      default:
        throw CheckError("MQTT client \(index) received DISCONNECT for an unexpected reason: \(packet.reasonCode)")
      }
    default: throw CheckError("MQTT client \(index) received an unexpected type of packet")
    }
  }

  private func handle(_ ack: MQTTConnectAck, _ cluster: SimulatedCluster) throws(CheckError) {
    guard ack.reasonCode == .success else {
      cluster.log("the connection of MQTT client \(index) is refused: \(ack.reasonCode)")
      return
    }
    cluster.log("MQTT client \(index) is connected, session present: \(ack.isSessionPresent)")
    guard !ack.isSessionPresent || (!isCleanStart && mayHaveSession) else {
      throw CheckError("MQTT client \(index) received 'session present', but cannot have a session")
    }
    guard ack.isSessionPresent || isCleanStart || !hasSession else {
      throw CheckError("the session of MQTT client \(index) was lost")
    }
    if !ack.isSessionPresent { discardSession(cluster) }
    hasSession = isDurable
    needsCleanStart = false
    phase = .connected
    phaseStartedAt = cluster.now
    // Unacknowledged messages are sent again first, in their original order.
    for index in outgoing.indices {
      switch outgoing[index].stage {
      case .unsent: break
      case .published: publish(index, again: true, cluster)
      case .received: send(MQTTDeliveryAck(.release, outgoing[index].identifier), cluster)
      }
    }
  }

  private func property(of publish: MQTTPublish, _ bytes: Bytes) throws(CheckError) -> String? {
    var parts = MQTTPropertyReader(bytes.bytes, publish.properties, of: .publish)
    do throws(MQTTDecodeError) {
      while let part = try parts.next() {
        if part.identifier == .userProperty, bytes.slice(part.name).text == PropertyCheck.name {
          return bytes.slice(part.value).text
        }
      }
    } catch { throw CheckError("MQTT client \(index) received invalid properties: \(error)") }
    return nil
  }

  private func handle(_ publish: MQTTPublish, of bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    let topic = bytes.slice(publish.topic)
    guard topic.count == 2, topic[0] == UInt8(ascii: "t") else {
      throw CheckError(
        "MQTT client \(index) received a message of the unknown topic '\(topic.text)': \(bytes.slice(publish.payload).text)"
      )
    }
    let number = SimulatedMessage.number(in: bytes.slice(publish.payload).text)
    if version == .v5 {
      try cluster.ledger.properties.check(try property(of: publish, bytes), of: number, by: "MQTT client \(index)")
    }
    if publish.qos == .exactlyOnce, let known = unreleased.first(where: { $0.identifier == publish.packetIdentifier }) {
      guard publish.isDuplicate, known.message == number else {
        throw CheckError(
          "MQTT client \(index) received message \(number), DUP \(publish.isDuplicate), with packet identifier \(known.identifier), which message "
            + "\(known.message) still uses")
      }
    } else {
      cluster.log(
        "MQTT client \(index) receives message \(number) of topic \(topic[1] &- 48) (\(cluster.ledger.positionText(of: number))) with QoS "
          + "\(publish.qos.rawValue), packet identifier \(publish.packetIdentifier)")
      cluster.report.mqttDeliveries += 1
      if publish.isRetained {
        try cluster.ledger.checkRetained(number, to: description)
      } else if isWorker {
        try cluster.ledger.checkSharedDelivery(number, publish.qos, to: index)
      } else {
        guard let watch = topicCheckers.firstIndex(where: { $0.topic == Int(topic[1]) - 48 }) else {
          throw CheckError(
            "MQTT client \(index) received a message of topic '\(topic.text)', to which it never subscribed")
        }
        try topicCheckers[watch].checkDelivery(number, publish.qos, cluster.ledger.topicMessages, by: index)
      }
      if publish.qos == .exactlyOnce { unreleased.append((publish.packetIdentifier, number)) }
    }
    guard publish.qos != .atMostOnce else { return }
    MQTTDeliveryAck(publish.qos == .exactlyOnce ? .received : .acknowledged, publish.packetIdentifier).append(
      version, into: &delayedAcknowledgements)
    if cluster.isHealing || cluster.clientRandom.below(4) > 0 { acknowledge(cluster) }
  }

  /// Sends the delayed acknowledgements.
  func acknowledge(_ cluster: SimulatedCluster) {
    guard !delayedAcknowledgements.isEmpty, phase == .connected else { return }
    var bytes = ByteBuffer()
    swap(&bytes, &delayedAcknowledgements)
    send(bytes, cluster)
  }

  private func handle(_ ack: MQTTDeliveryAck, _ cluster: SimulatedCluster) throws(CheckError) {
    if ack.step == .release {
      unreleased.removeAll { $0.identifier == ack.packetIdentifier }
      MQTTDeliveryAck(.complete, ack.packetIdentifier).append(version, into: &delayedAcknowledgements)
      if cluster.isHealing || cluster.clientRandom.below(4) > 0 { acknowledge(cluster) }
      return
    }
    guard let index = outgoing.firstIndex(where: { $0.identifier == ack.packetIdentifier && $0.stage != .unsent })
    else { return }
    let message = outgoing[index]
    if ack.step != .complete, ack.reasonCode.isFailure {
      // The client gives up the message, which may have been stored.
      cluster.log("MQTT client \(self.index): message \(message.message) is refused: \(ack.reasonCode)")
      if message.qos == .atLeastOnce { cluster.ledger.allowDuplicate(message.message) }
      outgoing.remove(at: index)
      return
    }
    guard cluster.ledger.isCommitted(message.message) else {
      throw CheckError(
        "message \(message.message) of MQTT client \(self.index) was acknowledged, but it is not committed")
    }
    switch ack.step {
    case .acknowledged where message.qos == .atLeastOnce:
      cluster.report.mqttAcknowledged += 1
      outgoing.remove(at: index)
    case .received where message.qos == .exactlyOnce:
      outgoing[index].stage = .received
      send(MQTTDeliveryAck(.release, message.identifier), cluster)
    case .complete where message.stage == .received:
      cluster.report.mqttAcknowledged += 1
      outgoing.remove(at: index)
    default:
      throw CheckError(
        "MQTT client \(self.index) received a wrong acknowledgement (\(ack.step)) for a QoS \(message.qos.rawValue) message"
      )
    }
  }

  func stopChecking(_ topic: Int) {
    for watch in topicCheckers.indices where topicCheckers[watch].topic == topic { topicCheckers[watch].end() }
  }

  // MARK: Publishing

  func add(_ message: UInt32, topic: Int, _ qos: MQTTQoS, _ cluster: SimulatedCluster) {
    repeat {
      nextIdentifier = nextIdentifier % UInt16(SimulatedMQTTClient.identifierCount) + 1
    } while outgoing.contains { $0.identifier == nextIdentifier }
    outgoing.append(Outgoing(message: message, topic: topic, qos: qos, identifier: nextIdentifier))
    publish(outgoing.count - 1, again: false, cluster)
  }

  private func publish(_ index: Int, again: Bool, _ cluster: SimulatedCluster) {
    let message = outgoing[index]
    outgoing[index].stage = .published
    if message.qos == .atLeastOnce { cluster.ledger.allowDuplicate(message.message) }
    let head = MQTTPublishHead(qos: message.qos, isDuplicate: again, packetIdentifier: message.identifier)
    let topic = Bytes([UInt8(ascii: "t"), UInt8(48 + message.topic)])
    let payload = Bytes(SimulatedMessage.payload(message.message, padding: cluster.plan.payloadBytes))
    var properties = MQTTProperties()
    if version == .v5, let value = cluster.ledger.properties.value(for: message.message) {
      properties.appendUserProperty(Bytes(PropertyCheck.name), Bytes(value))
    }
    var encoded = ByteBuffer()
    properties.append(into: &encoded)
    var bytes = ByteBuffer()
    head.append(version, topic: topic.bytes, properties: encoded.bytes, payload: payload.bytes, into: &bytes)
    send(bytes, cluster)
  }
}
