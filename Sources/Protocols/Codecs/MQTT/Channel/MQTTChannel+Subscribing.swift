public import Core

extension MQTTChannel {
  mutating func handle(_ packet: MQTTSubscribe, into output: inout MQTTChannelOutput) {
    for subscription in packet.subscriptions {
      // [MQTT-4.7.3-1].
      guard !subscription.filter.isEmpty else {
        return fail(.malformedPacket, "A topic filter is empty.", into: &output)
      }
      guard !subscription.noLocal || !MQTTSharedFilter.isShared(subscription.filter) else {
        // [MQTT-3.8.3-4]
        return fail(.protocolError, "A shared subscription cannot have the option No Local.", into: &output)
      }
    }
    guard let isFree = isIdentifierFree(packet.packetIdentifier, into: &output) else { return }
    var request = MQTTIncomingRequests.Request(.subscribe, packet.packetIdentifier)
    var subscriptions: [MQTTSubscription] = []
    for var subscription in packet.subscriptions {
      // A bridge cannot ask for these options before 5.0. Without them, its messages would come back in a loop.
      if isBridge {
        subscription.noLocal = !MQTTSharedFilter.isShared(subscription.filter)
        subscription.retainAsPublished = true
      }
      let refusal = isFree ? problem(subscription.filter) : .packetIdentifierInUse
      request.codes.append(refusal)
      if let refusal {
        output.counters.count(refusal)
        let text: StaticString =
          isFree ? "The filter is not valid, or not supported." : "The packet identifier is in use."
        output.actions.append(.refused(refusal, text, topic: subscription.filter))
        continue
      }
      subscriptions.append(subscription)
    }
    request.isAnswered = request.isDecided
    let ticket = active.requests.begin(request)
    guard !request.isAnswered else { return sendResponses(into: &output) }
    let requested = MQTTSubscribeRequest(
      ticket: ticket, subscriptions: subscriptions, identifier: packet.properties.subscriptionIdentifier,
      properties: packet.properties)
    active.order.submitRequest(.subscribe(requested), at: lastReceived, into: &output)
  }

  mutating func handle(_ packet: MQTTUnsubscribe, into output: inout MQTTChannelOutput) {
    // [MQTT-4.7.3-1].
    guard !packet.filters.contains(where: \.isEmpty) else {
      return fail(.malformedPacket, "A topic filter is empty.", into: &output)
    }
    guard let isFree = isIdentifierFree(packet.packetIdentifier, into: &output) else { return }
    var request = MQTTIncomingRequests.Request(.unsubscribe, packet.packetIdentifier)
    var filters: [Bytes] = []
    for filter in packet.filters {
      var refusal = isFree ? problem(filter) : .packetIdentifierInUse
      // Such a subscription cannot exist, so the result is the same as for a missing one.
      if refusal == .sharedSubscriptionsNotSupported { refusal = .noSubscriptionExisted }
      request.codes.append(refusal)
      if let refusal, refusal.isFailure { output.counters.count(refusal) }
      if refusal == nil { filters.append(filter) }
    }
    request.isAnswered = request.isDecided
    let ticket = active.requests.begin(request)
    guard !request.isAnswered else { return sendResponses(into: &output) }
    let requested = MQTTUnsubscribeRequest(ticket: ticket, filters: filters, properties: packet.properties)
    active.order.submitRequest(.unsubscribe(requested), at: lastReceived, into: &output)
  }

  /// Whether a request can use the packet identifier. Returns false if the response must report an error, and nil if
  /// the connection was closed.
  private mutating func isIdentifierFree(_ identifier: UInt16, into output: inout MQTTChannelOutput) -> Bool? {
    let isRequested = active.requests.isInUse(identifier)
    guard isRequested || active.incoming.isInUse(identifier) else { return true }
    if isVersion5 { return false }
    // MQTT 3.1 clients repeat requests without a response. Repeating a request does no harm, and each one gets a
    // response.
    if version == .v31, isRequested { return true }
    fail(.packetIdentifierInUse, "The packet identifier is in use.", into: &output)
    return nil
  }

  /// Returns the reason to refuse a filter that no client can subscribe to.
  private func problem(_ filter: Bytes) -> MQTTReasonCode? {
    guard MQTTSharedFilter.isShared(filter) else {
      return Filter.validationError(filter.bytes) == nil ? nil : .topicFilterInvalid
    }
    guard MQTTSharedFilter(filter) != nil else { return .topicFilterInvalid }
    return settings.isSharedSubscriptionAvailable ? nil : .sharedSubscriptionsNotSupported
  }

  /// Reports the reason code for each subscription in the request.
  public mutating func subscribed(
    _ ticket: MQTTTicket, _ codes: [MQTTReasonCode], _ text: String? = nil, at now: RunningInstant,
    into output: inout MQTTChannelOutput
  ) {
    let wasPaused = isPaused
    let allowedCodes = codes.map { $0.isAllowed(in: .subscribeAck) ? $0 : .unspecifiedError }
    active.requests.answer(ticket, .subscribe, allowedCodes, Bytes.reason(text))
    for code in allowedCodes where code.isFailure { output.counters.count(code) }
    sendResponses(into: &output)
    active.order.requestAnswered(at: now, into: &output)
    restartKeepAlive(wasPaused, at: now)
  }

  /// Reports the reason code for each filter in the request.
  public mutating func unsubscribed(
    _ ticket: MQTTTicket, _ codes: [MQTTReasonCode], _ text: String? = nil, at now: RunningInstant,
    into output: inout MQTTChannelOutput
  ) {
    let wasPaused = isPaused
    let allowedCodes = codes.map { $0.isAllowed(in: .unsubscribeAck) ? $0 : .unspecifiedError }
    active.requests.answer(ticket, .unsubscribe, allowedCodes, Bytes.reason(text))
    for code in allowedCodes where code.isFailure { output.counters.count(code) }
    sendResponses(into: &output)
    active.order.requestAnswered(at: now, into: &output)
    restartKeepAlive(wasPaused, at: now)
  }

  private mutating func sendResponses(into output: inout MQTTChannelOutput) {
    while let request = active.requests.nextAnswered() {
      guard isConnected else { continue }
      let codes = request.codes.compactMap(\.self)
      var properties = MQTTProperties()
      if isVersion5 { properties.reasonString = request.reason }
      if request.kind == .subscribe {
        send(MQTTSubscribeAck(request.packetIdentifier, codes, properties: properties), into: &output)
      } else {
        send(MQTTUnsubscribeAck(request.packetIdentifier, codes, properties: properties), into: &output)
      }
    }
  }
}
