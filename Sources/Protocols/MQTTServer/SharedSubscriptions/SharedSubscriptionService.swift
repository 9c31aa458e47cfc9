internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import ShardAPI
internal import ConsumerGroups

/// The MQTT-specific part of shared subscriptions: subscribing, acknowledging, and QoS 2. `GroupService` does the rest.
final class SharedSubscriptionService {
  unowned var mqtt: MQTTService!
  var edge: EdgeContext { mqtt.edge }
  let service: GroupService
  /// The deliveries of sessions that are being closed, and the identity of each session.
  private var transferredDeliveries: [SessionClaim: (session: UInt64, holdings: [MQTTSharedSubscriptions.Delivery])] =
    [:]
  /// Claims of resumed sessions that could not be decided. They are repeated later.
  var postponedClaims: [Claim] = []

  init(_ service: GroupService) { self.service = service }

  /// Handles the result of closing the session. If the session was lost, none of its unsaved messages have been sent to
  /// the client.
  func handleTransferResult(_ closing: SessionClosing, isKept: Bool) {
    guard let (session, deliveries) = transferredDeliveries.removeValue(forKey: closing.save.claim) else { return }
    if isKept { claim(deliveries, for: session, at: nil) } else { deliveries.forEach(release) }
  }

  private func acknowledge(_ delivery: MQTTSharedSubscriptions.Delivery) {
    delivery.group.acknowledge(delivery.message)
    service.schedule(delivery.group)
  }

  /// Returns a message to the shard instead of to another member on this edge. If the reply to an earlier save was
  /// lost, the session may hold the message after all. Only the shard's leader can decide that, because a resumed
  /// session claims its messages there.
  private func release(_ delivery: MQTTSharedSubscriptions.Delivery) {
    delivery.group.release(delivery.message)
    service.schedule(delivery.group)
  }

  /// Returns a message to the group's queue. Several messages must be returned newest first, to restore their order.
  private func requeue(_ delivery: MQTTSharedSubscriptions.Delivery) {
    delivery.group.requeue(delivery.message)
    service.schedule(delivery.group)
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
    guard let shared = MQTTSharedFilter(subscription.filter), let filter = shared.topicFilter else {
      return (.topicFilterInvalid, nil)
    }
    guard shared.group.count <= GroupLimits.chosenNameBytes,
      session.sharedSubscriptions.contains(subscription.filter)
        || mqtt.sessions.hasRoom(session, for: subscription.filter)
    else {
      return (.quotaExceeded, nil)
    }
    // The name is copied, because it outlives the packet that contained it.
    let name = GroupName(
      name: session.owner.qualify(shared.group.withUnsafeBytes { Bytes(copying: $0) }), filter: filter)
    let expiry = session.persistence.flatMap { $0.isDurable ? $0.expiry : nil } ?? 0
    let group: SharedGroup
    do throws(Problem) { group = try service.join(name, as: MQTTGroupMember(session), expiry: expiry, client) } catch {
      return (MQTTReasonCode(error), nil)
    }
    session.sharedSubscriptions.add(
      MQTTSharedMembership(
        filter: subscription.filter, group: group, subscription: subscription, identifier: identifier))
    return (MQTTReasonCode(granted: subscription.qos), group)
  }

  /// Returns false if the subscription did not exist. The client still acknowledges the messages that it has received.
  func unsubscribeFromGroup(_ session: MQTTSession, _ filter: Bytes, isPermanent: Bool, _ client: Client) -> Bool {
    guard let group = session.sharedSubscriptions.remove(filter) else { return false }
    service.leave(group, client.key, isPermanent: isPermanent)
    mqtt.sessions.subscriptionsChanged(session, client)
    MQTTGroupMember.stopWaiting(session, for: group, client)
    return true
  }

  /// The session is being closed together with its QoS 2 messages. They belong to the session once its shard has stored
  /// them.
  func transferHoldings(_ session: MQTTSession, _ closing: SessionClosing) {
    let deliveries = session.sharedSubscriptions.removeUnsaved()
    guard !deliveries.isEmpty, let persistence = session.persistence else { return }
    transferredDeliveries[closing.save.claim] = (persistence.identity, deliveries)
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
    for group in groups { service.leave(group, client.key, isPermanent: false) }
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
    for group in session.sharedSubscriptions.groups { service.resume(group) }
  }
}
