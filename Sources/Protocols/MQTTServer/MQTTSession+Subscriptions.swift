internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import Reading
internal import Security
internal import ShardAPI
internal import ConsumerGroups

/// Handles the SUBSCRIBE and UNSUBSCRIBE packets of MQTT clients.
extension MQTTService {
  func filter(_ bytes: Bytes) -> Filter? {
    do throws(TopicError) { return try Filter(bytes) } catch { return nil }
  }

  /// Returns the cursor that an MQTT 5.0 client sent as a user property. It can come from a client of any transport.
  func startCursor(of request: MQTTSubscribeRequest) -> Result<ClientCursor?, TextParseError> {
    guard let text = request.properties.userProperty(MQTTRecordProperties.cursorName) else { return .success(nil) }
    do { return .success(try ClientCursor(parsingAfterValues: text.text).startOfAnyFilters) } catch {
      return .failure(TextParseError("tidings-cursor is not a valid cursor."))
    }
  }
}

extension MQTTSession: Subscriber {
  /// `$SYS` filters and shared subscriptions do not use the client's reader, so no memory budget limits them.
  static let maximumSysFilters = 1024
  static let maximumSharedSubscriptions = 10_000

  var namesSubscriptions: Bool { false }

  /// Adds the subscriptions. The SUBACK is sent when all of them are live, so that the client misses no message after
  /// it.
  func subscribe(_ request: MQTTSubscribeRequest, _ client: Client) {
    // The first two checks refuse the request before anything changes, so existing subscriptions continue.
    let start: (cursor: ClientCursor?, wantsPositions: Bool)
    switch mqtt.startCursor(of: request).flatMap({ cursor in mqtt.wantsPositions(request).map { (cursor, $0) } }) {
    case .success(let found): start = found
    case .failure(let text):
      client.recordRefusal(.invalid, text.description, topic: request.subscriptions.first?.filter ?? Bytes())
      return sendSuback(
        request, request.subscriptions.map { _ in .implementationSpecificError }, text.description, client)
    }
    do { try checkWriteLimit(for: request, client) } catch {
      client.recorded(error)
      return sendSuback(request, request.subscriptions.map { _ in .quotaExceeded }, error.detail, client)
    }
    var grantProblem: Problem?
    do { try presentGrants(in: request.properties, client) } catch { grantProblem = error }

    let set = client.subscriptions
    var added = Additions(reads: set.makeRequest())
    // A grant that the node could not examine or hold may be the one that allows the filter.
    let withoutAccess = grantProblem.map(MQTTReasonCode.init(ofCredentials:)) ?? .notAuthorized
    let codes = request.subscriptions.map { subscription in
      let code = add(subscription, of: request, start: start, to: &added, client)
      return code == .notAuthorized ? withoutAccess : code
    }
    if added.reads.isEmpty, added.groups.isEmpty {
      confirm(request.subscriptions.map(\.filter))
      if added.sysFilters != nil { mqtt.sessions.subscriptionsChanged(self, client) }
      sendSuback(request, codes, grantProblem?.detail, client)
    } else {
      let name = delaySuback(of: request, codes, untilLive: added.groups, client)
      if added.reads.isEmpty { sendReadySubacks(client) } else { set.subscribe(added.reads, as: name) }
    }
    if let filters = added.sysFilters { mqtt.systemTopics.subscribeToSysTopics(self, filters, client) }
  }

  /// What the accepted filters of one SUBSCRIBE still need.
  private struct Additions {
    var reads: SubscriptionRequest
    var groups: [SharedGroup] = []
    /// The `$SYS` filters that want current values; nil without any `$SYS` filter. These topics are not stored in a log,
    /// and their values always follow the SUBACK.
    var sysFilters: [Filter]?
  }

  /// Subscriptions of stored sessions and groups are written to the log.
  private func checkWriteLimit(for request: MQTTSubscribeRequest, _ client: Client) throws(Problem) {
    guard
      persistence?.isDurable == true || request.subscriptions.contains(where: { MQTTSharedFilter.isShared($0.filter) })
    else { return }
    let bytes = request.subscriptions.reduce(RecordLayout.headerSize) { $0 + $1.filter.count }
    try client.account.checkWriteLimit(reserve: bytes, at: edge.now)
  }

  /// Accepts or refuses one filter, and returns its code for the SUBACK.
  private func add(
    _ subscription: MQTTSubscription, of request: MQTTSubscribeRequest,
    start: (cursor: ClientCursor?, wantsPositions: Bool),
    to added: inout Additions, _ client: Client
  ) -> MQTTReasonCode {
    if let share = mqtt.groups.joinGroup(self, subscription, request.identifier, client) {
      if let group = share.group { added.groups.append(group) }
      return share.code == .quotaExceeded ? refuse(oneMore: subscription.filter, client) : share.code
    }
    guard let filter = mqtt.filter(subscription.filter) else { return .topicFilterInvalid }
    // Subscriptions without a SUBACK yet count as well.
    let known = subscriptions[filter]
    guard known != nil || mqtt.sessions.hasRoom(self, for: filter.bytes) else {
      return refuse(oneMore: filter.bytes, client)
    }
    let wantsValues = subscription.retainHandling == .always || (subscription.retainHandling == .ifNew && known == nil)
    if filter.isSysFilter {
      if let refusal = refusal(ofSysFilter: filter, client) { return refusal }
      added.sysFilters = (added.sysFilters ?? []) + (wantsValues ? [filter] : [])
    } else if let refusal = client.subscriptions.refusal(
      adding: filter, from: start.cursor.map { .resume($0) } ?? (wantsValues ? .current : .latest), to: &added.reads)
    {
      return refusal
    }
    // A subscription replaces an earlier one with the same filter ([MQTT-3.8.4-3]).
    if known != nil { subscriptions[filter] = nil } else { mqtt.subscriptionCount += 1 }
    var accepted = MQTTSession.Subscription(
      filter: filter, options: subscription, identifier: request.identifier, wantsPositions: start.wantsPositions,
      isConfirmed: known?.isConfirmed ?? false)
    accepted.seen = start.cursor?.seen
    subscriptions[filter] = accepted
    return MQTTReasonCode(granted: subscription.qos)
  }

  private func sendSuback(_ request: MQTTSubscribeRequest, _ codes: [MQTTReasonCode], _ text: String?, _ client: Client)
  {
    withChannel(client) { $0.subscribed(request.ticket, codes, text, at: edge.runningTime, into: &$1) }
  }

  /// Returns the subscription ID under which the request's cursors are read.
  private func delaySuback(
    of request: MQTTSubscribeRequest, _ codes: [MQTTReasonCode], untilLive groups: [SharedGroup], _ client: Client
  ) -> String {
    var waiting = MQTTSession.PendingSubscribe(name: nextSubscribeName(), ticket: request.ticket, codes: codes)
    for group in groups where !group.isLive {
      waiting.groups.insert(ObjectIdentifier(group))
      group.waitingMembers.insert(client.key)
    }
    waiting.filters = request.subscriptions.map(\.filter)
    waiting.sharedFilters = Set(waiting.filters.filter { MQTTSharedFilter.isShared($0) })
    pending.subscribes.append(waiting)
    return waiting.name
  }

  private func refusal(ofSysFilter filter: Filter, _ client: Client) -> MQTTReasonCode? {
    do { try client.requireAccess(to: [filter]) } catch { return .notAuthorized }
    return subscriptions[filter] == nil && subscriptions.totals.sysFilters >= Self.maximumSysFilters
      ? refuse(oneMore: filter.bytes, client) : nil
  }

  private func refuse(oneMore filter: Bytes, _ client: Client) -> MQTTReasonCode {
    client.recordRefusal(.limit, "The session has no room for this subscription.", topic: filter)
    return .quotaExceeded
  }

  func unsubscribe(_ request: MQTTUnsubscribeRequest, _ client: Client) {
    let codes = removeSubscriptions(request.filters, endsGroups: true, client)
    if client.isMQTT { withChannel(client) { $0.unsubscribed(request.ticket, codes, at: edge.runningTime, into: &$1) } }
  }

  /// Returns the reason code for each filter.
  @discardableResult func removeSubscriptions(_ filters: [Bytes], endsGroups: Bool, _ client: Client)
    -> [MQTTReasonCode]
  {
    var codes: [MQTTReasonCode] = []
    var removed: [Filter] = []
    for bytes in filters {
      if MQTTSharedFilter.isShared(bytes) {
        codes.append(
          mqtt.groups.unsubscribeFromGroup(self, bytes, isPermanent: endsGroups, client)
            ? .success : .noSubscriptionExisted)
        continue
      }
      guard let filter = mqtt.filter(bytes), subscriptions[filter] != nil else {
        codes.append(.noSubscriptionExisted)
        continue
      }
      if subscriptions[filter].take() != nil { mqtt.subscriptionCount -= 1 }
      removed.append(filter)
      codes.append(.success)
    }
    if !removed.isEmpty, client.isMQTT {
      client.subscriptions.unsubscribe(from: removed)
      // A pending SUBACK may have waited for these filters only.
      sendReadySubacks(client)
      if client.isMQTT { mqtt.sessions.subscriptionsChanged(self, client) }
    }
    return codes
  }

  /// Sends the SUBACKs whose subscriptions have started, and whose groups are ready.
  func sendReadySubacks(_ client: Client) {
    var starting: Set<String> = []
    var lastToken: UInt64?
    while let first = pending.subscribes.first {
      // Check the groups before scanning all cursors, because this function runs for the answer of every group.
      guard first.groups.isEmpty else { return }
      // Sending a SUBACK can make the channel process another SUBSCRIBE, which changes `lastToken`. Only then must
      // `starting` be computed again.
      if exchange(&lastToken, with: mqtt.lastToken) != mqtt.lastToken {
        starting = Set(client.subscriptions.cursors.lazy.filter { !$0.isAnnounced }.map(\.subscriptionID))
      }
      guard !starting.contains(first.name) else { return }
      pending.subscribes.removeFirst()
      confirm(first.filters)
      mqtt.sessions.subscriptionsChanged(self, client)
      withChannel(client) { $0.subscribed(first.ticket, first.finalCodes, at: edge.runningTime, into: &$1) }
      if !client.isMQTT { return }
      mqtt.groups.resumeSharedDelivery(self)
      releaseIdleMemory()
    }
    guard pending.closesAt != nil else { return }
    // The client has sent DISCONNECT. Close after this turn, so that the reader can first deliver the retained messages
    // that it holds.
    pending.closesAt = edge.runningTime + .milliseconds(1)
    scheduleMQTTTimer(client)
  }

  // MARK: Reading

  func canRead(_ client: Client) -> Bool { pending.readRetryAt == nil && sendBacklog(client) }

  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    guard isCurrent else { return deliverNow(record, shard, isCurrent: false, client) }
    deliverCurrent(record, shard, client)
    return true
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .started: sendReadySubacks(client)
    case .gap(let gap):
      if let shardGap = gap.shardGap { rememberGap(shardGap.gap, of: shardGap.shard, client) }
      sendMQTTGap(gap, client)
    case .joinedStream(let filters):
      // Equal filters share their memory.
      for filter in filters { subscriptions[filter]?.filter = filter }
    case .outputBegins, .leftStream, .caughtUp, .closed: break
    case .revoked(let filters): revoked(filters, client)
    case .failed(let error): retryRead(client, error)
    case .overBudget:
      withChannel(client) {
        $0.end(
          .quotaExceeded, "The filters of your connections have used up --user-memory.", at: edge.runningTime, into: &$1
        )
      }
    }
  }
}

extension SubscriptionCommands {
  /// Adds the filter, or returns its code for the SUBACK.
  fileprivate func refusal(adding filter: Filter, from start: ReadQuery.Start, to request: inout SubscriptionRequest)
    -> MQTTReasonCode?
  {
    do { try add(filter, from: start, to: &request) } catch { return MQTTReasonCode(error) }
    return nil
  }
}

extension MQTTReasonCode {
  init(_ problem: Problem) {
    if problem.isAboutAccess {
      self = .notAuthorized
    } else {
      self = problem.cause == .electing ? .unspecifiedError : .quotaExceeded
    }
  }
}
