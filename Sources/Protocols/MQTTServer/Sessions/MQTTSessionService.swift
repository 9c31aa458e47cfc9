internal import Clocks
internal import ConsumerGroups
internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import Reading
internal import Security
internal import ShardAPI

/// Sessions of clients. A session is opened in its shard when the client connects, and closed when it disconnects.
///
/// ```
///   CONNECT ─▶ openSession ─ open ─▶ shard of the client identifier ─ stored session ─▶ handleOpenResult ─▶ CONNACK, resume
///   end of the connection ─▶ leave ─ close, with the session's state ─▶ shard
/// ```
final class MQTTSessionService: AttachedService {
  unowned var mqtt: MQTTService!
  var edge: EdgeContext { mqtt.edge }
  var registry: MQTTSessionRegistry<SlotKey>
  /// Connected clients by client identifier.
  var clients: [CompactBytes: SlotKey] = [:]
  /// By client identifier. An opening that overtook the closing of the client's last connection would publish its will.
  private var openingsAfterClosing: [Bytes: (client: SlotKey, opening: SessionOpening)] = [:]
  /// Sessions that name a shard which this edge does not know yet. Each has a connection, or had one a tick ago.
  var awaitingMap: [SessionAwaitingMap] = []
  /// Sessions without changes are also saved from time to time, a few in each tick.
  var idleSaves = 0..<0
  var timer: TimerKey!

  init(_ plugins: Registry) {
    registry = MQTTSessionRegistry(owner: plugins.leaders.identity, shards: plugins.edge.shardMap.count)
    plugins.leaders.services.append(self)
    plugins.shardSplit.append { [unowned self] in divideSessions(of: $0, with: $1) }
  }

  func shard(of client: Bytes) -> ShardID { edge.shardMap.shard(storing: client) }

  // MARK: Opening

  func open(_ opening: SessionOpening, _ client: Client) {
    request(
      shard(of: opening.client), .change(.open(opening)), for: .open(client.key, opening),
      paidBy: client.account)
  }

  /// Handles the shard's reply to opening a session.
  func handleOpenResult(_ key: SlotKey, _ opening: SessionOpening, _ result: Result<SessionReply.Answer, ShardError>) {
    guard let client = edge.client(key), let session = client.mqttSession, let persistence = session.persistence,
      persistence.nonce == opening.nonce
    else {
      // The client has disconnected in the meantime. The session is closed again, because it may have been taken over
      // from another connection.
      if case .success(.opened(let opened)) = result { closeUnusedSession(opening, opened) }
      return
    }
    switch result {
    case .success(.opened(let opened)):
      guard !waitForMap(key, opening, opened) else { return }
      persistence.shard = shard(of: opening.client)
      persistence.epoch = opened.epoch
      persistence.identity = opened.identity
      persistence.isDurable = opening.expiry > 0
      persistence.expiry = opening.expiry
      if persistence.isDurable { persistence.savedAt = edge.now }
      registry.shardEntries[persistence.shard.index].sessions += 1
      scheduleTimer()
      if opening.expiry > 0 { session.publisher = opened.publisher }
      resumeSession(session, opened.kept, client, persistence)
    case .failure(.overloaded):
      let detail = "The shard of the session gets more changes than it can store at the moment. Try again."
      client.recordRefusal(.unavailable, detail)
      rejectConnect(session, client, .serverBusy, detail)
    case .failure(.quotaExceeded):
      let detail =
        "The quota for sessions is used up. A user can have 10 % of a shard's \(SessionTable.maximumCount) sessions or of their"
        + " memory, and 0.1 % once 75 % is in use."
      client.recordRefusal(.limit, detail)
      rejectConnect(session, client, .quotaExceeded, detail)
    // Another node can send any kind of answer.
    case .success, .failure:
      client.recordRefusal(.unavailable, "The shard of the session is not available.")
      rejectConnect(session, client, .serverUnavailable, "The session is not available at the moment. Try again.")
    }
  }

  func closeUnusedSession(_ opening: SessionOpening, _ opened: SessionOpened) {
    let claim = SessionClaim(client: opening.client, epoch: opened.epoch)
    close(
      SessionClosing(
        SessionSave(claim, number: 0, subscriptions: nil, progress: nil), expiry: opening.expiry, will: .discard),
      paidBy: .node)
  }

  // MARK: Resuming

  /// Returns nil if the stored session cannot be decoded. The client then starts with an empty session, and CONNACK
  /// reports it.
  func decodeSession(of kept: SavedSession, _ persistence: MQTTSessionPersistence) -> (
    MQTTSessionState, MQTTSessionProgress
  )? {
    do throws(MQTTSessionDecodeError) { return try persistence.resume(kept) } catch {
      edge.counters.protocolErrors += 1
      return nil
    }
  }

  // MARK: Closing

  /// Disconnects a client because another connection uses its client identifier ([MQTT-3.1.4-3]), or has done so since
  /// `epoch`.
  func takeOver(_ identifier: Bytes, upTo epoch: UInt64? = nil) {
    disconnect(identifier, upTo: epoch, .sessionTakenOver, "Another connection uses this client identifier.")
  }

  /// Disconnects a client whose session the shard has closed. If another connection had it, `takeOver` has come first.
  func disconnectLost(_ claim: SessionClaim) {
    disconnect(
      claim.client, upTo: claim.epoch, .serverBusy,
      "The brokers lost contact with this node, and closed the session. Connect again.")
  }

  private func disconnect(_ identifier: Bytes, upTo epoch: UInt64?, _ reason: MQTTReasonCode, _ text: String) {
    for closing in registry.removeRefusedClosings(of: identifier) { close(closing, paidBy: .node) }
    let name = CompactBytes(identifier)
    guard let key = clients[name], let client = edge.client(key), let session = client.mqttSession else { return }
    if let epoch {
      guard let persistence = session.persistence, persistence.epoch > 0, persistence.epoch <= epoch else { return }
    }
    clients[name] = nil
    session.withChannel(client) { $0.end(reason, text, at: edge.runningTime, into: &$1) }
    // The session must be closed first, so that a new connection receives its state.
    endSession(session, client)
  }

  /// The session belongs to another connection. Nothing more is sent to its shard.
  func markLost(_ persistence: MQTTSessionPersistence) {
    guard !persistence.isLost else { return }
    persistence.isLost = true
    if persistence.epoch > 0 { registry.shardEntries[persistence.shard.index].sessions -= 1 }
  }

  func close(_ closing: SessionClosing, paidBy account: Account) {
    registry.beginClosing(closing)
    request(shard(of: closing.save.claim.client), .change(.close(closing)), for: .close(closing), paidBy: account)
  }

  func handleCloseResult(_ closing: SessionClosing, _ refusal: ShardError?) {
    let name = closing.save.claim.client
    registry.endClosing(closing.save.claim)
    if let refusal, refusal != .sessionLost {
      registry.retryClosing(closing, at: edge.now)
      // The timer has stopped if this was the last session.
      scheduleTimer()
      guard refusal != .sessionDiffers, let (key, opening) = openingsAfterClosing.removeValue(forKey: name) else {
        return
      }
      return handleOpenResult(key, opening, .failure(refusal))
    }
    mqtt.groups.handleTransferResult(closing, isKept: refusal == nil)
    guard !registry.isClosing(name), let (key, opening) = openingsAfterClosing.removeValue(forKey: name) else { return }
    if let client = edge.client(key) { open(opening, client) }
  }

  func request(
    _ shard: ShardID, _ operation: SessionOperation, for call: MQTTSessionRegistry<SlotKey>.PendingRequest,
    paidBy account: Account
  ) {
    edge.ask(shard, registry.ticket(for: call), .session(operation), paidBy: account)
  }

  /// Unlike a request, it fails if the shard has no leader for long.
  func query(_ shard: ShardID, _ operation: SessionOperation, for call: MQTTSessionRegistry<SlotKey>.PendingRequest) {
    edge.ask(shard, registry.ticket(for: call), .sessionQuery(operation), paidBy: .node)
  }
}

extension MQTTSessionService {
  func openSession(_ session: MQTTSession, _ connect: MQTTConnect, _ client: Client) {
    // A grant ends with the connection, so it must not allow a will. The request that opened a WebSocket may have
    // brought some.
    edge.grants.dropAll(of: client)
    if let will = connect.will, let (reason, text) = mqtt.refusal(of: will, client) {
      mqtt.countRefusedMessage(reason, "Will message: \(text)", topic: will.topic, client)
      if session.channel.version != .v5 {
        mqtt.reportRefusedConnect(of: connect.clientIdentifier, reason, Bytes("Will message: \(text)"))
      }
      return rejectConnect(
        session, client, session.channel.version == .v5 ? reason : .notAuthorized, "Will message: \(text)")
    }
    // `resumeSession` names the topics whose grants are refused. For any other problem, another attempt can keep their
    // messages.
    do { try session.presentGrants(in: connect.properties, client) } catch let problem {
      if problem.kind != .forbidden, problem.kind != .unauthorized {
        return rejectConnect(
          session, client, problem.kind == .unavailable ? .serverBusy : .quotaExceeded, client.recorded(problem).detail)
      }
    }
    let isAssigned = connect.clientIdentifier.isEmpty
    let identifier = isAssigned ? Bytes("tidings-\(edge.randomNumber().hexadecimal)") : connect.clientIdentifier
    let stored = client.owner.qualify(identifier)
    guard stored.count <= SessionChange.maximumClientLength else {
      client.recordRefusal(.invalid, "The client identifier is too long.")
      return rejectConnect(session, client, .clientIdentifierNotValid, "The client identifier is too long.")
    }
    let expiry = mqtt.settings.channel.sessionExpiry(for: connect)
    let will = connect.will.flatMap { session.encodeWill($0, of: client) }
    // Only a will becomes a message. A client without one can always connect and receive.
    do throws(Problem) {
      if let will {
        try client.checkRateLimit()
        try client.account.checkWriteLimit(reserve: will.record.count, at: edge.now)
      }
    } catch {
      return rejectConnect(session, client, .quotaExceeded, client.recorded(error).detail)
    }
    // An existing connection must close its session before this one opens it.
    takeOver(stored)
    let name = CompactBytes(stored)
    session.sessionName = name
    clients[name] = client.key
    // The will is written a second time when it is published, by a node that does not know the client.
    if let will { client.account.charge(messages: 1, bytes: will.record.count, at: edge.now) }
    guard !isAssigned || expiry > 0 || will != nil else {
      var acceptance = MQTTConnectAcceptance()
      acceptance.assignedClientIdentifier = identifier
      return acceptConnect(session, acceptance, client)
    }
    let persistence = MQTTSessionPersistence(client: name, shard: shard(of: stored), nonce: edge.randomNumber())
    persistence.hasAssignedIdentifier = isAssigned
    session.persistence = persistence
    let opening = SessionOpening(
      client: stored, owner: registry.owner, nonce: persistence.nonce, isClean: connect.isCleanStart, expiry: expiry,
      will: will,
      terms: SessionTerms(version: connect.version.rawValue, keepAlive: mqtt.settings.channel.keepAlive(for: connect)))
    if registry.isClosing(stored) {
      openingsAfterClosing[stored] = (client.key, opening)
    } else {
      open(opening, client)
    }
  }

  /// `restore` runs after the CONNACK, and before the packets that the client has sent without waiting for it.
  func acceptConnect(
    _ session: MQTTSession, _ acceptance: MQTTConnectAcceptance, _ client: Client, restore: () -> Void = {}
  ) {
    session.withChannel(client) { $0.accept(acceptance, at: edge.runningTime, into: &$1) }
    guard client.isMQTT else { return }
    client.markConnected()
    mqtt.clients.change(by: 1)
    mqtt.traffic.connects += 1
    session.scheduleMQTTTimer(client)
    restore()
    if client.isMQTT { session.resumeChannel(client) }
  }

  func rejectConnect(_ session: MQTTSession, _ client: Client, _ reason: MQTTReasonCode, _ text: String) {
    session.persistence = nil
    session.withChannel(client) { $0.refuse(reason, text, at: edge.runningTime, into: &$1) }
  }

  func resumeSession(
    _ session: MQTTSession, _ kept: SavedSession?, _ client: Client, _ persistence: MQTTSessionPersistence
  ) {
    var acceptance = MQTTConnectAcceptance()
    if persistence.hasAssignedIdentifier { acceptance.assignedClientIdentifier = session.clientIdentifier }
    guard let kept, let (state, progress) = decodeSession(of: kept, persistence) else {
      return acceptConnect(session, acceptance, client)
    }
    let saved = state.subscriptions
    acceptance.session = state
    if !kept.isExact { persistence.possibleDuplicatesUntil = edge.wallTime }
    var lost: [Bytes] = []
    for held in saved {
      let identifier = held.identifier == 0 ? nil : held.identifier
      if let share = mqtt.groups.joinGroup(session, held.subscription, identifier, client) {
        // The permission may be gone, or the quota for groups used up. A shard can still refuse the group later.
        if let group = share.group {
          if !group.isLive { group.waitingMembers.insert(client.key) }
        } else {
          lost.append(held.subscription.filter)
        }
        continue
      }
      // The rules may have changed since the client was connected, or it has not brought a grant.
      guard let filter = mqtt.filter(held.subscription.filter), client.allows(.subscribe, filter.bytes) else {
        lost.append(held.subscription.filter)
        continue
      }
      mqtt.subscriptionCount += 1
      session.subscriptions[filter] = MQTTSession.Subscription(
        filter: filter, options: held.subscription, identifier: identifier)
    }
    session.confirm(saved.map(\.subscription.filter))
    acceptConnect(session, acceptance, client) {
      if !lost.isEmpty { session.send(.revoked(lost), client) }
      for (shard, gap) in persistence.gaps(of: progress) { session.sendMQTTGap(gap, of: shard, client) }
      persistence.redeliveries += progress.backlog.map { MQTTRedelivery(token: $0, wasSent: false) }
      if client.isMQTT { client.subscriptions.restore(restoreCursors(session, progress, saved)) }
      if session.subscriptions.totals.sysFilters > 0 { mqtt.systemTopics.subscribeToSysTopics(session, [], client) }
      mqtt.redelivery.continueRedelivery(session, client)
    }
  }

  func restoreCursors(_ session: MQTTSession, _ progress: MQTTSessionProgress, _ saved: [MQTTSessionState.Subscription])
    -> [SubscriptionCursor]
  {
    // Shared subscriptions have no cursor in the session. Their position is stored in the shards.
    let filters = saved.map { subscription -> Filter? in
      guard !MQTTSharedFilter.isShared(subscription.subscription.filter) else { return nil }
      return mqtt.filter(subscription.subscription.filter)
    }
    var cursors: [SubscriptionCursor] = []
    var placed = Set<Int>()
    for kept in progress.cursors {
      let numbers = kept.subscriptions.filter { $0 < filters.count }
      placed.formUnion(numbers)
      let wanted = numbers.compactMap { filters[$0] }
      var cursor = edge.makeCursor(
        for: ReadQuery(filters: wanted, start: .latest), subscription: session.nextSubscribeName())
      cursor.isAnnounced = true
      for index in cursor.shardCursors.indices {
        guard let saved = kept.cursor(of: cursor.shardCursors[index].shard, in: edge.shardMap) else { continue }
        cursor.resume(
          index, at: Offset(saved.offset), startedAt: Offset(saved.start),
          valuesAfter: saved.valuesAfter.map { Offset($0) })
      }
      if !cursor.filters.isEmpty { cursors.append(cursor) }
    }
    // QoS 0 subscriptions are not stored. They continue with new messages.
    let rest = filters.indices.filter { !placed.contains($0) }.compactMap { filters[$0] }.filter { !$0.isSysFilter }
    if !rest.isEmpty {
      cursors.append(
        edge.makeCursor(for: ReadQuery(filters: rest, start: .latest), subscription: session.nextSubscribeName()))
    }
    return cursors
  }

  /// Closes the session of a connection that has ended, with its current state.
  func endSession(_ session: MQTTSession, _ client: Client) {
    guard let persistence = session.persistence, !persistence.isLost else { return }
    for held in persistence.removeHeldPublishes() { session.send(held, client) }
    guard persistence.epoch > 0 else { return }
    let expiry = session.channel.sessionExpiry
    var save = SessionSave(persistence.claim, number: persistence.nextSaveNumber(), subscriptions: nil, progress: nil)
    if session.channel.hasReceivedDisconnect { persistence.discardPendingGaps() }
    if session.channel.hasReceivedDisconnect, !session.pending.subscribes.isEmpty {
      // The client does not wait for their SUBACKs, so it expects them in its session.
      for subscribe in session.pending.subscribes { session.confirm(subscribe.filters) }
      persistence.hasUnsavedSubscriptions = true
    }
    var isKept = persistence.isDurable && expiry > 0
    if isKept { fill(session, &save, client, persistence) }
    if !save.isStorable {
      // The session remains as it was last saved.
      save.subscriptions = nil
      save.progress = nil
      isKept = false
      mqtt.groups.releaseUnsavedHoldings(session)
    }
    let willAction: SessionClosing.WillAction =
      session.pending.will == .publish && edge.isDraining
      ? .delay(seconds: mqtt.settings.drainWillDelay) : session.pending.will
    markLost(persistence)
    let closing = SessionClosing(save, expiry: expiry, will: willAction)
    if isKept { mqtt.groups.transferHoldings(session, closing) }
    close(closing, paidBy: client.account)
  }
}
