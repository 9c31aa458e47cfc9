/// A protocol error of the peer, which ends the connection.
///
/// In 5.0, send a DISCONNECT with `reasonCode` (or a CONNACK, if none was sent yet) and close the connection. In
/// earlier versions, only close it, except for an unsupported version.
///
/// Statement numbers refer to MQTT 5.0 unless they mention 3.1.1.
public enum MQTTDecodeError: UInt8, Error, CaseIterable, Sendable {
  // Malformed, 0x81
  /// Type 0, or AUTH before 5.0.
  case reservedPacketType
  /// [MQTT-2.1.3-1], [MQTT-3.6.1-1], [MQTT-3.8.1-1], [MQTT-3.10.1-1], [MQTT-3.14.1-1], [MQTT-3.15.1-1].
  case reservedFlags
  /// A variable integer with more than four bytes (section 1.5.5).
  case lengthTooLong
  /// [MQTT-1.5.5-1]. Accepted in 3.1.1, which has no such rule.
  case variableIntegerNotMinimal
  /// A field extends beyond the end of its packet or its properties.
  case truncated
  case trailingBytes
  /// [MQTT-1.5.4-1].
  case textNotUTF8
  /// [MQTT-1.5.4-2].
  case textHasNull
  case unknownProperty
  /// Section 2.2.2.2.
  case propertyNotAllowed
  /// [MQTT-3.3.1-4].
  case publishQoSThree
  /// [MQTT-3.3.1-2].
  case duplicateWithoutQoS
  /// [MQTT-3.1.2-3].
  case connectReservedFlag
  /// [MQTT-3.1.2-12].
  case willQoSThree
  /// [MQTT-3.1.2-11], [MQTT-3.1.2-13].
  case willFlagsWithoutWill
  /// [MQTT-3.1.2-22] of 3.1.1; 5.0 allows it.
  case passwordWithoutUserName
  /// [MQTT-3.8.3-5], [MQTT-3-8.3-4] of 3.1.1.
  case subscriptionReservedBits
  /// [MQTT-3.2.2-1].
  case connectAckReservedFlags
  // Protocol errors, 0x82
  /// [MQTT-3.1.0-1].
  case connectExpected
  /// [MQTT-3.1.0-2].
  case secondConnect
  /// Table 2-1.
  case wrongDirection
  /// [MQTT-2.2.1-3], [MQTT-2.2.1-4].
  case packetIdentifierZero
  case repeatedProperty
  case propertyOutOfRange
  /// [MQTT-3.3.2-14].
  case responseTopicInvalid
  /// A message has neither a topic nor a topic alias (section 3.3.2.1).
  case topicMissing
  /// [MQTT-3.3.4-6].
  case subscriptionIdentifierFromClient
  /// [MQTT-3.14.2-2].
  case sessionExpiryFromServer
  /// [MQTT-3.8.3-2].
  case nothingToSubscribe
  /// [MQTT-3.10.3-2].
  case nothingToUnsubscribe
  case nothingAcknowledged
  /// Section 3.8.3.1.
  case subscriptionQoSThree
  /// Section 3.8.3.1.
  case retainHandlingThree
  /// [MQTT-3.2.2-8], [MQTT-3.4.2-1], [MQTT-3.5.2-1], [MQTT-3.6.2-1], [MQTT-3.7.2-1], [MQTT-3.9.3-2], [MQTT-3.11.3-2],
  /// [MQTT-3.14.2-1], [MQTT-3.15.2-1].
  case reasonCodeNotAllowed
  /// [MQTT-3.2.2-6].
  case sessionPresentInRefusal
  /// Section 3.1.2.11.10.
  case authenticationDataWithoutMethod
  /// Section 3.15.2.2.2.
  case authenticationMethodMissing
  // Errors with their own reason codes
  /// [MQTT-3.1.2-1].
  case unknownProtocolName
  /// [MQTT-3.1.2-2].
  case unsupportedVersion
  /// [MQTT-3.3.2-8].
  case topicAliasZero
  case packetTooLarge
  case tooManyFilters
  case tooManyUserProperties

  /// The reason code for DISCONNECT or CONNACK in 5.0.
  public var reasonCode: MQTTReasonCode {
    switch self {
    case .unknownProtocolName, .unsupportedVersion: .unsupportedProtocolVersion
    case .topicAliasZero: .topicAliasInvalid
    case .packetTooLarge: .packetTooLarge
    case .tooManyFilters, .tooManyUserProperties: .quotaExceeded
    default: rawValue < MQTTDecodeError.connectExpected.rawValue ? .malformedPacket : .protocolError
    }
  }

  /// An explanation for the reason string and the log.
  public var explanation: StaticString {
    switch self {
    case .reservedPacketType: "The packet type is reserved."
    case .reservedFlags: "The flags are not valid for this packet type."
    case .lengthTooLong: "A length has more than four bytes."
    case .variableIntegerNotMinimal: "A number is not in its shortest form."
    case .truncated: "A field extends beyond the end of the packet."
    case .trailingBytes: "Bytes follow the last field of the packet."
    case .textNotUTF8: "A text is not valid UTF-8."
    case .textHasNull: "A text contains a null character."
    case .unknownProperty: "The packet contains an unknown property."
    case .propertyNotAllowed: "The packet contains a property that is not allowed in it."
    case .publishQoSThree: "A message has QoS 3."
    case .duplicateWithoutQoS: "A message with QoS 0 has the DUP flag."
    case .connectReservedFlag: "The reserved flag of CONNECT is set."
    case .willQoSThree: "The will has QoS 3."
    case .willFlagsWithoutWill: "CONNECT has will flags, but no will."
    case .passwordWithoutUserName: "CONNECT has a password, but no user name."
    case .subscriptionReservedBits: "Reserved bits of a subscription are set."
    case .connectAckReservedFlags: "Reserved flags of CONNACK are set."
    case .connectExpected: "The first packet of a connection is not CONNECT."
    case .secondConnect: "CONNECT was sent twice."
    case .wrongDirection: "Only the other side can send this packet type."
    case .packetIdentifierZero: "The packet identifier is 0."
    case .repeatedProperty: "A property occurs more than once."
    case .propertyOutOfRange: "A property has an invalid value."
    case .responseTopicInvalid: "The response topic is empty or contains a wildcard."
    case .topicMissing: "A message has neither a topic nor a topic alias."
    case .subscriptionIdentifierFromClient: "A message from a client has a subscription identifier."
    case .sessionExpiryFromServer: "A DISCONNECT from a server has a session expiry interval."
    case .nothingToSubscribe: "SUBSCRIBE has no filter."
    case .nothingToUnsubscribe: "UNSUBSCRIBE has no filter."
    case .nothingAcknowledged: "An acknowledgement has no reason code."
    case .subscriptionQoSThree: "A subscription has QoS 3."
    case .retainHandlingThree: "A subscription has retain handling 3."
    case .reasonCodeNotAllowed: "The reason code is not allowed in this packet."
    case .sessionPresentInRefusal: "CONNACK refuses the connection, but has the flag Session Present."
    case .authenticationDataWithoutMethod: "CONNECT has authentication data, but no authentication method."
    case .authenticationMethodMissing: "AUTH has no authentication method."
    case .unknownProtocolName: "The protocol name is neither MQTT nor MQIsdp."
    case .unsupportedVersion: "Only MQTT 3.1, 3.1.1 and 5.0 are supported."
    case .topicAliasZero: "The topic alias is 0."
    case .packetTooLarge: "The packet is larger than the maximum packet size."
    case .tooManyFilters: "The packet has too many filters."
    case .tooManyUserProperties: "The packet has too many user properties."
    }
  }
}
