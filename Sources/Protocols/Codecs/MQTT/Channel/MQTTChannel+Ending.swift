public import Core

// How a connection ends. Every path calls `close` or `markClosed`, so that the will is reported only once.

extension MQTTChannel {
  /// Handles timeouts. Does nothing before `deadline`.
  public mutating func tick(at now: RunningInstant, into output: inout MQTTChannelOutput) {
    // Packets wait for the results of earlier ones, but not longer than this.
    if let orderDeadline = activity?.order.deadline, now >= orderDeadline { active.order.releaseAll(into: &output) }
    if isConnected, let closesAt = activity?.closesAt, now >= closesAt { return close(into: &output) }
    guard let inactivityDeadline, now >= inactivityDeadline else { return }
    if isConnected {
      endWithError(.keepAliveTimeout, "No packet arrived for 1.5 times the keep-alive interval.", into: &output)
    } else {
      output.counters.connectTimeouts += 1
      output.actions.append(.refused(.protocolError, "The client has sent no CONNECT in time."))
      close(into: &output)
    }
  }

  /// Ends the connection. MQTT 5.0 clients receive the reason and optionally the address of another server; earlier
  /// versions have no packet for this.
  ///
  /// The will becomes due. While a node drains, the caller delays it, because the client should reconnect to another
  /// node.
  public mutating func end(
    _ reason: MQTTReasonCode, _ text: String? = nil, serverReference: String? = nil, at now: RunningInstant,
    into output: inout MQTTChannelOutput
  ) {
    switch phase {
    case .closed: return
    case .awaitingConnect: close(into: &output)
    case .connecting: refuse(reason, text, serverReference: serverReference, at: now, into: &output)
    case .connected: disconnect(reason, Bytes.reason(text), serverReference: serverReference, into: &output)
    }
  }

  /// Handles a connection that ended without DISCONNECT. The will becomes due. Does nothing if the channel is already
  /// closed.
  public mutating func connectionLost(at now: RunningInstant, into output: inout MQTTChannelOutput) {
    if !isClosed { markClosed(into: &output) }
  }

  mutating func handle(_ packet: MQTTDisconnect, into output: inout MQTTChannelOutput) {
    if let expiry = packet.properties.sessionExpiry {
      // MQTT 5.0, section 3.14.2.2.2. An invalid packet does not count as DISCONNECT, so the will becomes due.
      guard expiry == 0 || hasRequestedExpiry else {
        return fail(
          .protocolError, "DISCONNECT cannot extend a session whose expiry interval was 0 in CONNECT.", into: &output)
      }
      sessionExpiry = min(expiry, settings.sessionExpiryMaximum)
    }
    // [MQTT-3.14.4-3]. With any other reason, the will becomes due.
    if packet.reasonCode == .success { will = .none }
    hasReceivedDisconnect = true
    close(into: &output)
  }

  /// Handles input that is not a valid packet.
  mutating func fail(_ error: MQTTDecodeError, into output: inout MQTTChannelOutput) {
    output.counters.violations += 1
    output.actions.append(.refused(error.reasonCode, error.explanation))
    switch phase {
    case .connected: endWithError(error.reasonCode, error.explanation, into: &output)
    case .awaitingConnect where version == nil:
      // [MQTT-3.1.0-1]. The version is unknown, and the peer may not use MQTT at all.
      output.counters.missingConnects += 1
      close(into: &output)
    default: refuse(error.reasonCode, Bytes(sentence: error.explanation), serverReference: nil, into: &output)
    }
  }

  /// Handles a protocol violation (section 4.13). MQTT 5.0 clients receive the reason, and the connection is closed.
  mutating func fail(
    _ reason: MQTTReasonCode, _ text: StaticString, topic: Bytes = Bytes(), into output: inout MQTTChannelOutput
  ) {
    output.counters.violations += 1
    output.actions.append(.refused(reason, text, topic: topic))
    endWithError(reason, text, into: &output)
  }

  private mutating func endWithError(
    _ reason: MQTTReasonCode, _ text: StaticString, into output: inout MQTTChannelOutput
  ) {
    output.counters.count(reason)
    disconnect(reason, Bytes(sentence: text), serverReference: nil, into: &output)
  }

  private mutating func disconnect(
    _ reason: MQTTReasonCode, _ text: Bytes?, serverReference: String?, into output: inout MQTTChannelOutput
  ) {
    guard !isClosed else { return }
    closeReason = reason
    // Before 5.0, only clients send DISCONNECT.
    if isVersion5 {
      var packet = MQTTDisconnect(reason.isAllowed(in: .disconnect) ? reason : .unspecifiedError)
      packet.properties.reasonString = text
      packet.properties.serverReference = serverReference.map { Bytes($0) }
      send(packet, into: &output)
    }
    close(into: &output)
  }

  mutating func close(into output: inout MQTTChannelOutput) {
    markClosed(into: &output)
    output.actions.append(.close)
  }

  private mutating func markClosed(into output: inout MQTTChannelOutput) {
    phase = .closed
    let keepsRequests = hasReceivedDisconnect && sessionExpiry > 0
    activity?.order.end(keepsRequests: keepsRequests, into: &output)
    guard case .some(let dueWill) = will else { return }
    will = .none
    // The will is due after its delay or at the end of the session, whichever is earlier (section 3.1.3.2.2).
    output.actions.append(.will(dueWill, delay: min(dueWill.properties.willDelay ?? 0, sessionExpiry)))
  }
}
