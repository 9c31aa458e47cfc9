internal import Core
internal import Feeds
internal import MQTT
internal import Sessions
internal import Reading

/// Messages that are sent to MQTT clients individually: to clients without a shared stream, and while a client catches
/// up.
extension MQTTService {
  /// Renders the message, unless it is the one that was rendered last. It is often sent to several clients in a row.
  func render(_ record: RecordView, _ shard: ShardID, _ slot: Int) {
    let wall = edge.time(of: record, shard)
    if let known = rendered[slot].source, known == (shard, record.offset, wall.milliseconds) { return }
    rendered[slot].bytes.removeAll()
    rendered[slot].rendering = rendered[slot].encoder.appendPacket(record, wall: wall, into: &rendered[slot].bytes)
    rendered[slot].source = (shard, record.offset, wall.milliseconds)
  }
}

/// The message that was last rendered for individual clients.
final class MQTTRenderedMessage {
  var source: (shard: ShardID, offset: Offset, milliseconds: Int64)?
  let encoder: MQTTEventEncoder
  var bytes: ByteBuffer
  var rendering: MQTTPublishRendering

  init(_ version: MQTTVersion) {
    encoder = MQTTEventEncoder(version)
    let nothing = Bytes()
    var bytes = ByteBuffer()
    rendering = MQTTPublishRendering.append(version, topic: nothing.bytes, properties: nothing.bytes, payload: nothing.bytes, into: &bytes)
    self.bytes = bytes
  }
}

extension MQTTSession {
  /// Returns false, and sends nothing, if the client's receive window is full.
  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ connection: Connection) -> Bool {
    guard var delivery = self.delivery(of: record, isCurrent: isCurrent) else { return true }
    // The previous owner of the session has failed, so this QoS 0 message may already have been delivered.
    if delivery.qos == .atMostOnce, !isCurrent, let persistence = self.persistence, persistence.isDurable,
      record.time <= persistence.possibleDuplicatesUntil
    {
      return true
    }
    if delivery.qos != .atMostOnce { delivery.token = MQTTDeliveryToken.make(shard, record.offset, isCurrent: isCurrent) }
    return send(delivery, record, shard, connection, tellsPosition: !isCurrent && wantsPosition(of: record)) != .windowFull
  }

  /// Sends the message if the client can receive it now.
  func send(
    _ delivery: MQTTDelivery, _ record: RecordView, _ shard: ShardID, _ connection: Connection, tellsPosition: Bool = false
  ) -> MQTTDeliveryOutcome {
    if let persistence = self.persistence, persistence.isDurable, persistence.heldBytes >= edge.settings.reading.window { return .windowFull }
    if delivery.qos != .atMostOnce {
      guard self.channel.window > 0 else { return .windowFull }
      // The session must store which message the packet identifier belongs to before the client sees it.
      if delivery.qos == .exactlyOnce { requestSave(connection) }
      progressChanged(connection)
    }
    let slot: Int
    if tellsPosition, let reader = connection.reader {
      slot = 2
      edge.mqtt.renderWithPosition(record, shard, reader)
    } else {
      slot = self.channel.version == .v5 ? 1 : 0
      edge.mqtt.render(record, shard, slot)
    }
    let rendered = edge.mqtt.rendered[slot]
    let outcome = withChannel(connection) { channel, output in
      rendered.bytes.withUnsafeBytes { channel.deliver(delivery, rendered.rendering, of: $0.bytes, into: &output) }
    }
    if outcome == .sent {
      if delivery.qos != .atMostOnce { self.persistence?.trackDelivery(delivery.token) }
      edge.counters.catchUpEvents[Transport.mqtt.rawValue] += 1
      edge.mqtt.traffic.payloadBytesSent += record.payload.count
      // Once the client has caught up, its latency counts like that of any other subscriber.
      if let reader = connection.reader, reader.isInParkedList {
        edge.fanout.latencies[Transport.mqtt.rawValue].record(from: record.time, to: edge.host.wallTime, times: 1)
      }
    }
    return outcome
  }

  /// Sends the current value of a topic to a new subscription.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, _ connection: Connection) {
    // A cleared value does not exist.
    if record.flags.contains(.clear) { return }
    guard pending.backlog.isEmpty, deliver(record, shard, isCurrent: true, connection) else { return pending.backlog.append(record) }
  }

  /// Continues delivery after the client has acknowledged a message.
  func windowOpened(_ connection: Connection) {
    guard let reader = connection.reader, !reader.isParked else { return }
    edge.reading.scheduleReader(of: connection)
  }

  /// Sends the queued current values, which precede everything else. Returns false if some remain.
  func sendBacklog(_ connection: Connection) -> Bool {
    while let record = pending.backlog.next {
      let isSent = record.withUnsafeBytes { bytes in
        let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
        return deliver(view, Topic.shard(of: view.topic, among: edge.settings.shardCount), isCurrent: true, connection)
      }
      guard isSent, connection.isMQTT else { return false }
      pending.backlog.removeFirst()
    }
    return true
  }

  /// Handles an error while reading from a shard. The client stays connected, because it has no cursor and would lose
  /// its place. The read is repeated unless the error is permanent.
  func retryRead(_ connection: Connection, _ refusal: ShardError) {
    if refusal.isPermanent {
      return withChannel(connection) { $0.end(.unspecifiedError, "A subscribed topic cannot be read.", at: edge.host.instant, into: &$1) }
    }
    pending.readRetryAt = edge.host.instant + edge.settings.mqttReadRetryDelay
    scheduleMQTTTimer(connection)
  }

  /// Reports a gap in one shard.
  func sendMQTTGap(_ gap: ReadGap, of shard: ShardID, _ connection: Connection) {
    edge.counters.gaps += 1
    rememberGap(gap, of: shard, connection)
    func cursor(_ offset: Offset) -> String { Cursor(cluster: edge.settings.cluster, positions: [Position(shard, offset)]).description }
    sendMQTTGap(
      SubscriptionGap(reason: SubscriptionGap.Reason(gap.reason), from: cursor(gap.from), to: cursor(gap.to), skipped: gap.skipped), connection)
  }

  /// Stores a gap with the session. If the connection breaks now, the client receives the notification again over the
  /// next one.
  func rememberGap(_ gap: ReadGap, of shard: ShardID, _ connection: Connection) {
    persistence?.trackGap(gap, of: shard)
    progressChanged(connection)
  }

  /// Reports a gap as a message to `$tidings/gap`.
  func sendMQTTGap(_ gap: SubscriptionGap, _ connection: Connection) {
    var whole = ByteBuffer()
    edge.fanout.renderer.appendGap(gap, into: &whole)
    // If the client accepts only short packets, the notification contains only the reason, or nothing.
    for payload in [whole.freeze(), Bytes("{\"reason\":\"\(gap.reason.rawValue)\"}"), Bytes()] {
      if sendNotice(payload, to: Bytes("$tidings/gap"), connection) { return }
    }
    edge.mqtt.output.counters.deliveriesTooLarge += 1
  }

  /// Sends a message of the node to this client alone, with QoS 0. Returns false if it is too large for the client ([MQTT-3.1.2-24]).
  func sendNotice(_ payload: Bytes, to topic: Bytes, _ connection: Connection) -> Bool {
    // The fixed header, the length of the topic, and the length of the properties.
    guard 5 + 2 + 1 + topic.count + payload.count <= channel.maximumDeliverySize else { return false }
    let (version, properties) = (channel.version ?? .v311, Bytes())
    edge.mqtt.traffic.publishesSent += 1
    withChannel(connection) { _, output in
      _ = MQTTPublishRendering.append(version, topic: topic.bytes, properties: properties.bytes, payload: payload.bytes, into: &output.bytes)
    }
    return true
  }
}
