internal import Core
internal import MQTT
internal import Sessions

typealias SharedGroup = Sessions.SharedGroup<SlotKey>
typealias SharedGroups = Sessions.SharedGroups<SlotKey>
typealias MQTTSharedSubscriptions = Sessions.MQTTSharedSubscriptions<SlotKey>
typealias MQTTSharedMembership = Sessions.MQTTSharedMembership<SlotKey>

extension MQTTSharedMembership {
  /// How to send a message of the group to this client. Each shared subscription delivers on its own, independent of
  /// the client's other subscriptions.
  func delivery(of record: RecordView) -> MQTTDelivery {
    var delivery = MQTTDelivery(min(subscription.qos, MQTTRecordProperties.qos(of: record)))
    if subscription.retainAsPublished, record.flags.contains(.retain) || record.flags.contains(.clear) { delivery.isRetained = true }
    if let identifier { delivery.subscriptionIdentifiers = [identifier] }
    return delivery
  }
}
