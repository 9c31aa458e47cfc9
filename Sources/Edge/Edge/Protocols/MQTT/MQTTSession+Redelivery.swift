internal import Core
internal import Security
internal import Feeds
internal import MQTT
internal import Sessions

/// Messages that were in flight when a session ended. They are read from the log again and sent in their original order
/// ([MQTT-4.4.0-1]).
extension MQTTSession {
  /// The size of one read. Most sessions have few messages in flight, and these are close together.
  static let redeliveryReadBytes = 64 << 10
  /// A message that has been sent is sent again even if its subscription has ended.
  static let matchAllFilter: Filter = {
    do { return try Filter("#") } catch { preconditionFailure("'#' must be a valid filter") }
  }()
}

extension MQTTSession {
  /// Returns whether the reply belongs to such a read.
  func handleRedeliveryRead(_ reply: ReadReply, _ connection: Connection) -> Bool {
    guard let persistence = persistence, let request = persistence.redeliveryRequest,
      request == reply.ticket.number
    else { return false }
    persistence.redeliveryRequest = nil
    switch reply.result {
    case .failure(let refusal): retryRead(connection, refusal)
    case .success(let page):
      guard let wanted = persistence.redeliveries.first.flatMap({ MQTTDeliveryToken.position(of: $0.token) }) else { break }
      if var gap = page.gap, gap.to >= wanted.offset {
        // The read used a filter for all topics, so it is unknown how many skipped messages were for this client.
        gap.skipped = nil
        sendMQTTGap(gap, of: reply.shard, connection)
      }
      // The replica is not up to date yet.
      guard page.upTo >= wanted.offset else {
        retryRead(connection, .electing)
        break
      }
      redeliver(page, reply.shard, from: wanted.offset, connection, persistence)
      if connection.isMQTT { continueRedelivery(connection) }
    }
    return true
  }

  func continueRedelivery(_ connection: Connection) {
    guard let persistence = self.persistence, persistence.redeliveryRequest == nil, pending.readRetryAt == nil else { return }
    while let first = persistence.redeliveries.first, connection.isMQTT {
      guard let position = MQTTDeliveryToken.position(of: first.token), position.offset > .zero, position.shard.index < edge.settings.shardCount
      else {
        skipRedelivery(connection, persistence)
        continue
      }
      let sequence = edge.requestNumbers.next()
      persistence.redeliveryRequest = sequence
      edge.ask(
        position.shard, edge.ticket(sequence, of: connection),
        .read(ReadRequest(filters: [Self.matchAllFilter], start: .after(Offset(position.offset.value - 1)), maximumBytes: Self.redeliveryReadBytes)))
      return
    }
    if connection.isMQTT { windowOpened(connection) }
  }

  /// Sends all messages of the page that are next in order.
  func redeliver(
    _ page: ReadReply.Page, _ shard: ShardID, from start: Offset, _ connection: Connection,
    _ persistence: MQTTSessionPersistence
  ) {
    while let next = persistence.redeliveries.first, connection.isMQTT {
      guard let position = MQTTDeliveryToken.position(of: next.token), position.shard == shard, position.offset >= start, position.offset <= page.upTo
      else { return }
      var isClaiming = false
      let isFound = page.pieces.contains { piece in
        piece.withUnsafeBytes { bytes in
          for record in RecordSequence(trusting: bytes) where record.offset == position.offset {
            // The operator may have changed the rules since the message was sent.
            guard connection.allows(.subscribe, record.topic) else { return false }
            isClaiming = claimBeforeRedelivery(record, next, shard, connection, persistence)
            if !isClaiming { send(record, position, again: next, connection, persistence) }
            return true
          }
          return false
        }
      }
      if isClaiming { return }
      if !isFound { skipRedelivery(connection, persistence) }
    }
  }

  func send(
    _ record: RecordView, _ position: (shard: ShardID, offset: Offset, isCurrent: Bool), again recall: MQTTRedelivery, _ connection: Connection,
    _ persistence: MQTTSessionPersistence
  ) {
    persistence.redeliveries.removeFirst()
    guard recall.wasSent else { return deliverCurrent(record, position.shard, connection) }
    // The subscription has ended, but its messages in flight are completed.
    var delivery = self.delivery(of: record, isCurrent: position.isCurrent) ?? MQTTDelivery(.atLeastOnce)
    delivery.token = recall.token
    let slot = self.channel.version == .v5 ? 1 : 0
    edge.mqtt.render(record, position.shard, slot)
    let rendered = edge.mqtt.rendered[slot]
    _ = withChannel(connection) { channel, output in
      rendered.bytes.withUnsafeBytes { channel.redeliver(delivery, rendered.rendering, of: $0.bytes, into: &output) }
    }
    persistence.trackDelivery(delivery.token)
    edge.counters.catchUpEvents[Transport.mqtt.rawValue] += 1
  }

  /// The message no longer exists, because it or its retention time has expired.
  func skipRedelivery(_ connection: Connection, _ persistence: MQTTSessionPersistence) {
    let recall = persistence.redeliveries.removeFirst()
    guard recall.wasSent else { return }
    withChannel(connection) { $0.abandon(recall.token, into: &$1) }
  }
}
