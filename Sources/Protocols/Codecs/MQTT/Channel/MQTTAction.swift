public import Core

/// What the caller must do, in this order.
public enum MQTTAction: Sendable {
  /// Authenticate the client and find its session. Answer with `accept` or `refuse`. The channel processes no further
  /// packets before that.
  indirect case connect(MQTTConnect)
  /// The client has sent a new token with AUTH. Answer with `reauthenticated`, or with `end`. Other packets continue
  /// meanwhile.
  case reauthenticate(token: Bytes)
  /// Publish a message. Answer with `published`, for every QoS.
  ///
  /// For QoS 2 in a persistent session, store the packet identifier as unreleased together with the message.
  /// `.accepted` means that both are stored.
  case publish(MQTTPublishRequest)
  /// QoS 2: the client has released a packet identifier. In a persistent session, delete it before you send the bytes
  /// of this call. Otherwise a resumed session could take the client's next message with this identifier for the old
  /// one.
  case release(packetIdentifier: UInt16)
  /// Subscribe. Answer with `subscribed`.
  case subscribe(MQTTSubscribeRequest)
  /// Unsubscribe. Answer with `unsubscribed`.
  case unsubscribe(MQTTUnsubscribeRequest)
  /// A QoS 1 or 2 message is complete. Within one QoS, clients acknowledge messages in the order in which they were
  /// sent.
  case acknowledged(token: UInt64)
  /// QoS 2: the client has received the message, and it must not be sent again. In a persistent session, store this
  /// before you send the bytes of this call.
  case received(token: UInt64)
  /// Send a message of a resumed session again, because the client may not have received it. Answer with `redeliver`,
  /// in the order of these actions, or with `abandon` if the message no longer exists.
  case resend(token: UInt64, packetIdentifier: UInt16, qos: MQTTQoS)
  /// A message was acknowledged but is not published, because the client's protocol version has no way to report the
  /// refusal.
  indirect case dropped(MQTTReasonCode, Bytes?)
  /// A CONNECT was refused. The client receives at most a return code, so log the reason.
  indirect case refusedConnect(client: Bytes, MQTTReasonCode, Bytes?)
  /// The channel itself has refused something, and has told the client as far as its protocol version allows. Record
  /// it. `client` is the identifier in a refused CONNECT.
  indirect case refused(MQTTReasonCode, StaticString, topic: Bytes = Bytes(), client: Bytes? = nil)
  /// Publish the will after `delay` seconds, unless the session is resumed before. Reported at most once.
  indirect case will(MQTTWill, delay: UInt32)
  /// Close the connection after the preceding bytes are sent.
  case close
}

/// A SUBSCRIBE packet, reduced to the subscriptions that the caller must decide on.
public struct MQTTSubscribeRequest: Sendable {
  public let ticket: MQTTTicket
  /// The subscriptions that can be granted: the filter is valid, and the QoS is not above the maximum. The caller
  /// returns one reason code for each.
  public let subscriptions: [MQTTSubscription]
  /// The client's subscription identifier, or nil if there is none.
  public let identifier: UInt32?
  /// The properties as received, including user properties.
  public let properties: MQTTProperties
}

/// An UNSUBSCRIBE packet, reduced to the filters that the caller must decide on.
public struct MQTTUnsubscribeRequest: Sendable {
  public let ticket: MQTTTicket
  /// The valid filters. The caller returns one reason code for each.
  public let filters: [Bytes]
  /// The properties as received.
  public let properties: MQTTProperties
}

/// The output of channels. Each event loop has one value, which is emptied after every call and reused.
///
/// Send the bytes on the connection in their order. In a persistent session, first store the changes in the actions
/// `received` and `release`.
public struct MQTTChannelOutput: ~Copyable, Sendable {
  public var bytes = ByteBuffer()
  public var actions: [MQTTAction] = []
  /// The counters of all channels that use this output. `removeAll` does not reset them.
  public var counters = MQTTChannelCounters()

  public init() {}

  /// Removes bytes and actions, but keeps the memory.
  public mutating func removeAll() {
    bytes.removeAll()
    actions.removeAll(keepingCapacity: true)
  }
}

/// Counters of all channels of one output.
public struct MQTTChannelCounters: Sendable {
  /// Received packets of all types.
  public var packetsReceived = 0
  /// Sent packets of all types except PUBLISH, which the caller can send without the channel.
  public var responsesSent = 0
  private var reasons = [Int](repeating: 0, count: 256)
  /// Messages that were not sent because they exceed the client's maximum packet size ([MQTT-3.1.2-25]).
  public var deliveriesTooLarge = 0
  /// Responses that were not sent because they exceed the client's maximum packet size, even without optional fields
  /// ([MQTT-3.1.2-24]).
  public var responsesTooLarge = 0
  /// Acknowledgements for messages that were never sent or are already complete.
  public var unknownAcknowledgements = 0
  /// Messages that were acknowledged but not published, because their clients' protocol version has no way to report
  /// the refusal.
  public var messagesDropped = 0
  /// Connections that were closed because the client violated the protocol: malformed or forbidden packets, or exceeded
  /// limits.
  public var violations = 0
  /// Connections that were closed because no CONNECT arrived in time.
  public var connectTimeouts = 0
  /// Connections that were closed because the first packet was not a CONNECT.
  public var missingConnects = 0

  public init() {}

  /// How often something was refused with `reason`, for all protocol versions.
  public subscript(reason: MQTTReasonCode) -> Int { reasons[Int(reason.rawValue)] }

  mutating func count(_ reason: MQTTReasonCode) { reasons[Int(reason.rawValue)] += 1 }
}
