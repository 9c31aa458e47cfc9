internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import ShardAPI
internal import ConsumerGroups

/// An MQTT client in a group.
final class MQTTGroupMember: GroupMember {
  private let session: MQTTSession

  init(_ session: MQTTSession) { self.session = session }

  func credit(in group: SharedGroup) -> Int {
    session.sharedSubscriptions[group]?.subscription.qos == .atMostOnce
      ? GroupLimits.memberCredit : session.channel.window + session.channel.inFlightCount
  }

  /// Each shared subscription delivers on its own, independent of the client's other subscriptions.
  func deliver(_ message: SharedGroup.Message, _ record: RecordView, of group: SharedGroup, to client: Client)
    -> GroupDelivery
  {
    guard client.isMQTT, let membership = session.sharedSubscriptions[group] else { return .refused }
    // No messages may precede the SUBACK.
    guard !session.pending.subscribes.contains(where: { $0.sharedFilters.contains(membership.filter) }),
      client.hasRoomForGroupMessage
    else {
      return skip()
    }
    let shard = group.shard(of: message)
    var delivery = MQTTDelivery(min(membership.subscription.qos, MQTTRecordProperties.qos(of: record)))
    if membership.subscription.retainAsPublished, record.flags.contains(.retain) || record.flags.contains(.clear) {
      delivery.isRetained = true
    }
    if let identifier = membership.identifier { delivery.subscriptionIdentifiers = [identifier] }
    // With QoS 2 the message stays with this client, and is resumed with its session ([MQTT-4.8.2-4]).
    let staysHere = delivery.qos == .exactlyOnce
    delivery.token =
      staysHere ? MQTTDeliveryToken.make(shard, message.offset, isCurrent: false, isShared: true) : session.nextToken()
    switch session.send(delivery, record, shard, client) {
    case .windowFull, .notConnected: return skip()
    // A message that exceeds the client's maximum packet size counts as delivered ([MQTT-3.1.2-25]).
    case .tooLarge: return .done
    case .sent where delivery.qos == .atMostOnce: return .done
    case .sent:
      let isKept = staysHere && session.persistence?.isDurable == true
      session.sharedSubscriptions.track(
        MQTTSharedSubscriptions.Delivery(group: group, message: message, qos: delivery.qos), token: delivery.token,
        isKept: isKept)
      return .held
    }
  }

  private func skip() -> GroupDelivery {
    session.sharedSubscriptions.wasSkipped = true
    return .refused
  }

  func handle(_ event: GroupEvent, of group: SharedGroup, _ client: Client) {
    guard client.isMQTT else { return }
    switch event {
    case .gap(let gap, let shard): session.sendMQTTGap(gap, of: shard, for: group.name.filter, client)
    case .live: Self.stopWaiting(session, for: group, client)
    case .refused(let refusal):
      guard let filter = session.sharedSubscriptions[group]?.filter else { return }
      guard session.pending.subscribes.contains(where: { $0.groups.contains(ObjectIdentifier(group)) }) else {
        // The subscription came with a resumed session, so no SUBACK can refuse it. An overload passes by itself.
        if refusal == .overloaded {
          group.waitingMembers.insert(client.key)
        } else {
          session.endSubscriptions([filter], client)
        }
        return
      }
      for index in session.pending.subscribes.indices
      where session.pending.subscribes[index].groups.contains(ObjectIdentifier(group)) {
        session.pending.subscribes[index].rejected.insert(filter)
      }
      session.sharedSubscriptions.remove(group)
      session.mqtt.groups.service.leave(group, client.key, isPermanent: true)
      Self.stopWaiting(session, for: group, client)
    }
  }

  /// Answers the SUBSCRIBE packets that waited for this group only.
  static func stopWaiting(_ session: MQTTSession, for group: SharedGroup, _ client: Client) {
    for index in session.pending.subscribes.indices {
      session.pending.subscribes[index].groups.remove(ObjectIdentifier(group))
    }
    session.sendReadySubacks(client)
  }
}
