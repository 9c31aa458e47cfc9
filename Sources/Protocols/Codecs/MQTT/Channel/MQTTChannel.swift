public import Core

/// The MQTT protocol of one connection, in all versions: bytes in, bytes and actions out. It has no socket, clock or
/// storage.
///
/// ```
///                    ┌──────────────── MQTTChannel ────────────────┐
///   receive ────────▶│ awaitingConnect ─▶ connecting ─▶ connected  │──▶ output.bytes      send on the socket
///   accept, refuse ─▶│                                     │       │
///   published, … ───▶│    incoming   to be acknowledged    │       │──▶ output.actions    execute in order
///   deliver, … ─────▶│    outgoing   in flight             ▼       │
///   tick, end, … ───▶│                                   closed    │
///                    └─────────────────────────────────────────────┘
/// ```
///
/// Statement numbers in comments refer to MQTT 5.0 unless they mention 3.1.1. Results that arrive after the connection
/// has closed still update the session, but send nothing.
///
/// `+Connecting` and `+Ending` make all changes of `phase`, which only moves forward. `+Publishing` handles messages
/// from the client, `+Delivering` messages to the client, and `+Subscribing` SUBSCRIBE and UNSUBSCRIBE. `+Sending`
/// encodes responses within the client's maximum packet size.
///
/// The caller answers each `MQTTTicket` once, in any order. The channel acknowledges messages in the order of their
/// arrival, and pauses while too many tickets are unanswered.
public struct MQTTChannel: ~Copyable {
  enum Phase {
    case awaitingConnect
    /// Until the caller has accepted or refused the client.
    indirect case connecting(MQTTConnect)
    case connected
    case closed
  }

  enum Will {
    case none
    // Stored separately, because few clients have a will and it would make every connection larger.
    indirect case some(MQTTWill)
  }

  private let shared: MQTTSharedSettings
  var settings: MQTTChannelSettings { _read { yield shared.value } }
  /// Nil while nothing is in progress. `active` creates it, and `releaseIdleMemory` frees it.
  var activity: MQTTChannelActivity?
  var phase = Phase.awaitingConnect
  /// When the client last sent a complete packet, or when the channel last resumed reading.
  var lastReceived: RunningInstant

  /// Set only while the client is connected. Closing clears it, so the action `will` occurs at most once.
  var will = Will.none
  // The order of the following properties avoids padding.
  var decoder: MQTTDecoder
  /// Whether the client has sent DISCONNECT.
  public internal(set) var hasReceivedDisconnect = false

  /// How long the session is stored after the connection ends, in seconds. Read it after the action `close`, because a
  /// DISCONNECT can change it.
  public internal(set) var sessionExpiry: UInt32 = 0

  // Values from CONNECT.
  var clientPacketLimit = UInt32.max
  var isBridge = false
  var clientMaximumPacketSize: Int { Int(clientPacketLimit) }
  /// The number of seconds without a packet after which the client counts as disconnected, or 0 for no limit.
  public internal(set) var keepAlive: UInt16 = 0
  /// How many QoS 1 and 2 messages to the client can be unacknowledged.
  var sendQuota: UInt16 = 0
  var outgoingAliasLimit: UInt8 = 0
  /// Whether CONNECT had a session expiry interval above 0. Only then may DISCONNECT set one.
  var hasRequestedExpiry = false
  /// False if the client has set Request Problem Information to 0.
  var sendsReasons = true
  var hasAuthenticationMethod = false

  /// The next packet identifier while there is no activity.
  var idleNextIdentifier: UInt16 = 1
  /// Why the server has ended the connection of a client that was connected.
  public internal(set) var closeReason: MQTTReasonCode?

  /// Creates a channel for a new connection.
  public init(settings: MQTTChannelSettings, at now: RunningInstant) {
    self.init(sharing: MQTTSharedSettings(settings), at: now)
  }

  public init(sharing shared: MQTTSharedSettings, at now: RunningInstant) {
    self.shared = shared
    decoder = MQTTDecoder(serverWith: MQTTLimits(maximumPacketSize: shared.value.maximumPacketSize))
    lastReceived = now
  }

  /// Raises the packet size limit for a client before 5.0. Such a client was not told the limit, and would not learn
  /// that its messages are dropped.
  public mutating func raisePacketLimit(to size: Int) {
    if size > decoder.limits.maximumPacketSize, !isVersion5 { decoder.limits = MQTTLimits(maximumPacketSize: size) }
  }

  /// The protocol version, or nil before CONNECT.
  public var version: MQTTVersion? { decoder.version }

  /// The client identifier in CONNECT, until the client is accepted or refused.
  public var requestedIdentifier: Bytes? {
    if case .connecting(let connect) = phase { connect.clientIdentifier } else { nil }
  }

  /// The will in CONNECT, until the connection ends.
  public var currentWill: MQTTWill? {
    if case .some(let will) = will { will } else if case .connecting(let connect) = phase { connect.will } else { nil }
  }

  public var isConnected: Bool {
    if case .connected = phase { true } else { false }
  }

  public var isClosed: Bool {
    if case .closed = phase { true } else { false }
  }

  var isVersion5: Bool { decoder.version == .v5 }

  /// Whether the channel processes no packets until the caller has answered some of the actions. Stop reading in this
  /// state. Afterwards, pass the remaining bytes to `receive` again.
  public var isPaused: Bool {
    switch phase {
    case .awaitingConnect, .closed: false
    case .connecting: true
    case .connected:
      activity?.exceeds(
        messages: settings.maximumUnansweredMessages, bytes: settings.maximumUnansweredBytes,
        requests: settings.maximumUnansweredRequests) ?? false
    }
  }

  /// Whether packets are waiting for the results of earlier ones. If so, `deadline` is affected.
  public var hasWaitingActions: Bool { activity?.order.deadline != nil }

  /// When to call `tick`: when the client has been silent for too long, or when a waiting packet must not wait any
  /// longer. Do not call `tick` while you have stopped reading for other reasons.
  public var deadline: RunningInstant? {
    guard let activity else { return inactivityDeadline }
    return [inactivityDeadline, activity.order.deadline, isClosed ? nil : activity.closesAt].compactMap { $0 }.min()
  }

  /// Whether a limit has refused a message from a client before 5.0. If so, `deadline` is affected.
  ///
  /// Such a client cannot be told about the refusal, and resends a message only on a new connection. If the channel
  /// closed immediately, the client would be refused again before it could receive anything. The connection therefore
  /// stays open for as long as the client has to wait. Meanwhile the channel ignores the client's QoS 1 and 2 messages,
  /// which the client resends in order after reconnecting.
  public var waitsForLimit: Bool { activity?.closesAt != nil }

  /// The end of the connect timeout, or of 1.5 times the keep-alive ([MQTT-3.1.2-22]).
  var inactivityDeadline: RunningInstant? {
    switch phase {
    case .awaitingConnect: lastReceived + settings.connectTimeout
    // While the channel is paused, the client cannot prove that it is alive.
    case .connected: keepAlive == 0 || isPaused ? nil : lastReceived + .milliseconds(Int(keepAlive) * 1500)
    case .connecting, .closed: nil
    }
  }

  /// Processes `input` and returns the number of consumed bytes. Pass the remaining bytes again: together with new
  /// ones, or, if the channel is paused, after answering actions.
  public mutating func receive(_ input: RawSpan, at now: RunningInstant, into output: inout MQTTChannelOutput) -> Int {
    var offset = 0
    while !isPaused {
      guard !isClosed else { return input.byteCount }
      switch decoder.next(input, &offset) {
      case .needMore:
        if decoder.isSkipping { lastReceived = now }
        return offset
      case .tooLarge(let qos, let identifier):
        lastReceived = now
        output.counters.packetsReceived += 1
        drop(
          qos, identifier, .packetTooLarge, "The message is larger than --max-message.", topic: Bytes(), into: &output)
      case .packet(let packet):
        lastReceived = now
        output.counters.packetsReceived += 1
        handle(packet, of: input, into: &output)
      case .failed(let failure):
        fail(failure, into: &output)
        return input.byteCount
      case .finished: return input.byteCount
      }
    }
    return offset
  }

  private mutating func handle(_ packet: MQTTPacket, of input: RawSpan, into output: inout MQTTChannelOutput) {
    switch packet {
    case .publish(let publish): handle(publish, of: input, into: &output)
    case .deliveryAck(let ack): handle(ack, into: &output)
    case .pingRequest: send(.pingResponse, into: &output)
    case .subscribe(let packet): handle(packet, into: &output)
    case .unsubscribe(let packet): handle(packet, into: &output)
    case .connect(let connect): handle(connect, into: &output)
    case .disconnect(let disconnect): handle(disconnect, into: &output)
    case .authentication(let packet): handle(packet, into: &output)
    case .connectAck, .subscribeAck, .unsubscribeAck, .pingResponse:
      preconditionFailure("the decoder must reject packets that only servers send")
    }
  }

  /// Restarts the keep-alive after a pause, because the client could not be heard during it.
  mutating func restartKeepAlive(_ wasPaused: Bool, at now: RunningInstant) {
    if wasPaused, !isPaused { lastReceived = now }
  }

  // The state to store, so that another connection can resume the session. Each property is O(n).

  /// The packet identifiers of accepted QoS 2 messages that the client has not released, in ascending order.
  public var unreleasedIdentifiers: [UInt16] { activity?.incoming.unreleased.sorted ?? [] }

  public var nextPacketIdentifier: UInt16 { activity?.outgoing.nextIdentifier ?? idleNextIdentifier }

  public var doubtfulIdentifiers: UInt16 { activity?.outgoing.doubtfulIdentifiers ?? 0 }

  /// The unacknowledged messages, in the order in which they were sent.
  public var messagesInFlight: [MQTTSessionState.InFlight] {
    guard let outgoing = activity?.outgoing else { return [] }
    return (0..<outgoing.count).map { index in
      let entry = outgoing[index]
      return MQTTSessionState.InFlight(
        packetIdentifier: entry.identifier, token: entry.token, qos: entry.isExactlyOnce ? .exactlyOnce : .atLeastOnce,
        isReceived: entry.currentStage == .received)
    }
  }
}
