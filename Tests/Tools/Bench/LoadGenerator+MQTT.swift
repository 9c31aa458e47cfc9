import Core

/// MQTT subscribers and publishers. They use only the standard protocol, so any MQTT server can be measured.
extension LoadGenerator {
  /// Appends a CONNECT packet, immediately followed by SUBSCRIBE.
  func writeMQTTHandshake(_ subscriber: LoadSubscriber, into buffer: inout ByteBuffer) {
    MQTTClientPacket.writeConnect("bench-\(String(run, radix: 16))-s\(subscriber.index)", into: &buffer)
    MQTTClientPacket.writeSubscribe("\(topicPrefix)\(subscriber.topic)", qos: plan.qos.rawValue, into: &buffer)
  }

  func writeMQTTHandshake(_ publisher: LoadPublisher, into buffer: inout ByteBuffer) {
    MQTTClientPacket.writeConnect("bench-\(String(run, radix: 16))-p\(publisher.number)", into: &buffer)
  }

  func handlePackets(_ subscriber: LoadSubscriber, _ bytes: UnsafeMutableRawBufferPointer, now: UInt64) -> Range<Int>? {
    let all = UnsafeRawBufferPointer(bytes)
    var at = 0
    var hasResponsesToSend = false
    reading: while true {
      let rest = UnsafeRawBufferPointer(rebasing: all[at...])
      switch MQTTClientPacket.parse(rest) {
      case .needMore: break reading
      case .malformed: return handleInvalidPacket(subscriber, "invalid MQTT packet")
      case .packet(let packet):
        switch packet.kind {
        case .publish:
          guard let (identifier, payload) = packet.parseMessage(rest) else {
            return handleInvalidPacket(subscriber, "invalid PUBLISH packet")
          }
          _ = scan(subscriber, UnsafeRawBufferPointer(rebasing: rest[payload]), now: now)
          if identifier > 0 {
            subscriber.socket.enqueue { MQTTClientPacket.writeAcknowledgement(identifier, into: &$0) }
            hasResponsesToSend = true
          }
        case .connectAcknowledgement:
          guard packet.body.count == 2, rest[packet.body][packet.body.lowerBound + 1] == 0 else {
            return handleInvalidPacket(subscriber, "the server refuses a subscriber's connection")
          }
          subscriber.state = .subscribing
        case .subscribeAcknowledgement:
          guard let granted = rest[packet.body].last, granted == plan.qos.rawValue else {
            return handleInvalidPacket(subscriber, "the server does not grant QoS \(plan.qos.rawValue)")
          }
          markSubscribed(subscriber)
        case .publishAcknowledgement, .other: break
        }
        at += packet.length
      }
    }
    if hasResponsesToSend, !subscriber.socket.awaitsWritable, !flush(subscriber) { return nil }
    return at..<bytes.count
  }

  /// Handles the packets that a publisher receives. Returns how many bytes were used, or nil if the connection is
  /// closed.
  func handlePublisherPackets(_ publisher: LoadPublisher, _ bytes: UnsafeRawBufferPointer) -> Int? {
    let now = LoadGenerator.now()
    var at = 0
    while true {
      let rest = UnsafeRawBufferPointer(rebasing: bytes[at...])
      let packet: MQTTClientPacket
      switch MQTTClientPacket.parse(rest) {
      case .needMore: return at
      case .malformed: return handleInvalidPacket(publisher, "invalid MQTT packet")
      case .packet(let found): packet = found
      }
      switch packet.kind {
      case .connectAcknowledgement:
        guard packet.body.count == 2, rest[packet.body][packet.body.lowerBound + 1] == 0 else {
          return handleInvalidPacket(publisher, "the server refuses the connection")
        }
        publisher.isReady = true
      case .publishAcknowledgement:
        // [MQTT-4.6.0-2]: acknowledgements arrive in the order of the messages.
        guard packet.body.count == 2,
          MQTTClientPacket.number(rest, packet.body.lowerBound) == publisher.nextAcknowledgedIdentifier,
          let sentAt = publisher.recordResponse()
        else { return handleInvalidPacket(publisher, "a message was acknowledged out of order") }
        publisher.nextAcknowledgedIdentifier = LoadGenerator.identifier(after: publisher.nextAcknowledgedIdentifier)
        counters.acknowledged += 1
        if isMeasuring { counters.acknowledgement.record(nanoseconds: now - sentAt) }
      case .publish, .subscribeAcknowledgement, .other: break
      }
      at += packet.length
    }
  }

  func sendMQTT(_ publisher: LoadPublisher, topic: Int, _ marker: Marker) {
    publisher.socket.enqueue { buffer in
      MQTTClientPacket.writePublish(
        topicPrefixBytes, topic, identifier: publisher.nextIdentifier, payloadLength: Marker.length + filler.count,
        into: &buffer)
      marker.write(into: &buffer)
      buffer.append(filler)
    }
    publisher.nextIdentifier = LoadGenerator.identifier(after: publisher.nextIdentifier)
  }

  /// Returns the next packet identifier, which is never 0. The window is smaller than the number of identifiers, so
  /// none is in use twice.
  private static func identifier(after identifier: UInt16) -> UInt16 { identifier == UInt16.max ? 1 : identifier + 1 }

  private func handleInvalidPacket(_ subscriber: LoadSubscriber, _ what: String) -> Range<Int>? {
    counters.badAnswers += 1
    addComplaint(what)
    handleDisconnect(subscriber, nil)
    return nil
  }

  private func handleInvalidPacket(_ publisher: LoadPublisher, _ what: String) -> Int? {
    counters.badAnswers += 1
    handleDisconnect(publisher, what)
    return nil
  }
}
