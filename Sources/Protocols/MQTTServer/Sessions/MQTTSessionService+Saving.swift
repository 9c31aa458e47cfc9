internal import Clocks
internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import ShardAPI

/// Saves sessions: before any output that depends on the save, and otherwise periodically.
extension MQTTSessionService {
  private static let ticksPerIdleSave = 256

  // MARK: Saving

  func saveUrgent() {
    guard !registry.urgentSaves.isEmpty else { return }
    for key in registry.removeUrgentSaves() {
      guard let client = edge.client(key), let session = client.mqttSession, let persistence = session.persistence,
        persistence.canBeginSave
      else { continue }
      saveSession(session, client, persistence)
    }
  }

  func handleSaveResult(_ key: SlotKey, _ nonce: UInt64, _ result: Result<SessionReply.Answer, ShardError>) {
    guard let client = edge.client(key), let session = client.mqttSession, let persistence = session.persistence,
      persistence.nonce == nonce, !persistence.isLost
    else { return }
    switch result {
    case .success:
      let shared = session.sharedSubscriptions.finishSave()
      if shared.isEmpty {
        releaseHeldOutput(session, client, persistence)
      } else {
        mqtt.groups.claimSaved(session, shared, client, persistence)
      }
    case .failure(.sessionLost):
      mqtt.groups.releaseUnsavedHoldings(session)
      markLost(persistence)
      disconnectLost(persistence.claim)
    case .failure(.quotaExceeded):
      persistence.saveFailed()
      session.withChannel(client) {
        $0.end(
          .quotaExceeded, "There is no room to store this session. Use fewer subscriptions, or fewer sessions.",
          at: edge.runningTime, into: &$1)
      }
    case .failure:
      // Output that depends on the save keeps waiting. If the client disconnects, its session resumes from the last
      // successful save.
      persistence.saveFailed()
      persistence.savedAt = edge.now
      registry.queueDeferredSave(key, persistence)
    }
  }

  // MARK: Replies and notices

  func receive(_ message: ShardReply) -> Bool {
    if case .published(_, let results) = message {
      results.forEach(willPublished)
    } else if case .read(let reply) = message {
      handleCurrentValue(reply)
    } else if let reply = SessionReply(message) {
      receive(reply)
    } else if let notice = SessionNotice(message) {
      receive(notice)
    } else {
      return false
    }
    return true
  }

  private func receive(_ reply: SessionReply) {
    guard let call = registry.complete(reply.ticket) else { return }
    switch call {
    case .open(let key, let opening): handleOpenResult(key, opening, reply.result)
    case .save(let key, let nonce): handleSaveResult(key, nonce, reply.result)
    case .close(let closing): handleCloseResult(closing, reply.result.refusal)
    case .claim(let shard):
      guard case .success(.lost(let claims)) = reply.result else { return reportAgain(to: shard) }
      for claim in claims { disconnectLost(claim) }
    case .holders(let will, let shard, var holders):
      // A shard that cannot answer must not hold back the wills of all others.
      if case .success(.holders(let found)) = reply.result { holders.add(found) }
      findHolders(of: will, from: ShardID(shard.index + 1), holders)
    // The leader sends the will again until it has been forgotten.
    case .will, .answerToLeader: break
    }
  }

  private func receive(_ notice: SessionNotice) {
    switch notice {
    case .takenOver(_, let claim):
      takeOver(claim.client, upTo: claim.epoch)
      if !registry.isClosing(claim.client) {
        request(shard(of: claim.client), .unused(claim), for: .answerToLeader, paidBy: .node)
      }
    case .willDue(let shard, let number, let record): publishWill(record, shard, number)
    case .lateWillDue(let shard, let number, let record, let late): publishWill(record, shard, number, late: late)
    }
  }

  func reportAgain(to shard: ShardID) { registry.shardEntries[shard.index].mustClaim = true }

  /// Asks the leaders which sessions this edge still owns. One pass over the clients serves all shards, because a
  /// failed broker usually led many of them.
  private func sendClaims() {
    let isDue = registry.shardEntries.map { $0.mustClaim && $0.sessions > 0 }
    guard isDue.contains(true) else { return }
    var claims = isDue.map { _ in [SessionClaim]() }
    for slot in edge.clientSlots {
      guard let persistence = edge.client(inSlot: slot)?.mqttSession?.persistence, isDue[persistence.shard.index],
        persistence.epoch > 0
      else { continue }
      claims[persistence.shard.index].append(persistence.claim)
    }
    for index in claims.indices where isDue[index] {
      registry.shardEntries[index].mustClaim = false
      for start in stride(from: 0, to: claims[index].count, by: SessionLimits.claimsPerRequest) {
        let part = Array(claims[index][start...].prefix(SessionLimits.claimsPerRequest))
        request(ShardID(index), .claim(part), for: .claim(ShardID(index)), paidBy: .node)
      }
    }
  }

  // MARK: Time

  func scheduleTimer() {
    guard !registry.isTicking else { return }
    registry.isTicking = true
    if registry.nextIdleSave == .zero { registry.nextIdleSave = edge.now + mqtt.settings.idleSaveInterval }
    edge.schedule(timer, after: MQTTSessionRegistry<SlotKey>.tickInterval)
  }

  func timerFired() {
    registry.isTicking = false
    saveChanged()
    sendClaims()
    continueAwaitingMap()
    for closing in registry.removeDueClosings(at: edge.now) { close(closing, paidBy: .node) }
    if edge.now >= registry.nextIdleSave, idleSaves.isEmpty {
      registry.nextIdleSave = edge.now + mqtt.settings.idleSaveInterval
      idleSaves = edge.clientSlots
    }
    // They are spread over the ticks, so that they do not all reach the disks at once.
    let slots = idleSaves.prefix(max(Jobs.rowsPerStep, edge.clientSlots.count / Self.ticksPerIdleSave))
    idleSaves.removeFirst(slots.count)
    for slot in slots {
      if let client = edge.client(inSlot: slot), let session = client.mqttSession { progressChanged(session, client) }
    }
    if registry.isActive || !awaitingMap.isEmpty { scheduleTimer() }
  }

  func saveChanged() {
    let due = registry.removeDueSaves(at: edge.now, every: mqtt.settings.saveInterval) { key in
      if let session = edge.client(key)?.mqttSession { session.persistence } else { nil }
    }
    edge.jobs.forEach(due) { [self] key in
      guard let client = edge.client(key), let session = client.mqttSession, let persistence = session.persistence,
        !persistence.isLost
      else { return }
      // An urgent save can have begun meanwhile.
      guard !persistence.isSaving else { return registry.queueDeferredSave(key, persistence) }
      saveSession(session, client, persistence)
    }
  }
}

extension MQTTSessionService {
  /// Holds all further output until the session has been saved in its state at the end of this turn.
  func requestSave(_ session: MQTTSession, _ client: Client) {
    guard let persistence = session.persistence, persistence.isDurable, !persistence.isLost, !persistence.needsSave
    else { return }
    persistence.requestSave()
    registry.queueUrgentSave(client.key)
  }

  func subscriptionsChanged(_ session: MQTTSession, _ client: Client) {
    session.persistence?.hasUnsavedSubscriptions = true
    requestSave(session, client)
  }

  /// Notes that QoS 1 messages were sent or acknowledged. They are saved later, because losing this information only
  /// repeats messages.
  func progressChanged(_ session: MQTTSession, _ client: Client) {
    guard let persistence = session.persistence, persistence.isDurable else { return }
    persistence.hasUnsavedProgress = true
    registry.queueDeferredSave(client.key, persistence)
  }

  /// Whether the session can have another subscription, and still fits into its storage.
  func hasRoom(_ session: MQTTSession, for filter: Bytes) -> Bool {
    let totals = session.subscriptions.totals
    let count = totals.count + session.sharedSubscriptions.count
    guard count < edge.settings.maximumFilters else { return false }
    if MQTTSharedFilter.isShared(filter), session.sharedSubscriptions.count >= MQTTSession.maximumSharedSubscriptions {
      return false
    }
    guard let persistence = session.persistence, persistence.isDurable else { return true }
    return filter.count + session.sharedSubscriptions.filterBytes + totals.filterBytes + (count + 1) * 8 + 64
      <= SessionChange.maximumPartLength
  }

  func saveSession(_ session: MQTTSession, _ client: Client, _ persistence: MQTTSessionPersistence) {
    var save = SessionSave(persistence.claim, number: 0, subscriptions: nil, progress: nil)
    fill(session, &save, client, persistence)
    save.number = persistence.beginSave(at: edge.now)
    session.sharedSubscriptions.beginSave()
    guard save.isStorable else { return handleSaveResult(client.key, persistence.nonce, .failure(.quotaExceeded)) }
    request(
      shard(of: save.claim.client), .change(.save(save)), for: .save(client.key, persistence.nonce),
      paidBy: client.account)
  }

  /// Fills in the current state of the session.
  func fill(_ session: MQTTSession, _ save: inout SessionSave, _ client: Client, _ persistence: MQTTSessionPersistence)
  {
    persistence.fill(
      &save, of: session.channel, subscriptions: { session.savedSubscriptions },
      backlog: session.pending.backlog.tokens(among: edge.shardMap)
    ) {
      persistence.savedCursors(client.subscriptions.currentCursors, of: session)
    }
  }

  /// Sends all output that waited for the save.
  func releaseHeldOutput(_ session: MQTTSession, _ client: Client, _ persistence: MQTTSessionPersistence) {
    var bytes = ByteBuffer()
    let publishes = persistence.finishSave(into: &bytes)
    session.write(bytes.bytes, client)
    for held in publishes { session.send(held, client) }
    if persistence.canBeginSave { registry.queueUrgentSave(client.key) }
    client.continueReading()
    mqtt.groups.resumeSharedDelivery(session)
  }
}
