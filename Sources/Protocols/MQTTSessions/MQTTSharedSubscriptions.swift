public import Core
public import MQTT
internal import ShardAPI
public import ConsumerGroups

/// One shared subscription of a session.
public struct MQTTSharedMembership {
  /// The filter as the client sent it, including `$share/`.
  public let filter: Bytes
  public let group: SharedGroup
  public var subscription: MQTTSubscription
  public var identifier: UInt32?
  /// Whether the client has received a SUBACK for it.
  public var isConfirmed = false

  public init(filter: Bytes, group: SharedGroup, subscription: MQTTSubscription, identifier: UInt32?) {
    self.filter = filter
    self.group = group
    self.subscription = subscription
    self.identifier = identifier
  }
}

/// The shared subscriptions of a session, and the deliveries in progress from them.
public struct MQTTSharedSubscriptions: UsuallyUnused {
  public struct Delivery {
    public let group: SharedGroup
    public let message: SharedGroup.Message
    public let qos: MQTTQoS

    public init(group: SharedGroup, message: SharedGroup.Message, qos: MQTTQoS) {
      self.group = group
      self.message = message
      self.qos = qos
    }
  }

  private var byGroup: [ObjectIdentifier: MQTTSharedMembership] = [:]
  /// The keys of `byGroup`. A group has only one filter.
  private var byFilter: [Bytes: ObjectIdentifier] = [:]
  public private(set) var filterBytes = 0
  /// Deliveries that the client has not acknowledged, by token.
  private var deliveries: [UInt64: Delivery] = [:]

  /// The QoS 2 deliveries that the stored session does not contain yet, oldest first. The save in progress contains the
  /// first `beingSaved` of them.
  private var unsaved: [UInt64] = []
  private var beingSaved = 0
  /// Unanswered claims for saved messages. Until they are answered, the client receives nothing.
  public var pendingClaims = 0

  /// A group has skipped this client because it accepted no messages. The group must be informed when it does again.
  public var wasSkipped = false

  public init() {}

  public var count: Int { byGroup.count }
  public var isEmpty: Bool { byGroup.isEmpty && deliveries.isEmpty }
  public var isUnused: Bool { isEmpty && unsaved.isEmpty && pendingClaims == 0 }
  public var groups: [SharedGroup] { byGroup.values.map(\.group) }

  public subscript(group: SharedGroup) -> MQTTSharedMembership? { byGroup[ObjectIdentifier(group)] }

  /// Adds a subscription, or replaces the one with the same filter.
  public mutating func add(_ membership: MQTTSharedMembership) {
    let isConfirmed = byGroup[ObjectIdentifier(membership.group)]?.isConfirmed == true
    byGroup[ObjectIdentifier(membership.group)] = membership
    byGroup[ObjectIdentifier(membership.group)]?.isConfirmed = isConfirmed
    if byFilter.updateValue(ObjectIdentifier(membership.group), forKey: membership.filter) == nil {
      filterBytes += membership.filter.count
    }
  }

  /// The client has received a SUBACK for these filters.
  public mutating func confirm(_ filters: [Bytes]) {
    for filter in filters {
      if let key = byFilter[filter] { byGroup[key]?.isConfirmed = true }
    }
  }

  /// What is stored with the session, in a fixed order.
  public var saved: [MQTTSessionState.Subscription] {
    byGroup.values.filter(\.isConfirmed).sorted { $0.filter.precedes($1.filter) }.map {
      MQTTSessionState.Subscription($0.subscription, identifier: $0.identifier ?? 0)
    }
  }

  public func contains(_ filter: Bytes) -> Bool { byFilter[filter] != nil }

  public mutating func remove(_ filter: Bytes) -> SharedGroup? {
    guard let key = byFilter[filter], let group = byGroup[key]?.group else { return nil }
    remove(group)
    return group
  }

  public mutating func remove(_ group: SharedGroup) {
    guard let membership = byGroup.removeValue(forKey: ObjectIdentifier(group)) else { return }
    byFilter[membership.filter] = nil
    filterBytes -= membership.filter.count
  }

  /// Records a delivery. With `isKept`, the stored session takes over the delivery at its next save.
  public mutating func track(_ holding: Delivery, token: UInt64, isKept: Bool) {
    deliveries[token] = holding
    if isKept { unsaved.append(token) }
  }

  public mutating func complete(_ token: UInt64) -> Delivery? {
    deliveries.isEmpty ? nil : deliveries.removeValue(forKey: token)
  }

  public mutating func beginSave() { beingSaved = unsaved.count }

  /// The deliveries that the session will complete, on whichever edge its client connects, if the group agrees.
  public mutating func finishSave() -> [Delivery] { removeUnsaved(beingSaved) }

  public mutating func removeUnsaved() -> [Delivery] { removeUnsaved(unsaved.count) }

  private mutating func removeUnsaved(_ count: Int) -> [Delivery] {
    beingSaved = 0
    defer { unsaved.removeFirst(count) }
    return unsaved.prefix(count).compactMap { deliveries.removeValue(forKey: $0) }
  }

  /// Everything, newest first. If the messages are put back one by one at the front of the queue, they are in order
  /// again.
  public mutating func removeAll() -> (groups: [SharedGroup], holdings: [Delivery]) {
    defer { self = MQTTSharedSubscriptions() }
    return (groups, deliveries.sorted { $0.key > $1.key }.map(\.value))
  }

  /// Combines saved messages into one claim for each group and shard.
  public static func claims(of holdings: [Delivery]) -> [(group: SharedGroup, messages: [SharedGroup.Message])] {
    var claims: [(group: SharedGroup, messages: [SharedGroup.Message])] = []
    for holding in holdings {
      if let index = claims.firstIndex(where: {
        $0.group === holding.group && $0.group.shard(of: $0.messages[0]) == $0.group.shard(of: holding.message)
          && $0.messages.count < GroupLimits.offsets
      }) {
        claims[index].messages.append(holding.message)
      } else {
        claims.append((holding.group, [holding.message]))
      }
    }
    return claims
  }
}
