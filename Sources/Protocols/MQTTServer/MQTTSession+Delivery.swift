internal import Core
internal import EdgeKit
internal import JSON
internal import MQTT
internal import MQTTSessions
internal import Reading
internal import ShardAPI
internal import ConsumerGroups

/// Messages that are sent to MQTT clients individually: to clients without a shared stream, and while a client catches
/// up.
extension MQTTService {
  /// Renders the message into `rendered[slot]`, unless the slot already holds it. A message is often sent to several
  /// clients in a row. Slot 0 is for versions before 5.0, and slot 1 for 5.0. `renderWithPosition` uses slot 2.
  func render(_ record: RecordView, _ shard: ShardID, _ slot: Int) {
    let wall = edge.time(of: record, shard)
    if let known = rendered[slot].source, known == (shard, record.offset, wall.milliseconds) { return }
    rendered[slot].bytes.removeAll()
    rendered[slot].rendering = rendered[slot].encoder.appendPacket(record.span, wall: wall, into: &rendered[slot].bytes)
    // All unstored messages have the same offset.
    rendered[slot].source = record.isUnstored ? nil : (shard, record.offset, wall.milliseconds)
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
    rendering = MQTTPublishRendering.append(
      version, topic: nothing.bytes, properties: nothing.bytes, payload: nothing.bytes, into: &bytes)
    self.bytes = bytes
  }
}

extension MQTTSession {
  /// Returns false, and sends nothing, if the client's receive window is full.
  func deliverNow(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    guard var delivery = self.delivery(of: record, isCurrent: isCurrent) else { return true }
    // The previous owner of the session has failed, so this QoS 0 message may already have been delivered.
    if delivery.qos == .atMostOnce, !isCurrent, let persistence = self.persistence, persistence.isDurable,
      record.time <= persistence.possibleDuplicatesUntil, !record.isUnstored
    {
      return true
    }
    if delivery.qos != .atMostOnce {
      delivery.token = MQTTDeliveryToken.make(shard, record.offset, isCurrent: isCurrent)
    }
    return send(
      delivery, record, shard, client, tellsPosition: !isCurrent && wantsPosition(of: record) && !record.isUnstored)
      != .windowFull
  }

  /// Sends the message if the client can receive it now.
  func send(
    _ delivery: MQTTDelivery, _ record: RecordView, _ shard: ShardID, _ client: Client, tellsPosition: Bool = false
  ) -> MQTTDeliveryOutcome {
    if let persistence = self.persistence, persistence.isDurable, persistence.heldBytes >= edge.settings.reading.window
    {
      return .windowFull
    }
    if delivery.qos != .atMostOnce {
      guard self.channel.window > 0 else { return .windowFull }
      // The session must store which message the packet identifier belongs to before the client sees it.
      if delivery.qos == .exactlyOnce { mqtt.sessions.requestSave(self, client) }
      mqtt.sessions.progressChanged(self, client)
    }
    let slot: Int
    if tellsPosition {
      slot = 2
      mqtt.renderWithPosition(record, shard, client.positions(onlyKnown: true))
    } else {
      slot = self.channel.version == .v5 ? 1 : 0
      mqtt.render(record, shard, slot)
    }
    let rendered = mqtt.rendered[slot]
    let outcome = withChannel(client) { channel, output in
      rendered.bytes.withUnsafeBytes { channel.deliver(delivery, rendered.rendering, of: $0.bytes, into: &output) }
    }
    if outcome == .sent {
      if delivery.qos != .atMostOnce { self.persistence?.trackDelivery(delivery.token) }
      client.countDelivery(of: record)
    }
    return outcome
  }

  /// Sends the current value of a topic to a new subscription.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, _ client: Client) {
    // A cleared value does not exist.
    if record.flags.contains(.clear) { return }
    guard pending.backlog.isEmpty, deliverNow(record, shard, isCurrent: true, client) else {
      return pending.backlog.append(record)
    }
  }

  /// Sends the queued current values, which precede everything else. Returns false if some remain.
  func sendBacklog(_ client: Client) -> Bool {
    while let record = pending.backlog.next {
      let isSent = record.withUnsafeBytes { bytes in
        let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
        return deliverNow(view, edge.shardMap.shard(of: view.topic), isCurrent: true, client)
      }
      guard isSent, client.isMQTT else { return false }
      pending.backlog.removeFirst()
    }
    return true
  }

  /// Handles an error while reading from a shard. The client stays connected, because it has no cursor and would lose
  /// its place. The read is repeated unless the error is permanent.
  func retryRead(_ client: Client, _ refusal: ShardError) {
    if refusal.isPermanent {
      return withChannel(client) {
        $0.end(.unspecifiedError, "A subscribed topic cannot be read.", at: edge.runningTime, into: &$1)
      }
    }
    pending.readRetryAt = edge.runningTime + mqtt.settings.readRetryDelay
    scheduleMQTTTimer(client)
  }

  /// Reports a gap in one shard. Without `filter`, it can concern any subscription.
  func sendMQTTGap(_ gap: ReadGap, of shard: ShardID, for filter: Filter? = nil, _ client: Client) {
    let filters = filter.map { [$0] } ?? subscriptions.all.map(\.filter) + sharedSubscriptions.groups.map(\.name.filter)
    edge.counters.gaps += 1
    rememberGap(gap, of: shard, client)
    func cursor(_ offset: Offset) -> String {
      Cursor(cluster: edge.settings.cluster, positions: [Position(shard, offset)]).description
    }
    sendMQTTGap(
      SubscriptionGap(
        reason: SubscriptionGap.Reason(gap.reason), from: cursor(gap.from), to: cursor(gap.to), skipped: gap.skipped,
        filters: filters),
      client)
  }

  /// Stores a gap with the session. If the connection breaks now, the client receives the notification again over the
  /// next one.
  func rememberGap(_ gap: ReadGap, of shard: ShardID, _ client: Client) {
    persistence?.trackGap(gap, of: shard)
    mqtt.sessions.progressChanged(self, client)
  }

  /// Reports a gap as a message to `$tidings/gap`.
  func sendMQTTGap(_ gap: SubscriptionGap, _ client: Client) {
    // If the client accepts only short packets, the notification contains only the reason, or nothing.
    for payload in [.object { $0.members(of: gap) }, .object { $0.member("reason", gap.reason.rawValue) }, Bytes()] {
      if sendNotice(payload, to: Bytes("$tidings/gap"), client) { return }
    }
    mqtt.output.counters.deliveriesTooLarge += 1
  }

  /// Sends a notice from the node to this client alone, with QoS 0. Returns false if the notice exceeds the client's
  /// maximum packet size ([MQTT-3.1.2-24]).
  func sendNotice(_ payload: Bytes, to topic: Bytes, _ client: Client) -> Bool {
    // The fixed header, the length of the topic, and the length of the properties.
    guard 5 + 2 + 1 + topic.count + payload.count <= channel.maximumDeliverySize else { return false }
    let version = channel.version ?? .v311
    let properties = Bytes()
    mqtt.traffic.publishesSent += 1
    withChannel(client) { _, output in
      _ = MQTTPublishRendering.append(
        version, topic: topic.bytes, properties: properties.bytes, payload: payload.bytes, into: &output.bytes)
    }
    return true
  }
}
