/// The 27 properties of MQTT 5.0 (table 2-4).
public enum MQTTPropertyIdentifier: UInt8, CaseIterable, Sendable {
  case payloadFormat = 1
  case messageExpiry = 2
  case contentType = 3
  case responseTopic = 8
  case correlationData = 9
  case subscriptionIdentifier = 11
  case sessionExpiry = 17
  case assignedClientIdentifier = 18
  case serverKeepAlive = 19
  case authenticationMethod = 21
  case authenticationData = 22
  case requestProblemInformation = 23
  case willDelay = 24
  case requestResponseInformation = 25
  case responseInformation = 26
  case serverReference = 28
  case reasonString = 31
  case receiveMaximum = 33
  case topicAliasMaximum = 34
  case topicAlias = 35
  case maximumQoS = 36
  case retainAvailable = 37
  case userProperty = 38
  case maximumPacketSize = 39
  case wildcardSubscriptionAvailable = 40
  case subscriptionIdentifierAvailable = 41
  case sharedSubscriptionAvailable = 42

  /// The encoding of a property's value.
  public enum Form: Sendable {
    /// One byte with the value 0 or 1. All properties of one byte have this form.
    case bit
    case two
    case four
    case variable
    case text
    case binary
    case pair
  }

  public var form: Form {
    switch self {
    case .payloadFormat, .requestProblemInformation, .requestResponseInformation, .maximumQoS, .retainAvailable,
      .wildcardSubscriptionAvailable, .subscriptionIdentifierAvailable, .sharedSubscriptionAvailable:
      .bit
    case .serverKeepAlive, .receiveMaximum, .topicAliasMaximum, .topicAlias: .two
    case .messageExpiry, .sessionExpiry, .willDelay, .maximumPacketSize: .four
    case .subscriptionIdentifier: .variable
    case .contentType, .responseTopic, .assignedClientIdentifier, .authenticationMethod, .responseInformation,
      .serverReference, .reasonString:
      .text
    case .correlationData, .authenticationData: .binary
    case .userProperty: .pair
    }
  }

  /// The packets in which the property is allowed.
  public var allowedLocations: MQTTPropertyLocations {
    switch self {
    case .payloadFormat, .messageExpiry, .contentType, .responseTopic, .correlationData: [.publish, .will]
    case .willDelay: .will
    case .topicAlias: .publish
    case .subscriptionIdentifier: [.publish, .subscribe]
    case .sessionExpiry: [.connect, .connectAck, .disconnect]
    case .receiveMaximum, .topicAliasMaximum, .maximumPacketSize: [.connect, .connectAck]
    case .requestProblemInformation, .requestResponseInformation: .connect
    case .assignedClientIdentifier, .serverKeepAlive, .responseInformation, .maximumQoS, .retainAvailable,
      .wildcardSubscriptionAvailable, .subscriptionIdentifierAvailable, .sharedSubscriptionAvailable:
      .connectAck
    case .authenticationMethod, .authenticationData: [.connect, .connectAck, .authentication]
    case .serverReference: [.connectAck, .disconnect]
    case .reasonString:
      [
        .connectAck, .publishAck, .publishReceived, .publishRelease, .publishComplete, .subscribeAck, .unsubscribeAck,
        .disconnect,
        .authentication,
      ]
    case .userProperty: .all
    }
  }
}

/// The packets that can contain properties, and the will in a CONNECT.
public struct MQTTPropertyLocations: OptionSet, Sendable {
  public let rawValue: UInt16
  public init(rawValue: UInt16) { self.rawValue = rawValue }

  public init(_ type: MQTTPacketType) { rawValue = 1 << UInt16(type.rawValue) }

  public static let will = MQTTPropertyLocations(rawValue: 1)
  public static let connect = MQTTPropertyLocations(.connect)
  public static let connectAck = MQTTPropertyLocations(.connectAck)
  public static let publish = MQTTPropertyLocations(.publish)
  public static let publishAck = MQTTPropertyLocations(.publishAck)
  public static let publishReceived = MQTTPropertyLocations(.publishReceived)
  public static let publishRelease = MQTTPropertyLocations(.publishRelease)
  public static let publishComplete = MQTTPropertyLocations(.publishComplete)
  public static let subscribe = MQTTPropertyLocations(.subscribe)
  public static let subscribeAck = MQTTPropertyLocations(.subscribeAck)
  public static let unsubscribe = MQTTPropertyLocations(.unsubscribe)
  public static let unsubscribeAck = MQTTPropertyLocations(.unsubscribeAck)
  public static let disconnect = MQTTPropertyLocations(.disconnect)
  public static let authentication = MQTTPropertyLocations(.authentication)

  /// All packets that can contain properties.
  public static let all: MQTTPropertyLocations = [
    .will, .connect, .connectAck, .publish, .publishAck, .publishReceived, .publishRelease, .publishComplete,
    .subscribe, .subscribeAck,
    .unsubscribe, .unsubscribeAck, .disconnect, .authentication,
  ]
}
