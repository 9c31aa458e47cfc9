public import Core

extension MQTTChannel {
  mutating func handle(_ connect: MQTTConnect, into output: inout MQTTChannelOutput) {
    // From here on, responses must not exceed the client's maximum packet size.
    clientPacketLimit = connect.properties.maximumPacketSize ?? .max
    sendsReasons = connect.properties.requestProblemInformation ?? true
    isBridge = connect.isBridge
    if let (reason, text) = problem(connect) {
      output.actions.append(.refused(reason, text, client: connect.clientIdentifier))
      return refuse(reason, Bytes(sentence: text), serverReference: nil, into: &output)
    }
    if let will = connect.will, let (reason, text) = problem(will) {
      output.actions.append(.refused(reason, text, topic: will.topic, client: connect.clientIdentifier))
      guard connect.version != .v5 else {
        return refuse(reason, Bytes(sentence: text), serverReference: nil, into: &output)
      }
      output.actions.append(.refusedConnect(client: connect.clientIdentifier, reason, Bytes(sentence: text)))
      // This is the closest return code. Without one, the client could not even detect that it was refused.
      return refuse(.notAuthorized, nil, serverReference: nil, into: &output)
    }
    phase = .connecting(connect)
    output.actions.append(.connect(connect))
  }

  /// Returns the reason to refuse a CONNECT that no client may send.
  private func problem(_ connect: MQTTConnect) -> (MQTTReasonCode, StaticString)? {
    if let method = connect.properties.authenticationMethod, method != MQTTChannel.authenticationMethod {
      return (.badAuthenticationMethod, "The only authentication method is 'token'.")
    }
    if connect.clientIdentifier.count > MQTTChannelSettings.maximumClientIdentifierSize {
      return (.clientIdentifierNotValid, "The client identifier is too long.")
    }
    if connect.clientIdentifier.isEmpty {
      // MQTT 3.1 requires a client identifier. In 3.1.1 it can be empty with a clean session ([MQTT-3.1.3-8] of 3.1.1).
      let mayBeEmpty = connect.version == .v5 || (connect.version == .v311 && connect.isCleanStart)
      if !mayBeEmpty { return (.clientIdentifierNotValid, "A persistent session needs a client identifier.") }
    }
    return nil
  }

  private func problem(_ will: MQTTWill) -> (MQTTReasonCode, StaticString)? {
    // [MQTT-3.1.3-11].
    if Topic.validationError(will.topic.bytes) != nil {
      return (.topicNameInvalid, "The topic of the will is not valid.")
    }
    if will.properties.isPayloadText == true, !UTF8Validator.isValid(will.payload.bytes) {
      return (.payloadFormatInvalid, "The payload of the will is marked as UTF-8, but it is not valid UTF-8.")
    }
    return nil
  }

  /// Accepts the client. Sends CONNACK, and then the unfinished messages of a resumed session. Does nothing if the
  /// connection has ended.
  public mutating func accept(
    _ acceptance: MQTTConnectAcceptance, at now: RunningInstant, into output: inout MQTTChannelOutput
  ) {
    guard case .connecting(let connect) = phase else { return }
    let needsIdentifier = connect.version == .v5 && connect.clientIdentifier.isEmpty
    precondition(
      !needsIdentifier || acceptance.assignedClientIdentifier != nil,
      "an empty client identifier needs an assignedClientIdentifier")
    precondition(!connect.isCleanStart || acceptance.session == nil, "a clean start cannot resume a session")
    phase = .connected
    lastReceived = now
    if let last = connect.will { will = .some(last) }

    var ack = MQTTConnectAck(.success, isSessionPresent: acceptance.session != nil)
    negotiate(connect, acceptance, &ack.properties)
    guard send(ack, into: &output) else {
      // A client without a CONNACK is not connected, so its will must not be published.
      will = .none
      return close(into: &output)
    }
    if let session = acceptance.session { resume(session, into: &output) }
  }

  /// Determines the parameters of the connection. Adds those that differ from the defaults of the protocol to CONNACK,
  /// in the order of section 3.2.2.3.
  private mutating func negotiate(
    _ connect: MQTTConnect, _ acceptance: MQTTConnectAcceptance, _ properties: inout MQTTProperties
  ) {
    let request = connect.properties
    keepAlive = settings.keepAlive(for: connect)
    sendQuota = min(request.receiveMaximum ?? 0xffff, UInt16(settings.maximumInFlight))
    sessionExpiry = acceptance.sessionExpiry ?? settings.sessionExpiry(for: connect)
    guard connect.version == .v5 else { return }
    let requestedSessionExpiry = request.sessionExpiry ?? 0
    hasRequestedExpiry = requestedSessionExpiry != 0
    outgoingAliasLimit = UInt8(clamping: min(Int(request.topicAliasMaximum ?? 0), settings.topicAliasMaximum))

    if sessionExpiry != requestedSessionExpiry { properties.sessionExpiry = sessionExpiry }
    if settings.receiveMaximum != 0xffff { properties.receiveMaximum = UInt16(settings.receiveMaximum) }
    if settings.maximumPacketSize < MQTTChannelSettings.protocolMaximumPacketSize {
      properties.maximumPacketSize = UInt32(settings.maximumPacketSize)
    }
    if connect.clientIdentifier.isEmpty { properties.assignedClientIdentifier = acceptance.assignedClientIdentifier }
    if settings.topicAliasMaximum > 0 { properties.topicAliasMaximum = UInt16(settings.topicAliasMaximum) }
    for property in acceptance.userProperties { properties.appendUserProperty(property.name, property.value) }
    if !settings.isSharedSubscriptionAvailable { properties.sharedSubscriptionAvailable = false }
    // [MQTT-3.2.2-21].
    if keepAlive != connect.keepAlive { properties.serverKeepAlive = keepAlive }
    // [MQTT-3.1.2-28].
    if request.requestResponseInformation == true { properties.responseInformation = acceptance.responseInformation }
    // [MQTT-4.12.0-5].
    properties.authenticationMethod = request.authenticationMethod
    hasAuthenticationMethod = request.authenticationMethod != nil
  }

  private mutating func resume(_ session: MQTTSessionState, into output: inout MQTTChannelOutput) {
    active.incoming.resume(session.unreleased)
    active.outgoing.resume(session.inFlight, next: session.nextPacketIdentifier)
    active.outgoing.doubt(identifiers: session.doubtfulIdentifiers)
    // [MQTT-4.4.0-1]. PUBREL is sent immediately, PUBLISH when the caller has provided the message.
    for index in 0..<active.outgoing.count where active.outgoing[index].currentStage == .received {
      send(.release, active.outgoing[index].identifier, into: &output)
    }
    requestResends(into: &output)
  }

  /// Refuses the client. Sends CONNACK with the reason, if the protocol version has a code for it, and closes the
  /// connection. Does nothing if the connection has ended.
  public mutating func refuse(
    _ reason: MQTTReasonCode, _ text: String? = nil, serverReference: String? = nil, at now: RunningInstant,
    into output: inout MQTTChannelOutput
  ) {
    guard case .connecting = phase else { return }
    refuse(reason, Bytes.reason(text), serverReference: serverReference, into: &output)
  }

  mutating func refuse(
    _ reason: MQTTReasonCode, _ text: Bytes?, serverReference: String?, into output: inout MQTTChannelOutput
  ) {
    output.counters.count(reason)
    // CONNACK has no code for "server shutting down". For the client, "server unavailable" means the same.
    var allowedReason = reason == .serverShuttingDown ? .serverUnavailable : reason
    if !allowedReason.isFailure || !allowedReason.isAllowed(in: .connectAck) { allowedReason = .unspecifiedError }
    var ack = MQTTConnectAck(allowedReason)
    ack.properties.reasonString = text
    ack.properties.serverReference = serverReference.map { Bytes($0) }
    send(ack, into: &output)
    close(into: &output)
  }
}

/// Enhanced authentication (section 4.12), in one step: the authentication data is a token.
extension MQTTChannel {
  static let authenticationMethod = Bytes("token")

  mutating func handle(_ packet: MQTTAuthentication, into output: inout MQTTChannelOutput) {
    // [MQTT-4.12.0-7], [MQTT-4.12.1-1].
    guard hasAuthenticationMethod else {
      return fail(.protocolError, "AUTH is only allowed after a CONNECT with an authentication method.", into: &output)
    }
    guard packet.reasonCode == .reauthenticate,
      packet.properties.authenticationMethod == MQTTChannel.authenticationMethod,
      let token = packet.properties.authenticationData
    else {
      return fail(
        .protocolError, "AUTH needs the reason 0x19, the method 'token', and the new token as its data.", into: &output)
    }
    output.actions.append(.reauthenticate(token: token))
  }

  /// Confirms the client's new token. Does nothing if the connection has ended.
  public mutating func reauthenticated(into output: inout MQTTChannelOutput) {
    guard isConnected else { return }
    var packet = MQTTAuthentication(.success)
    packet.properties.authenticationMethod = MQTTChannel.authenticationMethod
    send(packet, into: &output)
  }
}

extension MQTTChannelSettings {
  /// The keep-alive that this client must use, in seconds.
  public func keepAlive(for connect: MQTTConnect) -> UInt16 {
    // Before 5.0, the server cannot announce a different keep-alive, so the client would be disconnected for using its
    // own.
    let isOverruled =
      maximumKeepAlive > 0 && connect.version == .v5
      && (connect.keepAlive == 0 || Int(connect.keepAlive) > maximumKeepAlive)
    return isOverruled ? UInt16(maximumKeepAlive) : connect.keepAlive
  }

  /// How long the session of this client is stored after the connection ends, in seconds.
  public func sessionExpiry(for connect: MQTTConnect) -> UInt32 {
    // Before 5.0, persistent sessions have no expiry, so they are stored for the maximum time.
    guard connect.version == .v5 else { return connect.isCleanStart ? 0 : sessionExpiryMaximum }
    return min(connect.properties.sessionExpiry ?? 0, sessionExpiryMaximum)
  }

  /// The maximum packet size of the protocol: one byte, four bytes of length, and the largest length that they can
  /// contain.
  static let protocolMaximumPacketSize = 5 + MQTTVariableInteger.maximum
}
