internal import Core
internal import EdgeKit
internal import Feeds
internal import MQTT
internal import Reading
internal import Sessions
internal import SharedSubscriptions

/// Delivers messages of shared subscriptions to one member each.
extension SharedSubscriptionService {
  func handleGroupPush(_ push: GroupPush, of shard: ShardID) {
    let group = registry.group(push.group, shards: ShardID.shards(of: [push.group.filter], among: edge.settings.shardCount))
    group.receive(push, from: shard)
    edge.counters.pushes += 1
    registry.schedule(group)
  }

  /// Distributes the queued messages to the members in turn, while any member accepts them.
  func distributeMessages(of group: SharedGroup) {
    sendGroupGaps(group)
    group.distribute { deliverToNextMember($0, of: group) }
  }

  /// Returns false if no member accepts the message now.
  func deliverToNextMember(_ message: SharedGroup.Message, of group: SharedGroup) -> Bool {
    message.record.withUnsafeBytes { bytes in
      let record = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
      if record.isExpired(at: edge.time(of: record, group.memberships[message.shardIndex].shard)) {
        group.memberships[message.shardIndex].acknowledged.append(message.offset)
        return true
      }
      for _ in group.members.indices {
        group.nextMember = group.nextMember + 1 < group.members.count ? group.nextMember + 1 : 0
        guard let client = edge.client(group.members[group.nextMember]), client.isMQTT, let session = client.mqttSession,
          let membership = session.sharedSubscriptions[group]
        else { continue }
        // No messages may precede the SUBACK.
        let isWaiting = session.pending.subscribes.contains { $0.filters.contains(membership.filter) }
        guard !isWaiting, !client.isBlocked, client.output.pendingBytes < edge.settings.reading.window else {
          session.sharedSubscriptions.wasSkipped = true
          continue
        }
        let shard = group.memberships[message.shardIndex].shard
        var delivery = membership.delivery(of: record)
        // With QoS 2 the message stays with this client, and is resumed with its session ([MQTT-4.8.2-4]).
        let isFound = delivery.qos == .exactlyOnce
        delivery.token = isFound ? MQTTDeliveryToken.make(shard, message.offset, isCurrent: false, isShared: true) : session.nextToken()
        switch session.send(delivery, record, shard, client) {
        case .windowFull, .notConnected:
          session.sharedSubscriptions.wasSkipped = true
          continue
        // A message that exceeds the client's maximum packet size counts as delivered ([MQTT-3.1.2-25]).
        case .tooLarge: group.memberships[message.shardIndex].acknowledged.append(message.offset)
        case .sent where delivery.qos == .atMostOnce: group.memberships[message.shardIndex].acknowledged.append(message.offset)
        case .sent:
          group.memberships[message.shardIndex].held.insert(message.offset)
          let isKept = isFound && session.persistence?.isDurable == true
          session.sharedSubscriptions.track(
            MQTTSharedSubscriptions.Delivery(group: group, message: message, qos: delivery.qos), token: delivery.token, isKept: isKept)
        }
        return true
      }
      return false
    }
  }

  func sendGroupGaps(_ group: SharedGroup) {
    guard !group.gaps.isEmpty else { return }
    for key in group.members {
      guard let client = edge.client(key), client.isMQTT, let session = client.mqttSession else { continue }
      for (shard, gap) in group.gaps { session.sendMQTTGap(gap, of: shard, client) }
      group.gaps.removeAll()
      return
    }
  }
}
