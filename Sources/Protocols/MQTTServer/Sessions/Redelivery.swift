internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import Security
internal import ShardAPI
internal import ConsumerGroups

/// Messages that were in flight when a session ended. They are read from the log again and sent in their original order
/// ([MQTT-4.4.0-1]).
struct Redelivery {
  unowned let mqtt: MQTTService
  private var edge: EdgeContext { mqtt.edge }

  /// The size of one read for messages that are close together. It has the messages of all topics in between.
  static let redeliveryReadBytes = 64 << 10
  /// Messages that are more entries apart than this are read one by one.
  private static let largestDistance: UInt64 = 16

  private func redeliver(
    _ session: MQTTSession, _ result: Result<ReadReply.Page, Problem>, of shard: ShardID, _ client: Client,
    _ persistence: MQTTSessionPersistence
  ) {
    persistence.redeliveryRequest = nil
    switch result {
    case .failure(let problem): session.retryRead(client, problem.cause ?? .unknownOutcome)
    case .success(let page):
      guard let wanted = persistence.redeliveries.first.flatMap({ MQTTDeliveryToken.position(of: $0.token) }) else {
        break
      }
      if var gap = page.gap, gap.to >= wanted.offset {
        // The read used a filter for all topics, so it is unknown how many skipped messages were for this client.
        gap.skipped = nil
        persistence.redeliveries[0].gap = (gap, shard)
      }
      // The replica is not up to date yet.
      guard page.upTo >= wanted.offset else {
        session.retryRead(client, .electing)
        break
      }
      redeliver(session, page, shard, from: wanted.offset, client, persistence)
      if client.isMQTT { continueRedelivery(session, client) }
    }
  }

  func continueRedelivery(_ session: MQTTSession, _ client: Client) {
    guard let persistence = session.persistence, persistence.redeliveryRequest == nil,
      session.pending.readRetryAt == nil
    else { return }
    while let first = persistence.redeliveries.first, client.isMQTT {
      guard let position = first.nextPlace(in: edge.shardMap) else {
        skipRedelivery(session, client, persistence)
        continue
      }
      persistence.redeliveryRequest = edge.requestNumbers.next()
      // Before a split, the next message is probably in another shard, so a whole page would be wasted.
      let isInherited = position.offset <= edge.shardMap.lastSharedOffset(of: position.shard)
      let next = persistence.redeliveries.dropFirst().first?.nextPlace(in: edge.shardMap)
      let isNextClose =
        next.map { $0.shard == position.shard && $0.offset.value &- position.offset.value <= Self.largestDistance }
        ?? false
      // A message that has been sent is sent again even if its subscription has ended.
      let query = PageQuery.messages(
        Filter.allTopics, after: Offset(position.offset.value - 1),
        maximumBytes: isNextClose && !isInherited ? Self.redeliveryReadBytes : 1)
      // The permission is checked for each message that is sent.
      mqtt.authority.read(query, from: position.shard, for: client) { [self] in
        redeliver(session, $0, of: position.shard, client, persistence)
      }
      return
    }
    if client.isMQTT { client.continueReading() }
  }

  /// Sends all messages of the page that are next in order.
  func redeliver(
    _ session: MQTTSession, _ page: ReadReply.Page, _ shard: ShardID, from start: Offset, _ client: Client,
    _ persistence: MQTTSessionPersistence
  ) {
    while let next = persistence.redeliveries.first, client.isMQTT {
      guard let position = MQTTDeliveryToken.position(of: next.token),
        next.nextPlace(in: edge.shardMap)?.shard == shard, position.offset >= start, position.offset <= page.upTo
      else { return }
      var isClaiming = false
      let isFound = page.pieces.contains { piece in
        piece.withUnsafeBytes { bytes in
          for record in RecordSequence(trusting: bytes) where record.offset == position.offset {
            // The operator may have changed the rules since the message was sent.
            guard client.allows(.subscribe, record.topic.bytes) else { return false }
            isClaiming = claimBeforeRedelivery(session, record, next, shard, client, persistence)
            if !isClaiming { resend(session, record, (shard, position.isCurrent), again: next, client, persistence) }
            return true
          }
          return false
        }
      }
      if isClaiming { return }
      guard !isFound else { continue }
      // The gap can stand for this message too. A read that begins here tells.
      if position.offset > max(start, page.gap?.to ?? Offset(.max)) { return }
      noteMissing(in: shard, session, client, persistence)
    }
  }

  /// The first message is lost only if no other shard can have it.
  private func noteMissing(
    in shard: ShardID, _ session: MQTTSession, _ client: Client, _ persistence: MQTTSessionPersistence
  ) {
    persistence.redeliveries[0].searchedShards = shard.index + 1
    let missing = persistence.redeliveries[0]
    guard missing.nextPlace(in: edge.shardMap) == nil else { return }
    if let (gap, shard) = missing.gap { session.sendMQTTGap(gap, of: shard, client) }
    if client.isMQTT { skipRedelivery(session, client, persistence) }
  }

  func resend(
    _ session: MQTTSession, _ record: RecordView, _ position: (shard: ShardID, isCurrent: Bool),
    again recall: MQTTRedelivery, _ client: Client,
    _ persistence: MQTTSessionPersistence
  ) {
    persistence.redeliveries.removeFirst()
    guard recall.wasSent else { return session.deliverCurrent(record, position.shard, client) }
    // The subscription has ended, but its messages in flight are completed.
    var delivery = session.delivery(of: record, isCurrent: position.isCurrent) ?? MQTTDelivery(.atLeastOnce)
    delivery.token = recall.token
    let slot = session.channel.version == .v5 ? 1 : 0
    mqtt.render(record, position.shard, slot)
    let rendered = mqtt.rendered[slot]
    _ = session.withChannel(client) { channel, output in
      rendered.bytes.withUnsafeBytes { channel.redeliver(delivery, rendered.rendering, of: $0.bytes, into: &output) }
    }
    persistence.trackDelivery(delivery.token)
    client.countDelivery(of: record)
  }

  /// The message no longer exists, because it or its retention time has expired.
  func skipRedelivery(_ session: MQTTSession, _ client: Client, _ persistence: MQTTSessionPersistence) {
    let recall = persistence.redeliveries.removeFirst()
    guard recall.wasSent else { return }
    session.withChannel(client) { $0.abandon(recall.token, into: &$1) }
  }

  /// Claims a message before it is sent again in a resumed session. Returns false if no claim is needed.
  func claimBeforeRedelivery(
    _ session: MQTTSession, _ record: RecordView, _ recall: MQTTRedelivery, _ shard: ShardID, _ client: Client,
    _ persistence: MQTTSessionPersistence
  ) -> Bool {
    guard recall.wasSent, !recall.isConfirmed, MQTTDeliveryToken.isShared(recall.token) else { return false }
    let topic = record.topic
    guard let group = session.sharedSubscriptions.groups.first(where: { $0.name.filter.matches(topic) })
    else { return false }
    persistence.redeliveryRequest = edge.requestNumbers.next()
    mqtt.groups.send(
      .init(
        group: group, messages: [SharedGroup.Message(record)], session: persistence.identity,
        claimant: client.key, isRedelivery: true))
    return true
  }

  func finishRedeliveryClaim(
    _ session: MQTTSession, isGranted: Bool, _ client: Client, _ persistence: MQTTSessionPersistence
  ) {
    persistence.redeliveryRequest = nil
    if !persistence.redeliveries.isEmpty, isGranted { persistence.redeliveries[0].isConfirmed = true }
    if !persistence.redeliveries.isEmpty, !isGranted {
      skipRedelivery(session, client, persistence)
      mqtt.sessions.progressChanged(session, client)
    }
    continueRedelivery(session, client)
  }
}
