internal import Clocks
internal import Core
internal import Security
internal import Feeds
internal import MQTT
internal import Sessions
internal import Reading

/// Sessions of clients. A session is opened in its shard when the client connects, and closed when it disconnects.
///
/// ```
///   CONNECT ─▶ openSession ─ open ─▶ shard of the client identifier ─ stored session ─▶ handleOpenResult ─▶ CONNACK, resume
///   end of the connection ─▶ leave ─ close, with the session's state ─▶ shard
/// ```
final class MQTTSessionService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  var registry: MQTTSessionRegistry<SlotKey>
  /// Connected clients by client identifier.
  var clients: [CompactBytes: SlotKey] = [:]
  /// Sessions without changes are also saved from time to time, a few in each tick.
  var idleSaves = Sweep()
  /// Set by `MQTTService.install`.
  var timer: TimerKey!

  init(_ edge: EdgeReactor) {
    self.edge = edge
    registry = MQTTSessionRegistry(
      owner: SessionOwner(high: edge.generator.next(), low: edge.generator.next()), shards: edge.settings.shardCount)
  }

  // MARK: Opening

  func shard(ofClient identifier: UnsafeRawBufferPointer) -> ShardID {
    ShardID(storing: identifier, among: settings.shardCount)
  }

  /// Handles the shard's reply to opening a session.
  func handleOpenResult(_ key: SlotKey, _ shard: ShardID, _ opening: SessionOpening, _ result: Result<SessionReply.Answer, ShardError>) {
    guard let connection = connections[key], let session = connection.mqttSession, let persistence = session.persistence,
      persistence.nonce == opening.nonce
    else {
      // The client has disconnected in the meantime. The session is closed again, because it may have been taken over
      // from another connection.
      if case .success(.opened(let opened)) = result { closeUnusedSession(shard, opening, opened) }
      return
    }
    switch result {
    case .success(.opened(let opened)):
      persistence.epoch = opened.epoch
      persistence.identity = opened.identity
      persistence.isDurable = opening.expiry > 0
      persistence.expiry = opening.expiry
      if persistence.isDurable { persistence.savedAt = now }
      registry.shardEntries[shard.index].sessions += 1
      scheduleTimer()
      // The same publisher ID for all connections of a session identifies the client's own messages.
      if opening.expiry > 0 { session.publisher = UInt32(truncatingIfNeeded: opened.identity) | 1 }
      session.resumeSession(opened.kept, connection, persistence)
    case .failure(.quotaExceeded), .failure(.overloaded):
      // MQTT 3.1.1 has no code for a quota. This one indicates that the client can try again.
      session.rejectConnect(connection, session.channel.version == .v5 ? .quotaExceeded : .serverUnavailable, "The session limit has been reached.")
    // Another node can send any kind of answer.
    case .success, .failure:
      session.rejectConnect(connection, .serverUnavailable, "The session is not available at the moment. Try again.")
    }
  }

  func closeUnusedSession(_ shard: ShardID, _ opening: SessionOpening, _ opened: SessionOpened) {
    let claim = SessionClaim(client: opening.client, epoch: opened.epoch)
    // The session was not resumed, so its stored state remains exact.
    close(shard, SessionClosing(SessionSave(claim, number: 1, subscriptions: nil, progress: nil), expiry: opening.expiry, will: .discard))
  }

  // MARK: Resuming

  /// Returns nil if the stored session cannot be decoded. The client then starts with an empty session, and CONNACK
  /// reports it.
  func decodeSession(of kept: SavedSession, _ persistence: MQTTSessionPersistence) -> (MQTTSessionState, MQTTSessionProgress)? {
    do throws(MQTTSessionDecodeError) { return try persistence.resume(kept) } catch {
      counters.protocolErrors += 1
      return nil
    }
  }

  // MARK: Closing

  /// Disconnects a client because another connection uses its client identifier ([MQTT-3.1.4-3]), or has done so since
  /// `epoch`.
  func takeOver(_ client: Bytes, upTo epoch: UInt64? = nil) {
    let client = CompactBytes(client)
    guard let key = clients[client], let connection = connections[key], let session = connection.mqttSession else { return }
    if let epoch {
      guard let persistence = session.persistence, persistence.epoch > 0, persistence.epoch <= epoch else { return }
    }
    clients[client] = nil
    session.withChannel(connection) { $0.end(.sessionTakenOver, "Another connection uses this client identifier.", at: now, into: &$1) }
    // The session must be closed first, so that the new connection receives its state.
    session.endSession(connection)
  }

  /// The session belongs to another connection. Nothing more is sent to its shard.
  func markLost(_ persistence: MQTTSessionPersistence) {
    guard !persistence.isLost else { return }
    persistence.isLost = true
    if persistence.epoch > 0 { registry.shardEntries[persistence.shard.index].sessions -= 1 }
  }

  func close(_ shard: ShardID, _ closing: SessionClosing) {
    request(shard, .change(.close(closing)), for: .close(shard, closing))
  }

  func request(_ shard: ShardID, _ operation: SessionOperation, for call: MQTTSessionRegistry<SlotKey>.PendingRequest) {
    ask(shard, registry.ticket(for: call), .session(operation))
  }
}

extension MQTTSession {
  func openSession(_ connect: MQTTConnect, _ connection: Connection) {
    if let (reason, text) = connect.will.flatMap({ edge.mqtt.refusal(of: $0, connection) }) {
      edge.counters.publishErrors += 1
      if channel.version != .v5 {
        edge.nodeServices.report(MQTTRejection(.connect, of: connect.clientIdentifier, reason, Bytes("Will message: \(text)")))
      }
      return rejectConnect(connection, channel.version == .v5 ? reason : .notAuthorized, "Will message: \(text)")
    }
    let isAssigned = connect.clientIdentifier.isEmpty
    let clientIdentifier = isAssigned ? Bytes("tidings-\(edge.generator.next().hexadecimal)") : connect.clientIdentifier
    let client = connection.owner.qualify(clientIdentifier)
    guard client.count <= SessionChange.maximumClientLength else {
      return rejectConnect(connection, .clientIdentifierNotValid, "The client identifier is too long.")
    }
    // An existing connection must close its session before this one opens it.
    edge.mqtt.sessions.takeOver(client)
    let name = CompactBytes(client)
    sessionName = name
    edge.mqtt.sessions.clients[name] = connection.key
    let expiry = edge.settings.mqtt.sessionExpiry(for: connect)
    let will = connect.will.flatMap { encodeWill($0, of: connection.access) }
    guard !isAssigned || expiry > 0 || will != nil else {
      var acceptance = MQTTConnectAcceptance()
      acceptance.assignedClientIdentifier = clientIdentifier
      return acceptConnect(acceptance, connection)
    }
    let persistence = MQTTSessionPersistence(
      client: name, shard: client.withUnsafeBytes(edge.mqtt.sessions.shard(ofClient:)), nonce: edge.generator.next())
    persistence.hasAssignedIdentifier = isAssigned
    self.persistence = persistence
    let opening = SessionOpening(
      client: client, owner: edge.mqtt.sessions.registry.owner, nonce: persistence.nonce, isClean: connect.isCleanStart, expiry: expiry, will: will)
    edge.mqtt.sessions.request(persistence.shard, .change(.open(opening)), for: .open(connection.key, persistence.shard, opening))
  }

  /// `restore` runs after the CONNACK, and before the packets that the client has sent without waiting for it.
  func acceptConnect(_ acceptance: MQTTConnectAcceptance, _ connection: Connection, restore: () -> Void = {}) {
    withChannel(connection) { $0.accept(acceptance, at: edge.host.instant, into: &$1) }
    guard connection.isMQTT else { return }
    isCounted = true
    _ = edge.host.changeClientCount(.mqttClients, by: 1)
    edge.mqtt.traffic.connects += 1
    scheduleMQTTTimer(connection)
    restore()
    if connection.isMQTT { resumeChannel(connection) }
  }

  func rejectConnect(_ connection: Connection, _ reason: MQTTReasonCode, _ text: String) {
    persistence = nil
    withChannel(connection) { $0.refuse(reason, text, at: edge.host.instant, into: &$1) }
  }

  func resumeSession(_ kept: SavedSession?, _ connection: Connection, _ persistence: MQTTSessionPersistence) {
    var acceptance = MQTTConnectAcceptance()
    if persistence.hasAssignedIdentifier { acceptance.assignedClientIdentifier = clientIdentifier }
    guard let kept, let (state, progress) = edge.mqtt.sessions.decodeSession(of: kept, persistence) else {
      return acceptConnect(acceptance, connection)
    }
    let subscriptions = state.subscriptions
    acceptance.session = state
    if !kept.isExact { persistence.possibleDuplicatesUntil = edge.host.wallTime }
    for held in subscriptions {
      let identifier = held.identifier == 0 ? nil : held.identifier
      if joinGroup(held.subscription, identifier, connection) != nil { continue }
      // The operator may have changed the rules since the client was connected.
      guard let filter = edge.mqtt.filter(held.subscription.filter), connection.allows(.subscribe, filter.bytes) else { continue }
      self.subscriptions[filter] = MQTTSession.Subscription(filter: filter, options: held.subscription, identifier: identifier)
    }
    confirm(subscriptions.map(\.subscription.filter))
    acceptConnect(acceptance, connection) {
      for (shard, gap) in persistence.gaps(of: progress) { sendMQTTGap(gap, of: shard, connection) }
      persistence.redeliveries += progress.backlog.map { MQTTRedelivery(token: $0, wasSent: false) }
      if connection.isMQTT { Subscriptions(of: self, connection).restore(restoreCursors(progress, subscriptions)) }
      if self.subscriptions.totals.sysFilters > 0 { subscribeToSysTopics([], connection) }
      continueRedelivery(connection)
    }
  }

  func restoreCursors(_ progress: MQTTSessionProgress, _ subscriptions: [MQTTSessionState.Subscription]) -> [Reader.SubscriptionCursor] {
    // Shared subscriptions have no cursor in the session. Their position is stored in the shards.
    let filters = subscriptions.map { subscription -> Filter? in
      guard !MQTTSharedFilter.isShared(subscription.subscription.filter) else { return nil }
      return edge.mqtt.filter(subscription.subscription.filter)
    }
    var cursors: [Reader.SubscriptionCursor] = []
    var placed = Set<Int>()
    for kept in progress.cursors {
      let numbers = kept.subscriptions.filter { $0 < filters.count }
      placed.formUnion(numbers)
      let wanted = numbers.compactMap { filters[$0] }
      var cursor = edge.reading.makeCursor(for: ReadQuery(filters: wanted, start: .latest), subscription: nextSubscribeName())
      cursor.isAnnounced = true
      for saved in kept.shardCursors {
        guard let index = cursor.shardCursors.firstIndex(where: { $0.shard.value == saved.shard }) else { continue }
        cursor.shardCursors[index].offset = Offset(saved.offset)
        cursor.shardCursors[index].phase = .ready
        cursor.shardCursors[index].values = saved.valuesAfter.map { Reader.PendingValues(after: Offset($0)) }
        cursor.startOffsets[index] = Offset(saved.start)
      }
      if !cursor.filters.isEmpty { cursors.append(cursor) }
    }
    // QoS 0 subscriptions are not stored. They continue with new messages.
    let rest = filters.indices.filter { !placed.contains($0) }.compactMap { filters[$0] }.filter { !$0.isSysFilter }
    if !rest.isEmpty { cursors.append(edge.reading.makeCursor(for: ReadQuery(filters: rest, start: .latest), subscription: nextSubscribeName())) }
    return cursors
  }

  /// Closes the session of a connection that has ended, with its current state.
  func endSession(_ connection: Connection) {
    guard let persistence = self.persistence, !persistence.isLost else { return }
    for held in persistence.removeHeldPublishes() { send(held, connection) }
    guard persistence.epoch > 0 else { return }
    let expiry = channel.sessionExpiry
    var save = SessionSave(persistence.claim, number: persistence.nextSaveNumber(), subscriptions: nil, progress: nil)
    if channel.hasReceivedDisconnect { persistence.discardPendingGaps() }
    if channel.hasReceivedDisconnect, !pending.subscribes.isEmpty {
      // The client does not wait for their SUBACKs, so it expects them in its session.
      for subscribe in pending.subscribes { confirm(subscribe.filters) }
      persistence.hasUnsavedSubscriptions = true
    }
    var isKept = persistence.isDurable && expiry > 0
    if isKept { fill(&save, connection, persistence) }
    if !save.isStorable {
      // The session remains as it was last saved.
      (save.subscriptions, save.progress, isKept) = (nil, nil, false)
      releaseUnsavedHoldings()
    }
    let willAction: SessionClosing.WillAction =
      !pending.isWillDue ? .discard : edge.isDraining ? .delay(seconds: edge.settings.mqttDrainWillDelay) : .publish
    edge.mqtt.sessions.markLost(persistence)
    let closing = SessionClosing(save, expiry: expiry, will: willAction)
    if isKept { transferHoldings(closing) }
    edge.mqtt.sessions.close(persistence.shard, closing)
  }
}
