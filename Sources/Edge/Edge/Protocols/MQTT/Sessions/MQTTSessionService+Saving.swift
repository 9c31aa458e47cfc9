internal import Access
internal import Clocks
internal import Core
internal import Feeds
internal import MQTT
internal import Sessions

/// Saves sessions: before any output that depends on the save, and otherwise periodically.
extension MQTTSessionService {
  // MARK: Saving

  func saveUrgent() {
    guard !registry.urgentSaves.isEmpty else { return }
    for key in registry.removeUrgentSaves() {
      guard let connection = connections[key], let session = connection.mqttSession, let persistence = session.persistence,
        persistence.canBeginSave
      else { continue }
      session.save(connection, persistence)
    }
  }

  func handleSaveResult(_ key: SlotKey, _ nonce: UInt64, _ result: Result<SessionReply.Answer, ShardError>) {
    guard let connection = connections[key], let session = connection.mqttSession, let persistence = session.persistence,
      persistence.nonce == nonce, !persistence.isLost
    else { return }
    switch result {
    case .success:
      let shared = session.sharedSubscriptions.finishSave()
      if shared.isEmpty { session.releaseHeldOutput(connection, persistence) } else { session.claim(shared, connection, persistence) }
    case .failure(.sessionLost):
      session.releaseUnsavedHoldings()
      markLost(persistence)
      takeOver(persistence.claim.client, upTo: persistence.epoch)
    case .failure(.quotaExceeded):
      persistence.saveFailed()
      session.withChannel(connection) {
        $0.end(.quotaExceeded, "There is no room to store this session. Use fewer subscriptions, or fewer sessions.", at: now, into: &$1)
      }
    case .failure:
      // Output that depends on the save keeps waiting. If the client disconnects, its session resumes from the last
      // successful save.
      persistence.saveFailed()
      persistence.savedAt = now
      registry.queueDeferredSave(key, persistence)
    }
  }

  // MARK: Replies and notices

  func receive(_ reply: SessionReply) {
    guard let call = registry.complete(reply.ticket) else { return }
    switch call {
    case .open(let key, let shard, let opening): handleOpenResult(key, shard, opening, reply.result)
    case .save(let key, let nonce): handleSaveResult(key, nonce, reply.result)
    case .close(let shard, let closing):
      switch reply.result {
      case .success: edge.mqtt.groups.handleTransferResult(closing, isKept: true)
      case .failure(.sessionLost): edge.mqtt.groups.handleTransferResult(closing, isKept: false)
      case .failure:
        registry.retryClosing(shard, closing, at: now)
        // The timer has stopped if this was the last session.
        scheduleTimer()
      }
    case .heartbeat(let shard): handleHeartbeatReply(shard, reply.result)
    case .claim: if case .success(.lost(let claims)) = reply.result { for claim in claims { takeOver(claim.client, upTo: claim.epoch) } }
    // The leader sends the will again until it has been forgotten.
    case .will, .removeWill: break
    }
  }

  func receive(_ notice: SessionNotice) {
    switch notice {
    case .takenOver(_, let claim): takeOver(claim.client, upTo: claim.epoch)
    case .willDue(let shard, let number, let record): publishWill(record, shard, number)
    }
  }

  func handleHeartbeatReply(_ shard: ShardID, _ result: Result<SessionReply.Answer, ShardError>) {
    registry.shardEntries[shard.index].hasPendingHeartbeat = false
    guard case .success(.heartbeat(let term)) = result, registry.recordHeartbeatReply(shard, term, at: now) else { return }
    var claims: [SessionClaim] = []
    for key in connections.keys {
      guard let session = connections[key]?.mqttSession, let persistence = session.persistence, persistence.shard == shard,
        persistence.epoch > 0
      else { continue }
      claims.append(persistence.claim)
    }
    for some in claims.chunks(ofAtMost: SessionLimits.claimsPerRequest) {
      request(shard, .claim(registry.owner, some), for: .claim(shard))
    }
  }

  // MARK: Wills

  /// Publishes a will that is due. The shard's leader sends it to the edge on its own node.
  func publishWill(_ record: Bytes, _ shard: ShardID, _ number: UInt64) {
    guard let length = record.withUnsafeBytes({ RecordView.draftLength($0) }) else { return }
    let sender = length == record.count ? WillSender.anonymous : WillSender(decoding: record.slice(length..<record.count))
    record.slice(0..<length).withUnsafeBytes { bytes in
      let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
      // The client may have lost the permission during the will's delay, or its node may have failed.
      if let control = edge.access.control, sender?.mayPublish(to: view.topic, by: control, at: host.wallTime) != true {
        counters.requestsRefused += 1
        return request(shard, .change(.removeWill(number)), for: .removeWill)
      }
      let ticket = registry.ticket(for: .will(shard, number))
      edge.publishing.enqueue(
        encoded: bytes, to: Topic.shard(of: view.topic, among: settings.shardCount), PublishEntry(ticket: ticket, length: bytes.count))
    }
  }

  func willPublished(_ result: PublishResult) {
    guard case .will(let shard, let number)? = registry.complete(result.ticket) else { return }
    // A will that its topic will never accept must go too: the wills of other clients wait behind it.
    if case .refused(let refusal) = result.outcome, !refusal.isRefusedByTopic { return }
    request(shard, .change(.removeWill(number)), for: .removeWill)
  }

  // MARK: Time

  func scheduleTimer() {
    guard !registry.isTicking else { return }
    registry.isTicking = true
    if registry.nextIdleSave == .zero { registry.nextIdleSave = now + settings.mqttIdleSaveInterval }
    _ = host.schedule(timer, at: now + MQTTSessionRegistry<SlotKey>.tickInterval)
  }

  func timerFired() {
    registry.isTicking = false
    saveChanged()
    sendHeartbeats()
    for (shard, closing) in registry.removeDueClosings(at: now) { close(shard, closing) }
    if now >= registry.nextIdleSave, idleSaves.isFinished {
      registry.nextIdleSave = now + settings.mqttIdleSaveInterval
      idleSaves = Sweep(0..<connections.slotCount, used: connections.count)
    }
    for slot in idleSaves.removeStep() {
      if let connection = connections[slot: slot], let session = connection.mqttSession { session.progressChanged(connection) }
    }
    if registry.isActive { scheduleTimer() }
  }

  func saveChanged() {
    let due = registry.removeDueSaves(at: now, every: settings.mqttSaveInterval) { key in
      if let session = connections[key]?.mqttSession { session.persistence } else { nil }
    }
    for key in due {
      if let connection = connections[key], let session = connection.mqttSession, let persistence = session.persistence {
        session.save(connection, persistence)
      }
    }
  }

  func sendHeartbeats() {
    for index in registry.shardEntries.indices {
      let entry = registry.shardEntries[index]
      guard entry.sessions > 0, !entry.hasPendingHeartbeat, now >= entry.nextHeartbeat else { continue }
      registry.shardEntries[index].hasPendingHeartbeat = true
      registry.shardEntries[index].nextHeartbeat = now + SessionLimits.heartbeatInterval
      request(ShardID(index), .heartbeat(registry.owner), for: .heartbeat(ShardID(index)))
    }
  }
}

extension ShardError {
  fileprivate var isRefusedByTopic: Bool {
    switch self {
    case .topicClosed, .streamRefused, .retainedFull: true
    default: false
    }
  }
}

extension MQTTSession {
  /// Holds all further output until the session has been saved in its state at the end of this turn.
  func requestSave(_ connection: Connection) {
    guard let persistence = self.persistence, persistence.isDurable, !persistence.isLost, !persistence.needsSave else { return }
    persistence.requestSave()
    edge.mqtt.sessions.registry.queueUrgentSave(connection.key)
  }

  func subscriptionsChanged(_ connection: Connection) {
    persistence?.hasUnsavedSubscriptions = true
    requestSave(connection)
  }

  /// Notes that QoS 1 messages were sent or acknowledged. They are saved later, because losing this information only
  /// repeats messages.
  func progressChanged(_ connection: Connection) {
    guard let persistence = self.persistence, persistence.isDurable else { return }
    persistence.hasUnsavedProgress = true
    edge.mqtt.sessions.registry.queueDeferredSave(connection.key, persistence)
  }

  /// Whether the session can have another subscription, and still fits into its storage.
  func hasRoom(for filter: Bytes) -> Bool {
    let totals = subscriptions.totals
    let count = totals.count + sharedSubscriptions.count
    guard count < edge.settings.maximumFilters else { return false }
    if MQTTSharedFilter.isShared(filter), sharedSubscriptions.count >= Self.maximumSharedSubscriptions { return false }
    guard let persistence = self.persistence, persistence.isDurable else { return true }
    return filter.count + sharedSubscriptions.filterBytes + totals.filterBytes + (count + 1) * 8 + 64 <= SessionChange.maximumPartLength
  }

  func save(_ connection: Connection, _ persistence: MQTTSessionPersistence) {
    var save = SessionSave(persistence.claim, number: 0, subscriptions: nil, progress: nil)
    fill(&save, connection, persistence)
    save.number = persistence.beginSave(at: edge.host.instant)
    sharedSubscriptions.beginSave()
    guard save.isStorable else { return edge.mqtt.sessions.handleSaveResult(connection.key, persistence.nonce, .failure(.quotaExceeded)) }
    edge.mqtt.sessions.request(persistence.shard, .change(.save(save)), for: .save(connection.key, persistence.nonce))
  }

  /// Fills in the current state of the session.
  func fill(_ save: inout SessionSave, _ connection: Connection, _ persistence: MQTTSessionPersistence) {
    persistence.fill(&save, of: channel, subscriptions: { savedSubscriptions }, backlog: pending.backlog.tokens(among: edge.settings.shardCount)) {
      persistence.savedCursors(Subscriptions(of: self, connection).currentCursors, of: self)
    }
  }

  /// Sends all output that waited for the save.
  func releaseHeldOutput(_ connection: Connection, _ persistence: MQTTSessionPersistence) {
    var bytes = ByteBuffer()
    let publishes = persistence.finishSave(into: &bytes)
    write(bytes.bytes, connection)
    for held in publishes { send(held, connection) }
    if persistence.canBeginSave { edge.mqtt.sessions.registry.queueUrgentSave(connection.key) }
    edge.reading.scheduleReader(of: connection)
    resumeSharedDelivery()
  }
}
