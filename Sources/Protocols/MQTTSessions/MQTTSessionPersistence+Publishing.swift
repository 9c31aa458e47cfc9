public import Core
public import MQTT
public import ShardAPI

/// QoS 2 messages from the client. They have numbers by which a repeated message is recognised, even on another edge.
extension MQTTSessionPersistence {
  /// What to do with a message from the client.
  public enum PublishDecision: Equatable {
    /// Send it to its shard. The number is nil unless the message has QoS 2.
    case forward(number: UInt64?)
    /// Hold it until a save is complete.
    case hold(needsSave: Bool)
  }

  /// Whether `handlePublish` has anything to decide for a message.
  public func mayHold(_ qos: MQTTQoS) -> Bool { isDurable && (qos == .exactlyOnce || hasHeldPublishes) }

  /// Whether the client repeats a QoS 2 message that may already be stored.
  public func isRepeated(_ request: MQTTPublishRequest) -> Bool {
    request.qos == .exactlyOnce && numbers[request.packetIdentifier] != nil
  }

  /// Handles a message from a client whose session is stored.
  public func handlePublish(_ request: MQTTPublishRequest) -> PublishDecision {
    let (number, isNew) = number(request)
    guard isNew || hasHeldPublishes else { return .forward(number: number) }
    hold(HeldPublish(request: request, number: number, awaitsSave: isNew))
    return .hold(needsSave: isNew)
  }

  private func number(_ request: MQTTPublishRequest) -> (number: UInt64?, isNew: Bool) {
    guard request.qos == .exactlyOnce else { return (nil, false) }
    if let known = numbers[request.packetIdentifier] { return (known, false) }
    lastNumber += 1
    numbers[request.packetIdentifier] = lastNumber
    return (lastNumber, true)
  }

  /// The idempotency key of the client's message with this number.
  public func idempotencyKey(_ number: UInt64) -> Bytes { Bytes("\(identity.hexadecimal)\(number.hexadecimal)") }

  /// Handles a QoS 2 message that a shard has refused. If the message is certainly not stored, this removes its number
  /// and returns true. The client will use the packet identifier for another message, so the session must be saved
  /// before the client receives the refusal.
  ///
  /// Otherwise the client must not receive the refusal. The number remains, and the client must send the message again
  /// over another connection.
  public func forgetNumber(_ packetIdentifier: UInt16, refused refusal: ShardError, in version: MQTTVersion?) -> Bool {
    // Before MQTT 5 a message cannot be refused, and the client sends it again in any case.
    guard version == .v5, !possiblyPublished.contains(packetIdentifier) else { return false }
    switch refusal {
    case .unknownOutcome, .journalFailed: return false
    default:
      numbers[packetIdentifier] = nil
      return true
    }
  }

  /// Removes the number of a QoS 2 message that the client has released. The session must then be saved.
  public func release(_ packetIdentifier: UInt16) {
    numbers[packetIdentifier] = nil
    possiblyPublished.remove(packetIdentifier)
  }
}

extension MQTTAction {
  /// Whether the action changes state that must be saved before the client learns about the action.
  public func requiresSave(in persistence: MQTTSessionPersistence?) -> Bool {
    switch self {
    case .received: true
    case .release(let identifier): persistence?.numbers[identifier] != nil
    default: false
    }
  }
}
