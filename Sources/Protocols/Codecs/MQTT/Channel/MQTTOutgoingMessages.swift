import Core

/// The unacknowledged QoS 1 and 2 messages to a client, in the order in which they were sent.
///
/// ```
/// resumed ─▶ unsent ─resend─▶ requested ─redeliver─▶ sent ─PUBACK or PUBCOMP─▶ removed
/// new ────────────────────────deliver───────────────▶ sent ─PUBREC─▶ received ─▶ removed
/// ```
struct MQTTOutgoingMessages {
  enum Stage: UInt8 {
    /// Part of a resumed session, and not yet requested from the caller.
    case unsent
    /// Requested from the caller.
    case requested
    case sent
    /// PUBREL was sent.
    case received

    var isWaitingToBeResent: Bool { self == .unsent || self == .requested }
  }

  struct Entry: BitwiseCopyable {
    let token: UInt64
    let identifier: UInt16
    let qos: UInt8
    var stage: UInt8
    /// Whether the message counts towards the client's receive maximum, because it was sent on this connection (section
    /// 4.9).
    var countsTowardsQuota: Bool

    var isExactlyOnce: Bool { qos == MQTTQoS.exactlyOnce.rawValue }
    var currentStage: Stage {
      get { Stage(rawValue: stage)! }
      set { stage = newValue.rawValue }
    }
  }

  private var ring = Queue<Entry>()
  private var identifiers = MQTTIdentifierSet()
  private var next: UInt16 = 1
  /// See `MQTTSessionState.doubtfulIdentifiers`.
  private(set) var doubtfulIdentifiers: UInt16 = 0
  /// Whether this connection began with doubtful identifiers, so that a PUBCOMP can answer their PUBREL.
  private(set) var releasesAhead = false
  private var maximumInFlight = 0
  private var quota = 0
  /// The number of messages to send again. All of them are at or after `resendFrom`, and those before `requestFrom` are
  /// already requested.
  private var resendCount = 0
  private var resendFrom = 0
  private var requestFrom = 0

  var count: Int { ring.count }
  var nextIdentifier: UInt16 { next }
  subscript(index: Int) -> Entry { ring[index] }

  /// Starts a connection. `quota` is the client's receive maximum, `most` is the limit of this side.
  mutating func begin(quota: Int, most: Int) {
    self.quota = min(quota, most)
    self.maximumInFlight = most
  }

  mutating func resume(_ messages: [MQTTSessionState.InFlight], next: UInt16) {
    self.next = max(next, 1)
    for message in messages {
      let isReceived = message.isReceived && message.qos == .exactlyOnce
      let stage: Stage = isReceived ? .received : .unsent
      precondition(identifiers.insert(message.packetIdentifier), "packet identifiers in flight must be unique")
      ring.append(
        Entry(
          token: message.token, identifier: message.packetIdentifier, qos: message.qos.rawValue, stage: stage.rawValue,
          countsTowardsQuota: false)
      )
      if !isReceived { resendCount += 1 }
    }
  }

  mutating func doubt(identifiers count: UInt16) {
    doubtfulIdentifiers = count
    releasesAhead = count > 0
  }

  /// How many more messages can be sent. 0 while old messages have to be sent again, to preserve the order
  /// ([MQTT-4.6.0-1]).
  var window: Int { resendCount > 0 ? 0 : max(0, min(quota, maximumInFlight - ring.count)) }

  /// The packet identifier for the next message. There is always a free one unless the window is full.
  mutating func freeIdentifier() -> UInt16 {
    while identifiers.contains(next) { advance() }
    return next
  }

  private mutating func advance() {
    next = next == 0xffff ? 1 : next + 1
    if doubtfulIdentifiers > 0 { doubtfulIdentifiers -= 1 }
  }

  /// Registers a message that was sent with `freeIdentifier`.
  mutating func send(_ qos: MQTTQoS, token: UInt64) {
    identifiers.insert(next)
    ring.append(
      Entry(token: token, identifier: next, qos: qos.rawValue, stage: Stage.sent.rawValue, countsTowardsQuota: true))
    quota -= 1
    advance()
  }

  /// Returns the next message to request from the caller, if the client's receive maximum allows it.
  mutating func nextToResend() -> Entry? {
    guard resendCount > 0, quota > 0 else { return nil }
    while requestFrom < ring.count {
      var entry = ring[requestFrom]
      if entry.currentStage == .unsent {
        entry.currentStage = .requested
        entry.countsTowardsQuota = true
        ring[requestFrom] = entry
        quota -= 1
        return entry
      }
      requestFrom += 1
    }
    return nil
  }

  /// Finds a requested message. Also returns whether it is the next one to send again. Returns nil if it has been
  /// completed in the meantime. O(1) for the next message.
  mutating func findRequested(_ token: UInt64) -> (index: Int, isNext: Bool)? {
    guard resendCount > 0 else { return nil }
    while !ring[resendFrom].currentStage.isWaitingToBeResent { resendFrom += 1 }
    for index in resendFrom..<ring.count where ring[index].currentStage == .requested {
      if ring[index].token == token { return (index, index == resendFrom) }
    }
    return nil
  }

  func index(of identifier: UInt16) -> Int? {
    guard identifiers.contains(identifier), let first = ring.first else { return nil }
    // Identifiers are in ascending order, but some are missing. The message is therefore at this index or before it.
    let estimate = min(Int(identifier &- first.identifier), ring.count - 1)
    for index in stride(from: estimate, through: 0, by: -1) where ring[index].identifier == identifier { return index }
    for index in estimate..<ring.count where ring[index].identifier == identifier { return index }
    preconditionFailure("an identifier in use must belong to a message")
  }

  mutating func set(_ stage: Stage, at index: Int) {
    if ring[index].currentStage.isWaitingToBeResent, !stage.isWaitingToBeResent { resendCount -= 1 }
    ring[index].currentStage = stage
  }

  /// Removes a completed message.
  mutating func remove(at index: Int) {
    let entry = ring[index]
    if entry.currentStage.isWaitingToBeResent { resendCount -= 1 }
    if entry.countsTowardsQuota { quota += 1 }
    identifiers.remove(entry.identifier)
    ring.remove(at: index)
    if index < resendFrom { resendFrom -= 1 }
    if index < requestFrom { requestFrom -= 1 }
  }
}
