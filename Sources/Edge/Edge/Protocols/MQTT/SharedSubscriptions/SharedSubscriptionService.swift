internal import Core
internal import Feeds
internal import MQTT
internal import Security
internal import Sessions
internal import Reading
internal import SharedSubscriptions

/// Shared subscriptions: the members of each group, and what the shards must know about them.
final class SharedSubscriptionService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  let registry = SharedGroups()

  init(_ edge: EdgeReactor) { self.edge = edge }

  func leave(_ group: SharedGroup, _ connection: Connection, isPermanent: Bool) {
    group.leave(connection.key, isPermanent: isPermanent)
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

  func receive(_ reply: GroupReply) {
    switch reply.content {
    case .answer(let ticket, let refusal): if let request = registry.complete(ticket) { handleGroupResult(request, refusal) }
    case .push(let push): handleGroupPush(push, of: reply.shard)
    case .ended:
      for group in registry.all {
        guard let shardIndex = group.shardIndex(of: reply.shard) else { continue }
        group.handleLeaderChange(shardIndex, opening: edge.generator.next())
        registry.schedule(group)
      }
    }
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
      guard let connection = connections[key], let session = connection.mqttSession else { continue }
      for index in session.pending.subscribes.indices { session.pending.subscribes[index].groups.removeAll { $0 === group } }
      session.sendReadySubacks(connection)
    }
  }

  /// A shard accepts no more groups, so the waiting clients cannot become members.
  func rejectSubscribes(in group: SharedGroup) {
    for key in group.members {
      guard let connection = connections[key], let session = connection.mqttSession, let membership = session.sharedSubscriptions[group] else {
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
      leave(group, connection, isPermanent: true)
      session.sendReadySubacks(connection)
    }
  }

  // MARK: Updating the shards

  /// Sends the changes of this turn to the shards.
  func flush() {
    for group in registry.removeScheduled() {
      distributeMessages(of: group)
      let credit = group.isStalled ? nil : credit(of: group)
      for shardIndex in group.memberships.indices {
        if group.memberships[shardIndex].opening == 0 { group.memberships[shardIndex].opening = edge.generator.next() | 1 }
        for operation in group.nextOperations(for: shardIndex, credit: credit) {
          ask(group.memberships[shardIndex].shard, registry.makeRequest(SharedGroups.PendingRequest(group, shardIndex, operation), from: id))
        }
      }
      if group.isFinished { registry.remove(group) }
    }
  }

  /// The number of messages that all members together can receive now.
  func credit(of group: SharedGroup) -> Int {
    var credit = 0
    for key in group.members {
      guard let connection = connections[key], let session = connection.mqttSession, let membership = session.sharedSubscriptions[group] else {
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
    if registry.hasScheduled { host.requestImmediateTurn() }
  }
}

extension MQTTSharedFilter {
  /// The filter after `$share/NAME/`; nil if it exceeds the maximum length.
  fileprivate var topicFilter: Filter? {
    do throws(TopicError) { return try Filter(filter.withUnsafeBytes { Bytes(copying: $0) }) } catch { return nil }
  }
}

extension MQTTSession {
  /// Adds the client to a group, and returns the reason code for the SUBACK. Returns nil if the filter is not a shared
  /// subscription.
  func joinGroup(_ subscription: MQTTSubscription, _ identifier: UInt32?, _ connection: Connection) -> (
    code: MQTTReasonCode, group: SharedGroup?
  )? {
    guard MQTTSharedFilter.isShared(subscription.filter) else { return nil }
    guard let shared = MQTTSharedFilter(subscription.filter), let filter = shared.topicFilter else { return (.topicFilterInvalid, nil) }
    guard connection.allows(.subscribe, filter.bytes) else {
      edge.access.requestRefused("You may not subscribe to '\(filter)'.", connection)
      return (.notAuthorized, nil)
    }
    guard shared.group.count <= GroupLimits.chosenNameBytes, sharedSubscriptions.contains(subscription.filter) || hasRoom(for: subscription.filter)
    else {
      return (.quotaExceeded, nil)
    }
    // The name is copied, because it outlives the packet that contained it.
    let name = GroupName(name: owner.qualify(shared.group.withUnsafeBytes { Bytes(copying: $0) }), filter: filter)
    let group = edge.mqtt.groups.registry.group(name, shards: ShardID.shards(of: [filter], among: edge.settings.shardCount))
    if sharedSubscriptions[group] == nil { group.join(connection.key) }
    if let persistence = self.persistence, persistence.isDurable { group.expiry = max(group.expiry, persistence.expiry) }
    sharedSubscriptions.add(
      MQTTSharedMembership(filter: subscription.filter, group: group, subscription: subscription, identifier: identifier))
    edge.mqtt.groups.registry.schedule(group)
    return (MQTTReasonCode(granted: subscription.qos), group)
  }

  /// Returns false if the subscription did not exist. The client still acknowledges the messages that it has received.
  func unsubscribeFromGroup(_ filter: Bytes, isPermanent: Bool, _ connection: Connection) -> Bool {
    guard let group = sharedSubscriptions.remove(filter) else { return false }
    edge.mqtt.groups.leave(group, connection, isPermanent: isPermanent)
    subscriptionsChanged(connection)
    // A pending SUBSCRIBE may have waited for this group only.
    for index in pending.subscribes.indices { pending.subscribes[index].groups.removeAll { $0 === group } }
    sendReadySubacks(connection)
    return true
  }

  /// The session is being closed together with its QoS 2 messages. They belong to the session once its shard has stored
  /// them.
  func transferHoldings(_ closing: SessionClosing) {
    let deliveries = sharedSubscriptions.removeUnsaved()
    guard !deliveries.isEmpty, let persistence = self.persistence else { return }
    edge.mqtt.groups.registry.transferredDeliveries[closing.save.claim] = (persistence.identity, deliveries)
  }

  /// Releases messages that were never saved, because the session now belongs to another connection.
  func releaseUnsavedHoldings() {
    sharedSubscriptions.removeUnsaved().forEach(edge.mqtt.groups.release)
  }

  /// Handles the end of a connection. Messages that it did not acknowledge go to other members. QoS 2 messages that
  /// were sent do not: they stay with a stored session, and are discarded with any other ([MQTT-4.8.2-5]).
  func leaveAllGroups(_ connection: Connection) {
    guard !sharedSubscriptions.isEmpty else { return }
    let (groups, deliveries) = sharedSubscriptions.removeAll()
    for group in groups { edge.mqtt.groups.leave(group, connection, isPermanent: false) }
    for delivery in deliveries {
      if delivery.qos == .exactlyOnce { edge.mqtt.groups.acknowledge(delivery) } else { edge.mqtt.groups.requeue(delivery) }
    }
  }

  /// The client has received the message, so no other member needs it.
  func acknowledgeSharedMessage(_ token: UInt64) {
    guard !sharedSubscriptions.isEmpty else { return }
    if let delivery = sharedSubscriptions.complete(token) { edge.mqtt.groups.acknowledge(delivery) }
    resumeSharedDelivery()
  }

  /// The client accepts messages again.
  func resumeSharedDelivery() {
    guard sharedSubscriptions.wasSkipped else { return }
    sharedSubscriptions.wasSkipped = false
    for group in sharedSubscriptions.groups where !group.queue.isEmpty || group.isStalled {
      group.isStalled = false
      edge.mqtt.groups.registry.schedule(group)
    }
  }
}
