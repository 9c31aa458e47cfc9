internal import Core
internal import Feeds
internal import MQTT
internal import Security
internal import Sessions
internal import Reading

/// Handles the SUBSCRIBE and UNSUBSCRIBE packets of MQTT clients.
extension MQTTService {
  func filter(_ bytes: Bytes) -> Filter? {
    do throws(TopicError) { return try Filter(bytes) } catch { return nil }
  }

  /// Returns the cursor that an MQTT 5.0 client sent as a user property. It can come from a client of any transport.
  func startCursor(of request: MQTTSubscribeRequest) -> Result<Cursor?, TextParseError> {
    guard let text = request.properties.userProperty(MQTTRecordProperties.cursorName) else { return .success(nil) }
    do { return .success(try Cursor(parsing: text.text)) } catch {
      return .failure(TextParseError("tidings-cursor is not a valid cursor."))
    }
  }
}

extension MQTTSession {
  /// How often a client can subscribe to the same filter before it has caught up. Each time, the node holds current values for it.
  private static let maximumRepetitions = 32

  /// Adds the subscriptions. The SUBACK is sent when all of them are live, so that the client misses no message after it.
  func subscribe(_ request: MQTTSubscribeRequest, _ connection: Connection) {
    let cursor: Cursor?
    let wantsPositions: Bool
    switch edge.mqtt.startCursor(of: request).flatMap({ cursor in edge.mqtt.wantsPositions(request).map { (cursor, $0) } }) {
    case .success(let found): (cursor, wantsPositions) = found
    case .failure(let text):
      // The request is rejected before anything changes, so existing subscriptions continue.
      let codes = request.subscriptions.map { _ in MQTTReasonCode.implementationSpecificError }
      return withChannel(connection) { $0.subscribed(request.ticket, codes, text.description, at: edge.host.instant, into: &$1) }
    }
    var codes: [MQTTReasonCode] = []
    // Subscriptions that start with the current values (retained messages), and subscriptions that start with new messages.
    var withValues: [Filter] = []
    var fromNow: [Filter] = []
    // Nil without a subscription to `$SYS` topics. These are not stored in a log, and their values always follow the SUBACK.
    var sysFilters: [Filter]?
    defer { if let sysFilters { subscribeToSysTopics(sysFilters, connection) } }
    var groups: [SharedGroup] = []
    let before = subscriptions.reduce(0) { $0 + $1.filter.weight }
    var added = 0
    for subscription in request.subscriptions {
      if let share = joinGroup(subscription, request.identifier, connection) {
        codes.append(share.code)
        if let group = share.group { groups.append(group) }
        continue
      }
      guard let filter = edge.mqtt.filter(subscription.filter) else {
        codes.append(.topicFilterInvalid)
        continue
      }
      guard connection.allows(.subscribe, filter.bytes) else {
        edge.access.requestRefused("You may not subscribe to '\(filter)'.", connection)
        codes.append(.notAuthorized)
        continue
      }
      // Subscriptions without a SUBACK yet count as well.
      let known = subscriptions.firstIndex { $0.filter == filter }
      if known == nil {
        guard hasRoom(for: filter.bytes), edge.memory.refusal(ofFilters: added + filter.weight, to: before, connection) == nil else {
          codes.append(.quotaExceeded)
          continue
        }
        added += filter.weight
      } else if connection.reader?.cursors.count(where: { $0.filters.contains(filter) }) ?? 0 >= Self.maximumRepetitions {
        codes.append(.quotaExceeded)
        continue
      }
      codes.append(MQTTReasonCode(granted: subscription.qos))
      // It replaces the one with the same filter ([MQTT-3.8.4-3]).
      let isConfirmed = known.map { subscriptions.remove(at: $0).isConfirmed } ?? false
      subscriptions.append(
        MQTTSession.Subscription(
          filter: filter, options: subscription, identifier: request.identifier, wantsPositions: wantsPositions, isConfirmed: isConfirmed))
      if filter.isSysFilter {
        let wantsValues = subscription.retainHandling == .always || (subscription.retainHandling == .ifNew && known == nil)
        sysFilters = (sysFilters ?? []) + (wantsValues ? [filter] : [])
        continue
      }
      switch subscription.retainHandling {
      case .always: withValues.append(filter)
      case .ifNew where known == nil: withValues.append(filter)
      case .ifNew, .never: fromNow.append(filter)
      }
    }
    guard !withValues.isEmpty || !fromNow.isEmpty || !groups.isEmpty else {
      confirm(request.subscriptions.map(\.filter))
      if sysFilters != nil { subscriptionsChanged(connection) }
      return withChannel(connection) { $0.subscribed(request.ticket, codes, at: edge.host.instant, into: &$1) }
    }
    let name = nextSubscribeName()
    var waiting = MQTTSession.PendingSubscribe(name: name, ticket: request.ticket, codes: codes)
    waiting.groups = groups.filter { !$0.isLive }
    for group in waiting.groups { group.waitingMembers.insert(connection.key) }
    waiting.filters = request.subscriptions.map(\.filter)
    pending.subscribes.append(waiting)
    if withValues.isEmpty, fromNow.isEmpty { return sendReadySubacks(connection.reader?.cursors ?? self.cursors, connection) }
    var cursors = pauseSubscriptions(connection)
    if let cursor {
      cursors.append(edge.reading.makeCursor(for: ReadQuery(filters: withValues + fromNow, start: .cursor(cursor)), subscription: name))
    } else {
      if !withValues.isEmpty { cursors.append(edge.reading.makeCursor(for: ReadQuery(filters: withValues, start: .current), subscription: name)) }
      if !fromNow.isEmpty { cursors.append(edge.reading.makeCursor(for: ReadQuery(filters: fromNow, start: .latest), subscription: name)) }
    }
    resumeSubscriptions(cursors, connection)
  }

  func unsubscribe(_ request: MQTTUnsubscribeRequest, _ connection: Connection) {
    let codes = removeSubscriptions(request.filters, endsGroups: true, connection)
    if connection.isMQTT { withChannel(connection) { $0.unsubscribed(request.ticket, codes, at: edge.host.instant, into: &$1) } }
  }

  /// Returns the reason code for each filter.
  @discardableResult func removeSubscriptions(_ filters: [Bytes], endsGroups: Bool, _ connection: Connection) -> [MQTTReasonCode] {
    var codes: [MQTTReasonCode] = []
    var removed: [Filter] = []
    for bytes in filters {
      if MQTTSharedFilter.isShared(bytes) {
        codes.append(unsubscribeFromGroup(bytes, isPermanent: endsGroups, connection) ? .success : .noSubscriptionExisted)
        continue
      }
      guard let index = subscriptions.firstIndex(where: { $0.filter.bytes == bytes }) else {
        codes.append(.noSubscriptionExisted)
        continue
      }
      removed.append(subscriptions.remove(at: index).filter)
      codes.append(.success)
    }
    if !removed.isEmpty {
      let cursors = pauseSubscriptions(connection).compactMap { cursor in cursor.removing(removed) }
      resumeSubscriptions(cursors, connection)
      // A pending SUBACK may have waited for these filters only.
      sendReadySubacks(cursors, connection)
      if connection.isMQTT { subscriptionsChanged(connection) }
    }
    return codes
  }

  /// Returns the current cursors of all subscriptions, without interrupting them.
  func currentCursors(_ connection: Connection) -> [Reader.SubscriptionCursor] {
    if connection.audience != nil { return edge.reading.cursorsInAudience(self.cursors, connection) }
    guard let reader = connection.reader else { return self.cursors }
    guard reader.isParked, let audience = reader.audience else { return reader.cursors }
    var cursors = reader.cursors
    cursors[0].advance(toAtLeast: edge.reading.parkedOffsets(of: audience), of: audience)
    return cursors
  }

  /// Stops reading, and returns the cursors of all subscriptions.
  func pauseSubscriptions(_ connection: Connection) -> [Reader.SubscriptionCursor] {
    var cursors = currentCursors(connection)
    // With another subscription, a page could contain messages that belong to both.
    for index in cursors.indices { cursors[index].dropPages() }
    self.cursors = cursors
    if connection.audience != nil {
      edge.reading.leaveAudience(connection)
    } else if let reader = connection.reader {
      edge.reading.release(reader, of: connection)
      connection.reader = nil
    }
    return cursors
  }

  /// Starts to read again after `pauseSubscriptions`, from these cursors.
  func resumeSubscriptions(_ cursors: [Reader.SubscriptionCursor], _ connection: Connection) {
    self.cursors = []
    guard !cursors.isEmpty else { return }
    let format = self.format(largestMessage: edge.settings.mqtt.maximumPacketSize)
    let reader = Reader(goal: .subscribe(format), cursors: cursors)
    reader.hasAnnouncedStart = true
    edge.reading.start(reader, on: connection, format: format)
  }

  /// Sends the SUBACKs that are ready. Call this when something other than a cursor has changed, such as a shared subscription.
  func sendReadySubacks(_ connection: Connection) {
    sendReadySubacks(connection.reader?.cursors ?? cursors, connection)
  }

  func sendReadySubacks(_ cursors: [Reader.SubscriptionCursor], _ connection: Connection) {
    while let first = pending.subscribes.first {
      guard first.groups.isEmpty, cursors.allSatisfy({ $0.subscriptionID != first.name || $0.isAnnounced }) else { return }
      pending.subscribes.removeFirst()
      confirm(first.filters)
      subscriptionsChanged(connection)
      withChannel(connection) { $0.subscribed(first.ticket, first.codes, at: edge.host.instant, into: &$1) }
      if !connection.isMQTT { return }
      resumeSharedDelivery()
      releaseIdleMemory()
    }
    guard pending.closesAt != nil else { return }
    // The reader first delivers the current values that it holds, in this turn.
    pending.closesAt = edge.host.instant + .milliseconds(1)
    scheduleMQTTTimer(connection)
  }

  // MARK: Reading

  func canRead(_ connection: Connection) -> Bool { pending.readRetryAt == nil && sendBacklog(connection) }

  func handleRead(_ reply: ReadReply, _ connection: Connection) -> Bool { handleRedeliveryRead(reply, connection) }

  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool {
    deliver(record, cursors.shard, isCurrent: false, connection)
  }

  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool {
    deliverCurrent(record, shard, connection)
    return true
  }

  func report(_ gap: SubscriptionGap, _ reader: Reader, _ connection: Connection) {
    if let shardGap = gap.shardGap { rememberGap(shardGap.gap, of: shardGap.shard, connection) }
    sendMQTTGap(gap, connection)
  }

  /// Sends the SUBACKs of the subscriptions whose start is now known in all shards. Returns false if there are none.
  func announceStart(_ reader: Reader, _ connection: Connection) -> Bool {
    guard !reader.announceStarts().isEmpty else { return false }
    sendReadySubacks(reader.cursors, connection)
    return true
  }

  /// A client without a shared stream is served individually.
  func caughtUp(_ reader: Reader, _ connection: Connection) {
    if reader.format == .individual { edge.reading.park(reader, connection) } else { edge.reading.joinAudience(reader, connection) }
  }

  func joinedStream(_ reader: Reader, _ connection: Connection) {
    cursors = [Reader.SubscriptionCursor(merging: reader.cursors).reduced(for: connection.audience)]
    // Equal filters share their memory.
    let filters = Set(connection.audience?.filters ?? [])
    for index in subscriptions.indices {
      if let equal = filters.firstIndex(of: subscriptions[index].filter) { subscriptions[index].filter = filters[equal] }
    }
  }

  func readFailed(_ error: ShardError, _ reader: Reader, _ connection: Connection) {
    guard reader.wantedFormat != nil else { return retryRead(connection, error) }
    withChannel(connection) {
      $0.end(.quotaExceeded, "The filters of your connections have used up --user-memory.", at: edge.host.instant, into: &$1)
    }
  }
}
