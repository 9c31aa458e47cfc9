import Core

/// The messages from a client that are not yet acknowledged, and the packet identifiers that are therefore in use.
///
/// ```
/// QoS 1   PUBLISH ─▶ acknowledging ─result─▶ PUBACK
/// QoS 2   PUBLISH ─▶ receiving ─result─▶ PUBREC ─▶ unreleased ─PUBREL─▶ PUBCOMP
/// ```
///
/// Acknowledgements are sent in the order of the messages, even if the results arrive in a different order
/// ([MQTT-4.6.0-2], [MQTT-4.6.0-3]).
struct MQTTIncomingMessages: ~Copyable {
  /// The value of `code` until there is a result.
  private static let unanswered: UInt8 = 0xff

  struct Entry: BitwiseCopyable {
    let identifier: UInt16
    let qos: UInt8
    /// Whether the identifier belongs to this message. False if the message was refused immediately.
    let hasIdentifier: Bool
    var code: UInt8

    var isExactlyOnce: Bool { qos == MQTTQoS.exactlyOnce.rawValue }
  }

  private var waiting = Queue<Entry>()
  private var firstNumber: UInt32 = 0
  /// The reason strings of refused messages. There are only few.
  private var reasons: [(number: UInt32, text: Bytes)] = []
  private var acknowledging = MQTTIdentifierSet()
  private var receiving = MQTTIdentifierSet()
  private(set) var unreleased = MQTTIdentifierSet()
  /// The part of `unreleased` that was received on an earlier connection. The receive maximum applies to each
  /// connection separately (section 4.9).
  private var resumed = MQTTIdentifierSet()
  /// The number of QoS 0 messages without a result.
  private(set) var qos0Count = 0
  private(set) var unansweredBytes = 0

  var unansweredCount: Int { waiting.count + qos0Count }
  /// The number of messages on this connection that count towards the receive maximum.
  var unacknowledgedCount: Int { acknowledging.count + receiving.count + unreleased.count - resumed.count }

  mutating func resume(_ identifiers: [UInt16]) {
    for identifier in identifiers {
      unreleased.insert(identifier)
      resumed.insert(identifier)
    }
  }

  func isAcknowledging(_ identifier: UInt16) -> Bool { acknowledging.contains(identifier) }
  func isReceiving(_ identifier: UInt16) -> Bool { receiving.contains(identifier) }
  func isUnreleased(_ identifier: UInt16) -> Bool { unreleased.contains(identifier) }
  func isInUse(_ identifier: UInt16) -> Bool {
    acknowledging.contains(identifier) || receiving.contains(identifier) || unreleased.contains(identifier)
  }

  /// Registers a message that is passed to the caller.
  mutating func begin(_ qos: MQTTQoS, _ identifier: UInt16, size: Int) -> MQTTTicket {
    unansweredBytes += size
    guard qos != .atMostOnce else {
      qos0Count += 1
      return MQTTTicket(kind: .qos0Message, number: 0, size: UInt32(size))
    }
    if qos == .exactlyOnce { receiving.insert(identifier) } else { acknowledging.insert(identifier) }
    return MQTTTicket(
      kind: .message, number: append(qos, identifier, true, MQTTIncomingMessages.unanswered), size: UInt32(size))
  }

  /// Registers a message that is refused immediately. Its response may have to wait for earlier ones. The packet
  /// identifier does not count as used.
  mutating func refuse(_ qos: MQTTQoS, _ identifier: UInt16, _ code: MQTTReasonCode, _ text: Bytes?) {
    let number = append(qos, identifier, false, code.rawValue)
    if let text { reasons.append((number, text)) }
  }

  private mutating func append(_ qos: MQTTQoS, _ identifier: UInt16, _ hasIdentifier: Bool, _ code: UInt8) -> UInt32 {
    waiting.append(Entry(identifier: identifier, qos: qos.rawValue, hasIdentifier: hasIdentifier, code: code))
    return firstNumber &+ UInt32(waiting.count - 1)
  }

  mutating func answer(_ ticket: MQTTTicket, _ code: MQTTReasonCode, _ text: Bytes?) {
    unansweredBytes -= Int(ticket.size)
    guard ticket.kind == .message else {
      precondition(ticket.kind == .qos0Message && qos0Count > 0, "there is no message without a result")
      qos0Count -= 1
      return
    }
    let index = Int(ticket.number &- firstNumber)
    precondition(
      index < waiting.count && waiting[index].code == MQTTIncomingMessages.unanswered,
      "each message must have exactly one result")
    waiting[index].code = code.rawValue
    if let text { reasons.append((ticket.number, text)) }
  }

  /// Removes and returns the oldest message if it has a result.
  mutating func nextAnswered() -> (entry: Entry, reason: Bytes?)? {
    guard let entry = waiting.first, entry.code != MQTTIncomingMessages.unanswered else { return nil }
    waiting.removeFirst()
    defer { firstNumber &+= 1 }
    guard !reasons.isEmpty, let index = reasons.firstIndex(where: { $0.number == firstNumber }) else {
      return (entry, nil)
    }
    return (entry, reasons.remove(at: index).text)
  }

  /// Updates the identifiers after PUBACK or PUBREC was sent.
  mutating func end(_ entry: Entry, isFailure: Bool) {
    guard entry.hasIdentifier else { return }
    if !entry.isExactlyOnce {
      acknowledging.remove(entry.identifier)
    } else if receiving.remove(entry.identifier), !isFailure {
      unreleased.insert(entry.identifier)
    }
  }

  /// Registers that an unreleased message was received again. From now on, it counts towards the receive maximum of
  /// this connection.
  mutating func markRepeated(_ identifier: UInt16) { resumed.remove(identifier) }

  /// Returns false if the identifier is unknown.
  mutating func release(_ identifier: UInt16) -> Bool {
    resumed.remove(identifier)
    return unreleased.remove(identifier)
  }
}
