internal import Core
internal import EdgeKit
internal import Feeds
internal import MQTT
internal import Reading
internal import Security
internal import Sessions
internal import SharedSubscriptions

/// Shared subscriptions: the members of each group, and what the shards must know about them.
final class SharedSubscriptionService {
  unowned(unsafe) var mqtt: MQTTService!
  var edge: EdgeContext { mqtt.edge }
  let registry = SharedGroups()

  func leave(_ group: SharedGroup, _ client: Client, isPermanent: Bool) {
    group.leave(client.key, isPermanent: isPermanent)
    registry.schedule(group)
  }

  /// Handles the result of closing the session. If the session was lost, none of its unsaved messages have been sent to
  /// the client.
  func handleTransferResult(_ closing: SessionClosing, isKept: Bool) {
    guard let (session, deliveries) = registry.transferredDeliveries.removeValue(forKey: closing.save.claim) else { return }
    if isKept { claim(deliveries, for: session) } else { deliveries.forEach(release) }
  }

  // MARK: Acknowledgements

  func acknowledge(_ delivery: MQTTSharedSubscriptions.Delivery) {
    delivery.group.acknowledge(delivery.message)
    registry.schedule(delivery.group)
  }

  /// Returns a message to the shard instead of another member on this edge. If the reply to an earlier save was lost,
  /// the session may have the message after all. Only the shard's leader can decide, because the session asks there
  /// when it is resumed.
  func release(_ delivery: MQTTSharedSubscriptions.Delivery) {
    delivery.group.release(delivery.message)
    registry.schedule(delivery.group)
  }

  /// Returns a message to the group's queue. Several messages must be returned newest first, to restore their order.
  func requeue(_ delivery: MQTTSharedSubscriptions.Delivery) {
    delivery.group.requeue(delivery.message)
    registry.schedule(delivery.group)
  }

  // MARK: Messages of the shards

  func receive(_ message: ShardReply) -> Bool {
    guard let reply = GroupReply(message) else { return false }
    switch reply.content {
    case .answer(let ticket, let refusal): if let request = registry.complete(ticket) { handleGroupResult(request, refusal) }
    case .push(let push): handleGroupPush(push, of: reply.shard)
    case .ended:
      for group in registry.all {
        guard let shardIndex = group.shardIndex(of: reply.shard) else { continue }
        group.handleLeaderChange(shardIndex, opening: edge.randomNumber())
        registry.schedule(group)
      }
    }
    return true
  }

  func handleGroupResult(_ request: SharedGroups.PendingRequest, _ refusal: ShardError?) {
    let group = request.group
    if case .claim(_, let offsets) = request.operation { handleClaimResult(offsets, request, refusal) }
    switch group.handleReply(request.operation, request.shardIndex, opening: request.opening, refusal) {
    case .nothing: break
    case .live: completeSubscribes(in: group)
    case .full: rejectSubscribes(in: group)
    }
    if refusal == nil { registry.schedule(group) }
  }

  /// Answers the SUBSCRIBE packets that waited for the group.
  func completeSubscribes(in group: SharedGroup) {
    for key in exchange(&group.waitingMembers, with: []).sorted(by: { $0.index < $1.index }) {
      guard let client = edge.client(key), let session = client.mqttSession else { continue }
      for index in session.pending.subscribes.indices { session.pending.subscribes[index].groups.removeAll { $0 === group } }
      session.sendReadySubacks(client)
    }
  }

  /// A shard accepts no more groups, so the waiting clients cannot become members.
  func rejectSubscribes(in group: SharedGroup) {
    for key in group.members {
      guard let client = edge.client(key), let session = client.mqttSession, let membership = session.sharedSubscriptions[group] else {
        continue
      }
      var isWaiting = false
      for index in session.pending.subscribes.indices where session.pending.subscribes[index].groups.contains(where: { $0 === group }) {
        isWaiting = true
        session.pending.subscribes[index].groups.removeAll { $0 === group }
        session.pending.subscribes[index].reject(membership.filter)
      }
      guard isWaiting else { continue }
      session.sharedSubscriptions.remove(group)
      leave(group, client, isPermanent: true)
      session.sendReadySubacks(client)
    }
  }

  // MARK: Updating the shards

  /// Sends the changes of this turn to the shards.
  func flush() {
    for group in registry.removeScheduled() {
      distributeMessages(of: group)
      let credit = group.isStalled ? nil : credit(of: group)
      for shardIndex in group.memberships.indices {
        if group.memberships[shardIndex].opening == 0 { group.memberships[shardIndex].opening = edge.randomNumber() | 1 }
        for operation in group.nextOperations(for: shardIndex, credit: credit) {
          edge.ask(
            group.memberships[shardIndex].shard, registry.makeRequest(SharedGroups.PendingRequest(group, shardIndex, operation), from: edge.id))
        }
      }
      if group.isFinished { registry.remove(group) }
    }
  }

  /// The number of messages that all members together can receive now.
  func credit(of group: SharedGroup) -> Int {
    var credit = 0
    for key in group.members {
      guard let client = edge.client(key), let session = client.mqttSession, let membership = session.sharedSubscriptions[group] else {
        continue
      }
      let isUnbounded = membership.subscription.qos == MQTTQoS.atMostOnce
      credit += isUnbounded ? GroupLimits.credit : session.channel.window + session.channel.inFlightCount
      if credit >= GroupLimits.credit { return GroupLimits.credit }
    }
    return credit
  }

  // MARK: Time

  /// Returns messages that no member accepts to the shard, and repeats requests that failed.
  func runMaintenance() {
    retryPostponedClaims()
    for group in registry.all where group.runMaintenance() { registry.schedule(group) }
    if registry.hasScheduled { edge.requestImmediateTurn() }
  }
}

extension MQTTSharedFilter {
  /// The filter after `$share/NAME/`; nil if it exceeds the maximum length.
  fileprivate var topicFilter: Filter? {
    do throws(TopicError) { return try Filter(filter.withUnsafeBytes { Bytes(copying: $0) }) } catch { return nil }
  }
}

extension SharedSubscriptionService {
  /// Adds the client to a group, and returns the reason code for the SUBACK. Returns nil if the filter is not a shared
  /// subscription.
  func joinGroup(_ session: MQTTSession, _ subscription: MQTTSubscription, _ identifier: UInt32?, _ client: Client) -> (
    code: MQTTReasonCode, group: SharedGroup?
  )? {
    guard MQTTSharedFilter.isShared(subscription.filter) else { return nil }
    guard let shared = MQTTSharedFilter(subscription.filter), let filter = shared.topicFilter else { return (.topicFilterInvalid, nil) }
    guard client.allows(.subscribe, filter.bytes) else {
      _ = client.accessProblem("You may not subscribe to '\(filter)'.")
      return (.notAuthorized, nil)
    }
    guard shared.group.count <= GroupLimits.chosenNameBytes,
      session.sharedSubscriptions.contains(subscription.filter) || mqtt.sessions.hasRoom(session, for: subscription.filter)
    else {
      return (.quotaExceeded, nil)
    }
    // The name is copied, because it outlives the packet that contained it.
    let name = GroupName(name: session.owner.qualify(shared.group.withUnsafeBytes { Bytes(copying: $0) }), filter: filter)
    let group = registry.group(name, shards: ShardID.shards(of: [filter], among: edge.settings.shardCount))
    if session.sharedSubscriptions[group] == nil { group.join(client.key) }
    if let persistence = session.persistence, persistence.isDurable { group.expiry = max(group.expiry, persistence.expiry) }
    session.sharedSubscriptions.add(
      MQTTSharedMembership(filter: subscription.filter, group: group, subscription: subscription, identifier: identifier))
    registry.schedule(group)
    return (MQTTReasonCode(granted: subscription.qos), group)
  }

  /// Returns false if the subscription did not exist. The client still acknowledges the messages that it has received.
  func unsubscribeFromGroup(_ session: MQTTSession, _ filter: Bytes, isPermanent: Bool, _ client: Client) -> Bool {
    guard let group = session.sharedSubscriptions.remove(filter) else { return false }
    leave(group, client, isPermanent: isPermanent)
    mqtt.sessions.subscriptionsChanged(session, client)
    // A pending SUBSCRIBE may have waited for this group only.
    for index in session.pending.subscribes.indices { session.pending.subscribes[index].groups.removeAll { $0 === group } }
    session.sendReadySubacks(client)
    return true
  }

  /// The session is being closed together with its QoS 2 messages. They belong to the session once its shard has stored
  /// them.
  func transferHoldings(_ session: MQTTSession, _ closing: SessionClosing) {
    let deliveries = session.sharedSubscriptions.removeUnsaved()
    guard !deliveries.isEmpty, let persistence = session.persistence else { return }
    registry.transferredDeliveries[closing.save.claim] = (persistence.identity, deliveries)
  }

  /// Releases messages that were never saved, because the session now belongs to another connection.
  func releaseUnsavedHoldings(_ session: MQTTSession) {
    session.sharedSubscriptions.removeUnsaved().forEach(release)
  }

  /// Handles the end of a connection. Messages that it did not acknowledge go to other members. QoS 2 messages that
  /// were sent do not: they stay with a stored session, and are discarded with any other ([MQTT-4.8.2-5]).
  func leaveAllGroups(_ session: MQTTSession, _ client: Client) {
    guard !session.sharedSubscriptions.isEmpty else { return }
    let (groups, deliveries) = session.sharedSubscriptions.removeAll()
    for group in groups { leave(group, client, isPermanent: false) }
    for delivery in deliveries {
      if delivery.qos == .exactlyOnce { acknowledge(delivery) } else { requeue(delivery) }
    }
  }

  /// The client has received the message, so no other member needs it.
  func acknowledgeSharedMessage(_ session: MQTTSession, _ token: UInt64) {
    guard !session.sharedSubscriptions.isEmpty else { return }
    if let delivery = session.sharedSubscriptions.complete(token) { acknowledge(delivery) }
    resumeSharedDelivery(session)
  }

  /// The client accepts messages again.
  func resumeSharedDelivery(_ session: MQTTSession) {
    guard session.sharedSubscriptions.wasSkipped else { return }
    session.sharedSubscriptions.wasSkipped = false
    for group in session.sharedSubscriptions.groups where !group.queue.isEmpty || group.isStalled {
      group.isStalled = false
      registry.schedule(group)
    }
  }
}
