internal import Core

// Messages to clients.

extension MQTTChannel {
  /// How many more QoS 1 and 2 messages can be sent now. The client's receive maximum and the settings limit this
  /// number. It is 0 while messages of a resumed session have to be sent again ([MQTT-3.3.4-9], [MQTT-4.6.0-1]).
  public var window: Int { isConnected ? activity?.outgoing.window ?? Int(sendQuota) : 0 }

  /// The number of QoS 1 and 2 messages that the client has not acknowledged.
  public var inFlightCount: Int { activity?.outgoing.count ?? 0 }

  /// Whether QoS 0 messages should be sent with `deliver` too, because a topic alias makes them smaller.
  public var usesTopicAliases: Bool { outgoingAliasLimit > 0 }

  /// The client's maximum packet size in bytes, for callers that send QoS 0 messages without the channel.
  public var maximumDeliverySize: Int { clientMaximumPacketSize }

  /// Sends one message. `rendering` describes the encoded message at the start of `bytes`, which must have this
  /// channel's version.
  public mutating func deliver(
    _ delivery: MQTTDelivery, _ rendering: MQTTPublishRendering, of bytes: RawSpan, into output: inout MQTTChannelOutput
  ) -> MQTTDeliveryOutcome {
    let outcome = deliverHead(delivery, rendering, of: bytes, into: &output)
    if outcome == .sent { output.bytes.append(bytes.extracting(rendering.rest)) }
    return outcome
  }

  /// Sends only the head of a message. The caller sends `rendering.rest` after it, without a copy.
  public mutating func deliverHead(
    _ delivery: MQTTDelivery, _ rendering: MQTTPublishRendering, of bytes: RawSpan, into output: inout MQTTChannelOutput
  ) -> MQTTDeliveryOutcome {
    guard isConnected else { return .notConnected }
    var head = MQTTPublishHead(qos: delivery.qos, isRetained: delivery.isRetained)
    if delivery.qos != .atMostOnce {
      guard active.outgoing.window > 0 else { return .windowFull }
      head.packetIdentifier = active.outgoing.freeIdentifier()
      if active.outgoing.doubtfulIdentifiers > 0 { send(.release, head.packetIdentifier, into: &output) }
    }
    guard append(&head, delivery, rendering, of: bytes, into: &output) else { return .tooLarge }
    if delivery.qos != .atMostOnce { active.outgoing.send(delivery.qos, token: delivery.token) }
    return .sent
  }

  /// Sends a message again that the action `resend` requested. Call it in the order of these actions, with the token in
  /// `delivery`. Sends nothing if the client has acknowledged the message in the meantime.
  public mutating func redeliver(
    _ delivery: MQTTDelivery, _ rendering: MQTTPublishRendering, of bytes: RawSpan, into output: inout MQTTChannelOutput
  ) -> MQTTDeliveryOutcome {
    guard isConnected else { return .notConnected }
    guard let (index, isNext) = active.outgoing.findRequested(delivery.token) else { return .sent }
    precondition(isNext, "messages must be sent again in the order of the resend actions")
    let entry = active.outgoing[index]
    var head = MQTTPublishHead(
      qos: entry.isExactlyOnce ? .exactlyOnce : .atLeastOnce, isDuplicate: true, isRetained: delivery.isRetained,
      packetIdentifier: entry.identifier)
    guard append(&head, delivery, rendering, of: bytes, into: &output) else {
      active.outgoing.remove(at: index)
      requestResends(into: &output)
      return .tooLarge
    }
    output.bytes.append(bytes.extracting(rendering.rest))
    active.outgoing.set(.sent, at: index)
    return .sent
  }

  /// Removes a message that `resend` requested but that no longer exists.
  public mutating func abandon(_ token: UInt64, into output: inout MQTTChannelOutput) {
    guard let (index, _) = activity?.outgoing.findRequested(token) else { return }
    active.outgoing.remove(at: index)
    if isConnected { requestResends(into: &output) }
  }

  mutating func requestResends(into output: inout MQTTChannelOutput) {
    while let entry = active.outgoing.nextToResend() {
      let qos: MQTTQoS = entry.isExactlyOnce ? .exactlyOnce : .atLeastOnce
      output.actions.append(.resend(token: entry.token, packetIdentifier: entry.identifier, qos: qos))
    }
  }

  /// Adds this client's values to the head and appends it. Returns false and appends nothing if the packet is too
  /// large.
  private mutating func append(
    _ head: inout MQTTPublishHead, _ delivery: MQTTDelivery, _ rendering: MQTTPublishRendering, of bytes: RawSpan,
    into output: inout MQTTChannelOutput
  ) -> Bool {
    precondition((rendering.version == .v5) == isVersion5, "the rendering must have the protocol version of the client")
    guard isVersion5 else {
      // Before 5.0, clients have no maximum packet size.
      rendering.append(head, of: bytes, into: &output.bytes)
      return true
    }
    head.subscriptionIdentifiers = delivery.subscriptionIdentifiers
    let topic = bytes.extracting(rendering.topic)
    var choice: MQTTOutgoingAliases.Choice?
    if usesTopicAliases, !topic.isEmpty {
      let found = active.outgoingAliases.selectAlias(topic)
      head.topicAlias = found.alias
      head.omitsTopic = found.isKnown
      choice = found
    }
    if rendering.encodedSize(head) > clientMaximumPacketSize {
      // A new alias adds three bytes, without which the packet may fit.
      head.topicAlias = 0
      head.omitsTopic = false
      choice = nil
      guard rendering.encodedSize(head) <= clientMaximumPacketSize else {
        output.counters.deliveriesTooLarge += 1
        return false
      }
    }
    rendering.append(head, of: bytes, into: &output.bytes)
    if let choice { active.outgoingAliases.recordUse(choice, topic) }
    return true
  }

  // MARK: Acknowledgements from clients

  mutating func handle(_ ack: MQTTDeliveryAck, into output: inout MQTTChannelOutput) {
    let identifier = ack.packetIdentifier
    if ack.step == .release { return release(identifier, into: &output) }
    guard let index = active.outgoing.index(of: identifier) else {
      output.counters.unknownAcknowledgements += 1
      // The client may refer to a lost session. Without a PUBREL, it would wait forever.
      if ack.step == .received, !ack.reasonCode.isFailure {
        send(.release, identifier, isVersion5 ? .packetIdentifierNotFound : .success, nil, into: &output)
      }
      return
    }
    let entry = active.outgoing[index]
    switch (ack.step, entry.isExactlyOnce, entry.currentStage) {
    case (.acknowledged, false, _), (.complete, true, .received): finish(index, into: &output)
    // The answer to the PUBREL that has preceded the message.
    case (.complete, _, .sent) where active.outgoing.releasesAhead: break
    case (.received, true, .received): send(.release, identifier, into: &output)
    // The client refuses the message and does not store its identifier (section 4.3.3).
    case (.received, true, _) where ack.reasonCode.isFailure: finish(index, into: &output)
    case (.received, true, _): received(index, into: &output)
    default:
      fail(.protocolError, "The acknowledgement does not match the QoS or the state of the message.", into: &output)
    }
  }

  private mutating func received(_ index: Int, into output: inout MQTTChannelOutput) {
    let entry = active.outgoing[index]
    output.actions.append(.received(token: entry.token))
    active.outgoing.set(.received, at: index)
    send(.release, entry.identifier, into: &output)
  }

  private mutating func finish(_ index: Int, into output: inout MQTTChannelOutput) {
    output.actions.append(.acknowledged(token: active.outgoing[index].token))
    active.outgoing.remove(at: index)
    requestResends(into: &output)
  }
}
