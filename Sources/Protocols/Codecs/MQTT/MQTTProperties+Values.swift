public import Core

// Accessors for all properties. Properties of one byte are 0 or 1, and therefore `Bool` here, except the maximum QoS.

extension MQTTProperties {
  /// The time in seconds after which the message expires.
  public var messageExpiry: UInt32? {
    get { number(.messageExpiry) }
    set { set(.messageExpiry, newValue.map { .number($0) }) }
  }

  /// The client's identifier for its subscriptions, 1 to 268,435,455.
  public var subscriptionIdentifier: UInt32? {
    get { number(.subscriptionIdentifier) }
    set { set(.subscriptionIdentifier, newValue.map { .number($0) }) }
  }

  /// How long a session is stored after its connection ends, in seconds. 0xFFFFFFFF means that it never expires.
  public var sessionExpiry: UInt32? {
    get { number(.sessionExpiry) }
    set { set(.sessionExpiry, newValue.map { .number($0) }) }
  }

  /// How long to wait before publishing the will, in seconds.
  public var willDelay: UInt32? {
    get { number(.willDelay) }
    set { set(.willDelay, newValue.map { .number($0) }) }
  }

  /// The maximum packet size that the sender accepts, in bytes.
  public var maximumPacketSize: UInt32? {
    get { number(.maximumPacketSize) }
    set { set(.maximumPacketSize, newValue.map { .number($0) }) }
  }

  /// The keep-alive interval in seconds that replaces the client's value.
  public var serverKeepAlive: UInt16? {
    get { number(.serverKeepAlive).map { UInt16($0) } }
    set { set(.serverKeepAlive, newValue.map { .number(UInt32($0)) }) }
  }

  /// How many unacknowledged QoS 1 and 2 messages the sender accepts.
  public var receiveMaximum: UInt16? {
    get { number(.receiveMaximum).map { UInt16($0) } }
    set { set(.receiveMaximum, newValue.map { .number(UInt32($0)) }) }
  }

  /// The maximum topic alias that the sender accepts.
  public var topicAliasMaximum: UInt16? {
    get { number(.topicAliasMaximum).map { UInt16($0) } }
    set { set(.topicAliasMaximum, newValue.map { .number(UInt32($0)) }) }
  }

  /// The number that represents the topic.
  public var topicAlias: UInt16? {
    get { number(.topicAlias).map { UInt16($0) } }
    set { set(.topicAlias, newValue.map { .number(UInt32($0)) }) }
  }

  /// Whether the payload is marked as UTF-8.
  public var isPayloadText: Bool? {
    get { number(.payloadFormat).map { $0 == 1 } }
    set { set(.payloadFormat, newValue.map { .number($0 ? 1 : 0) }) }
  }

  /// Whether the server can send reason strings and user properties in packets other than PUBLISH, CONNACK and
  /// DISCONNECT. Default: true.
  public var requestProblemInformation: Bool? {
    get { number(.requestProblemInformation).map { $0 == 1 } }
    set { set(.requestProblemInformation, newValue.map { .number($0 ? 1 : 0) }) }
  }

  /// Whether the client requests `responseInformation`.
  public var requestResponseInformation: Bool? {
    get { number(.requestResponseInformation).map { $0 == 1 } }
    set { set(.requestResponseInformation, newValue.map { .number($0 ? 1 : 0) }) }
  }

  /// Whether the server supports retained messages. Default: true.
  public var retainAvailable: Bool? {
    get { number(.retainAvailable).map { $0 == 1 } }
    set { set(.retainAvailable, newValue.map { .number($0 ? 1 : 0) }) }
  }

  /// Whether the server supports wildcards in filters. Default: true.
  public var wildcardSubscriptionAvailable: Bool? {
    get { number(.wildcardSubscriptionAvailable).map { $0 == 1 } }
    set { set(.wildcardSubscriptionAvailable, newValue.map { .number($0 ? 1 : 0) }) }
  }

  /// Whether the server supports subscription identifiers. Default: true.
  public var subscriptionIdentifierAvailable: Bool? {
    get { number(.subscriptionIdentifierAvailable).map { $0 == 1 } }
    set { set(.subscriptionIdentifierAvailable, newValue.map { .number($0 ? 1 : 0) }) }
  }

  /// Whether the server supports shared subscriptions. Default: true.
  public var sharedSubscriptionAvailable: Bool? {
    get { number(.sharedSubscriptionAvailable).map { $0 == 1 } }
    set { set(.sharedSubscriptionAvailable, newValue.map { .number($0 ? 1 : 0) }) }
  }

  /// The maximum QoS that the server supports. Default: 2.
  public var maximumQoS: MQTTQoS? {
    get { number(.maximumQoS).flatMap { MQTTQoS(rawValue: UInt8($0)) } }
    // A maximum of 2 is encoded by omitting the property.
    set { set(.maximumQoS, newValue.flatMap { $0 == .exactlyOnce ? nil : .number(UInt32($0.rawValue)) }) }
  }

  /// The content type of the payload, usually a media type.
  public var contentType: Bytes? {
    get { bytes(.contentType) }
    set { set(.contentType, newValue.map { .bytes($0) }) }
  }

  /// The topic for the response to this message.
  public var responseTopic: Bytes? {
    get { bytes(.responseTopic) }
    set { set(.responseTopic, newValue.map { .bytes($0) }) }
  }

  /// Data that the response must contain, to identify the request.
  public var correlationData: Bytes? {
    get { bytes(.correlationData) }
    set { set(.correlationData, newValue.map { .bytes($0) }) }
  }

  /// The client identifier that the server has generated.
  public var assignedClientIdentifier: Bytes? {
    get { bytes(.assignedClientIdentifier) }
    set { set(.assignedClientIdentifier, newValue.map { .bytes($0) }) }
  }

  /// The name of the enhanced authentication method.
  public var authenticationMethod: Bytes? {
    get { bytes(.authenticationMethod) }
    set { set(.authenticationMethod, newValue.map { .bytes($0) }) }
  }

  /// Data for the authentication method.
  public var authenticationData: Bytes? {
    get { bytes(.authenticationData) }
    set { set(.authenticationData, newValue.map { .bytes($0) }) }
  }

  /// The prefix for the client's response topics.
  public var responseInformation: Bytes? {
    get { bytes(.responseInformation) }
    set { set(.responseInformation, newValue.map { .bytes($0) }) }
  }

  /// Other servers that the client can use, separated by spaces.
  public var serverReference: Bytes? {
    get { bytes(.serverReference) }
    set { set(.serverReference, newValue.map { .bytes($0) }) }
  }

  /// An explanation for people, such as in a log.
  public var reasonString: Bytes? {
    get { bytes(.reasonString) }
    set { set(.reasonString, newValue.map { .bytes($0) }) }
  }

  /// Appends a user property. The order is preserved, and names can be repeated.
  public mutating func appendUserProperty(_ name: Bytes, _ value: Bytes) {
    list.append(MQTTProperty(.userProperty, .pair(name: name, value: value)))
  }

  /// Returns the value of the first user property with this name.
  public func userProperty(_ name: StaticString) -> Bytes? {
    for property in list {
      if case .pair(let key, let value) = property.value, key.bytes.isEqual(to: name) { return value }
    }
    return nil
  }

  /// The values of all user properties with this name.
  public func userProperties(named name: StaticString) -> [Bytes] {
    list.compactMap { property in
      guard case .pair(let key, let value) = property.value, key == Bytes(name.description) else { return nil }
      return value
    }
  }
}
