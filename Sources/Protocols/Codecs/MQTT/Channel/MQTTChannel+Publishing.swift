public import Core

// Messages from clients.

extension MQTTChannel {
  mutating func handle(_ publish: MQTTPublish, of input: RawSpan, into output: inout MQTTChannelOutput) {
    let problem = topicProblem(input.extracting(publish.topic))
    if problem == .wildcard || (problem == .other && publish.qos == .atMostOnce && isVersion5) {
      // A wildcard violates the protocol ([MQTT-3.3.2-2]). For other invalid topics, only QoS 0 in 5.0 has no
      // acknowledgement that could report the error.
      return fail(
        .topicNameInvalid, "The topic of the message is not valid.", topic: publish.topic(in: input), into: &output)
    }
    var topic: Bytes?
    if publish.topicAlias != 0 {
      // [MQTT-3.3.2-9].
      guard publish.topicAlias <= settings.topicAliasMaximum else {
        return fail(.topicAliasInvalid, "The topic alias exceeds the maximum.", into: &output)
      }
      if publish.topic.isEmpty {
        topic = active.incomingAliases.topic(publish.topicAlias)
        guard topic != nil else { return fail(.protocolError, "The topic alias is not defined.", into: &output) }
      } else if problem == nil {
        topic = active.incomingAliases.define(publish.topicAlias, input.extracting(publish.topic))
      }
    } else if publish.topic.isEmpty {
      // Only before 5.0. In 5.0, the decoder has already reported this.
      return fail(.topicNameInvalid, "The topic of the message is not valid.", into: &output)
    }
    guard publish.qos == .atMostOnce || (!waitsForLimit && isNewMessage(publish, into: &output)) else { return }
    if problem != nil {
      return refuse(
        publish, .topicNameInvalid, "Topics have at most 1,024 bytes and no control characters.",
        topic: publish.topic(in: input), into: &output)
    }
    if publish.isPayloadText, !UTF8Validator.isValid(input.extracting(publish.payload)) {
      return refuse(
        publish, .payloadFormatInvalid, "The payload is marked as UTF-8, but it is not valid UTF-8.",
        topic: publish.topic(in: input), into: &output)
    }
    let size = publish.payload.upperBound - publish.topic.lowerBound
    let ticket = active.incoming.begin(publish.qos, publish.packetIdentifier, size: size)
    active.order.submitMessage(
      MQTTPublishRequest(ticket, publish, in: input, topic: topic), at: lastReceived, into: &output)
  }

  private enum TopicProblem {
    case wildcard
    case other
  }

  /// Returns nil for a valid topic, and for an empty one, which is allowed with a topic alias.
  private func topicProblem(_ topic: RawSpan) -> TopicProblem? {
    guard !topic.isEmpty, Topic.validationError(topic) != nil else { return nil }
    return Filter.hasWildcard(topic) ? .wildcard : .other
  }

  /// Whether a QoS 1 or 2 message is new and allowed. If not, this function also sends the response.
  private mutating func isNewMessage(_ publish: MQTTPublish, into output: inout MQTTChannelOutput) -> Bool {
    let identifier = publish.packetIdentifier
    let active = active
    let isExactlyOnce = publish.qos == .exactlyOnce
    if isExactlyOnce, active.incoming.isUnreleased(identifier) {
      // The same message again, regardless of its DUP flag ([MQTT-4.3.3-10]).
      active.incoming.markRepeated(identifier)
      send(.received, identifier, into: &output)
      return false
    }
    if isExactlyOnce, active.incoming.isReceiving(identifier) { return false }
    if active.incoming.isInUse(identifier) || active.requests.isInUse(identifier) {
      // Before 5.0, clients can repeat a message that is not yet acknowledged. One PUBACK is sufficient for both.
      if !isVersion5, !isExactlyOnce, active.incoming.isAcknowledging(identifier) { return false }
      guard isVersion5 else {
        fail(.packetIdentifierInUse, "The packet identifier is in use.", into: &output)
        return false
      }
      refuse(publish, .packetIdentifierInUse, "The packet identifier is in use.", topic: Bytes(), into: &output)
      return false
    }
    // [MQTT-3.3.4-7]. There is no receive maximum before 5.0.
    guard !isVersion5 || active.incoming.unacknowledgedCount < settings.receiveMaximum else {
      fail(
        .receiveMaximumExceeded, "The client sent more unacknowledged messages than the receive maximum allows.",
        into: &output)
      return false
    }
    return true
  }

  /// Refuses a message without asking the caller. In 5.0, the acknowledgement of QoS 1 and 2 contains the reason, and
  /// QoS 0 closes the connection.
  private mutating func refuse(
    _ publish: MQTTPublish, _ reason: MQTTReasonCode, _ text: StaticString, topic: Bytes,
    into output: inout MQTTChannelOutput
  ) {
    guard isVersion5 else {
      return drop(publish.qos, publish.packetIdentifier, reason, text, topic: topic, into: &output)
    }
    guard publish.qos != .atMostOnce else { return fail(reason, text, topic: topic, into: &output) }
    output.actions.append(.refused(reason, text, topic: topic))
    output.counters.count(reason)
    active.incoming.refuse(publish.qos, publish.packetIdentifier, reason, Bytes(sentence: text))
    acknowledge(into: &output)
  }

  /// Acknowledges a message of a client before 5.0, but does not publish it.
  ///
  /// These versions cannot refuse a message. If the connection were closed instead, the client would send this message
  /// again on every new connection, and all later messages would have to wait.
  mutating func drop(
    _ qos: MQTTQoS, _ identifier: UInt16, _ reason: MQTTReasonCode, _ text: StaticString, topic: Bytes,
    into output: inout MQTTChannelOutput
  ) {
    output.actions.append(.refused(reason, text, topic: topic))
    recordDropped(reason, Bytes(sentence: text), into: &output)
    guard qos != .atMostOnce else { return }
    active.incoming.refuse(qos, identifier, .success, nil)
    acknowledge(into: &output)
  }

  private func recordDropped(_ reason: MQTTReasonCode, _ text: Bytes?, into output: inout MQTTChannelOutput) {
    output.counters.count(reason)
    output.counters.messagesDropped += 1
    output.actions.append(.dropped(reason, text))
  }

  /// Bounds the time for which `waitsForLimit` keeps a connection open. The client needs at least 5 s to subscribe and
  /// receive messages. After at most 60 s it reconnects, and so notices if its limit was raised.
  private static let waitForLimit = (shortest: TimeSpan.seconds(5), longest: TimeSpan.seconds(60))

  /// Reports the result of a message. Acknowledgements are sent in the order of the messages.
  public mutating func published(
    _ ticket: MQTTTicket, _ outcome: MQTTPublishOutcome, at now: RunningInstant, into output: inout MQTTChannelOutput
  ) {
    let wasPaused = isPaused
    let active = active
    switch outcome {
    case .accepted: active.incoming.answer(ticket, .success, nil)
    case .acceptedWithoutSubscribers: active.incoming.answer(ticket, .noMatchingSubscribers, nil)
    case .overLimit(let text, _) where ticket.kind == .qos0Message:
      recordDropped(.quotaExceeded, Bytes.reason(text), into: &output)
      active.incoming.answer(ticket, .success, nil)
    case .overLimit(let text, let wait):
      output.counters.count(.quotaExceeded)
      active.incoming.answer(ticket, .quotaExceeded, Bytes.reason(text))
      if !isVersion5, ticket.kind == .message, !waitsForLimit {
        active.closesAt = now + min(max(wait, Self.waitForLimit.shortest), Self.waitForLimit.longest)
      }
    case .refused(let reason, let text) where !isVersion5 || ticket.kind == .qos0Message:
      recordDropped(reason, Bytes.reason(text), into: &output)
      active.incoming.answer(ticket, .success, nil)
    case .refused(let reason, let text), .refusedTemporarily(let reason, let text):
      output.counters.count(reason)
      let isTold = reason.isFailure && reason.isAllowed(in: .publishAck)
      active.incoming.answer(ticket, isTold ? reason : .unspecifiedError, Bytes.reason(text))
    case .retryLater:
      // MQTT 5.0 has no code for "try again later". This one means that the server does not accept a valid message.
      // 0x97 (quota exceeded) would blame the client.
      output.counters.count(.implementationSpecificError)
      active.incoming.answer(
        ticket, .implementationSpecificError, Bytes(sentence: "The message could not be stored. Send it again later."))
    }
    acknowledge(into: &output)
    active.order.messageAnswered(at: now, into: &output)
    restartKeepAlive(wasPaused, at: now)
  }

  /// Sends the pending acknowledgements, up to the first message without a result.
  private mutating func acknowledge(into output: inout MQTTChannelOutput) {
    let active = active
    while let (entry, reason) = active.incoming.nextAnswered() {
      guard let code = MQTTReasonCode(rawValue: entry.code) else {
        preconditionFailure("the result must be a reason code")
      }
      active.incoming.end(entry, isFailure: code.isFailure)
      if code.isFailure, waitsForLimit { active.withholdsAcknowledgements = true }
      guard isConnected, !active.withholdsAcknowledgements else { continue }
      if isVersion5 {
        send(entry.isExactlyOnce ? .received : .acknowledged, entry.identifier, code, reason, into: &output)
      } else if code.isFailure {
        // The message may be accepted later. MQTT 3.1.1 cannot report this, so the connection is closed without an
        // acknowledgement ([MQTT-3.3.5-2] of 3.1.1), and the client sends the message again on the next connection.
        close(into: &output)
      } else {
        send(entry.isExactlyOnce ? .received : .acknowledged, entry.identifier, into: &output)
      }
    }
  }

  /// Handles PUBREL, after which the client does not send the message again.
  mutating func release(_ identifier: UInt16, into output: inout MQTTChannelOutput) {
    guard active.incoming.isUnreleased(identifier) else {
      // If the session's previous owner failed, the stored session may contain an identifier that this connection does
      // not know.
      if !active.incoming.isReceiving(identifier) { output.actions.append(.release(packetIdentifier: identifier)) }
      if isVersion5 { output.counters.count(.packetIdentifierNotFound) }
      // This happens if a PUBCOMP was lost. MQTT 3.1.1 cannot report that the identifier is unknown.
      return send(.complete, identifier, isVersion5 ? .packetIdentifierNotFound : .success, nil, into: &output)
    }
    output.actions.append(.release(packetIdentifier: identifier))
    _ = active.incoming.release(identifier)
    send(.complete, identifier, into: &output)
  }
}

extension MQTTPublish {
  /// Copies the topic for the report of a refusal.
  @inline(never) fileprivate func topic(in input: RawSpan) -> Bytes { Bytes(copying: input.extracting(topic)) }
}
