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

extension MQTTSession: Subscriber {
  /// These two kinds are not read from the log for the client, so no memory budget counts them.
  static let maximumSysFilters = 1024
  static let maximumSharedSubscriptions = 10_000

  var subscriber: (any Subscriber)? { self }
  var namesSubscriptions: Bool { false }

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
    let set = Subscriptions(of: self, connection)
    var accepted = set.makeRequest()
    // Nil without a subscription to `$SYS` topics. These are not stored in a log, and their values always follow the SUBACK.
    var sysFilters: [Filter]?
    defer { if let sysFilters { subscribeToSysTopics(sysFilters, connection) } }
    var groups: [SharedGroup] = []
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
      // Subscriptions without a SUBACK yet count as well.
      let known = subscriptions[filter]
      let wantsValues = subscription.retainHandling == .always || (subscription.retainHandling == .ifNew && known == nil)
      let refusal: MQTTReasonCode? =
        if known == nil, !hasRoom(for: filter.bytes) {
          .quotaExceeded
        } else if filter.isSysFilter {
          refusal(ofSysFilter: filter, connection)
        } else {
          set.add(filter, from: cursor.map { .cursor($0) } ?? (wantsValues ? .current : .latest), to: &accepted).map { MQTTReasonCode($0) }
        }
      codes.append(refusal ?? MQTTReasonCode(granted: subscription.qos))
      guard refusal == nil else { continue }
      // It replaces the one with the same filter ([MQTT-3.8.4-3]).
      if known != nil { subscriptions[filter] = nil }
      subscriptions[filter] = MQTTSession.Subscription(
        filter: filter, options: subscription, identifier: request.identifier, wantsPositions: wantsPositions,
        isConfirmed: known?.isConfirmed ?? false)
      if filter.isSysFilter { sysFilters = (sysFilters ?? []) + (wantsValues ? [filter] : []) }
    }
    guard !accepted.isEmpty || !groups.isEmpty else {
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
    if accepted.isEmpty { sendReadySubacks(connection) } else { set.subscribe(accepted, as: name) }
  }

  private func refusal(ofSysFilter filter: Filter, _ connection: Connection) -> MQTTReasonCode? {
    guard edge.reading.refusal(of: [filter], connection) == nil else { return .notAuthorized }
    return subscriptions[filter] == nil && subscriptions.totals.sysFilters >= Self.maximumSysFilters ? .quotaExceeded : nil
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
      guard let filter = edge.mqtt.filter(bytes), subscriptions[filter] != nil else {
        codes.append(.noSubscriptionExisted)
        continue
      }
      subscriptions[filter] = nil
      removed.append(filter)
      codes.append(.success)
    }
    if !removed.isEmpty, connection.isMQTT {
      Subscriptions(of: self, connection).unsubscribe(from: removed)
      // A pending SUBACK may have waited for these filters only.
      sendReadySubacks(connection)
      if connection.isMQTT { subscriptionsChanged(connection) }
    }
    return codes
  }

  /// Sends the SUBACKs whose subscriptions have started, and whose groups are ready.
  func sendReadySubacks(_ connection: Connection) {
    var starting: Set<String> = []
    var lastToken: UInt64?
    while let first = pending.subscribes.first {
      // A SUBACK lets the channel pass on further packets. Each SUBSCRIBE among them takes a token.
      if exchange(&lastToken, with: edge.mqtt.lastToken) != edge.mqtt.lastToken {
        starting = Set(Subscriptions(of: self, connection).cursors.lazy.filter { !$0.isAnnounced }.map(\.subscriptionID))
      }
      guard first.groups.isEmpty, !starting.contains(first.name) else { return }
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

  func answered(_ reply: ShardReply, _ connection: Connection) -> Bool {
    if case .read(let reply) = reply { handleRedeliveryRead(reply, connection) } else { false }
  }

  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool {
    deliver(record, cursors.shard, isCurrent: false, connection)
  }

  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool {
    deliverCurrent(record, shard, connection)
    return true
  }

  func handle(_ event: SubscriptionEvent, _ connection: Connection) {
    switch event {
    case .started: sendReadySubacks(connection)
    case .gap(let gap, _):
      if let shardGap = gap.shardGap { rememberGap(shardGap.gap, of: shardGap.shard, connection) }
      sendMQTTGap(gap, connection)
    case .caughtUp:
      // Equal filters share their memory.
      for filter in connection.audience?.filters ?? [] { subscriptions[filter]?.filter = filter }
    case .leftStream, .closed: break
    case .revoked(let filters): revoked(filters, connection)
    case .failed(let error): retryRead(connection, error)
    case .overBudget:
      withChannel(connection) {
        $0.end(.quotaExceeded, "The filters of your connections have used up --user-memory.", at: edge.host.instant, into: &$1)
      }
    }
  }
}

extension MQTTReasonCode {
  fileprivate init(_ refusal: SubscriptionRefusal) { if case .forbidden = refusal { self = .notAuthorized } else { self = .quotaExceeded } }
}
