import Core

extension MQTTChannel {
  /// Appends `packet`. Omits reason string and user properties if the client does not want them or if they make the
  /// packet too large. Returns false if the packet still exceeds the client's maximum packet size ([MQTT-3.1.2-24]).
  @discardableResult
  mutating func send<Packet: MQTTOwnedPacket>(_ packet: Packet, into output: inout MQTTChannelOutput) -> Bool {
    guard let version else { preconditionFailure("the protocol version must be known before a response is sent") }
    var packet = packet
    if !sendsReasons, !packet.properties.isEmpty {
      // [MQTT-3.1.2-29]. CONNACK and DISCONNECT could contain them, but a client that sets this flag wants small
      // packets.
      packet.properties.set(.reasonString, nil)
      packet.properties.set(.userProperty, nil)
    }
    packet = packet.fitted(to: clientMaximumPacketSize, version)
    guard packet.encodedSize(version) <= clientMaximumPacketSize else {
      output.counters.responsesTooLarge += 1
      return false
    }
    packet.append(version, into: &output.bytes)
    output.counters.responsesSent += 1
    return true
  }

  /// Sends a packet of two bytes.
  mutating func send(_ type: MQTTPacketType, into output: inout MQTTChannelOutput) {
    guard clientMaximumPacketSize >= 2 else {
      output.counters.responsesTooLarge += 1
      return
    }
    output.bytes.append(type.firstByte)
    output.bytes.append(0)
    output.counters.responsesSent += 1
  }

  /// Sends an acknowledgement without reason code and properties, in four bytes. Nearly all acknowledgements have this
  /// form.
  mutating func send(_ step: MQTTDeliveryAck.Step, _ identifier: UInt16, into output: inout MQTTChannelOutput) {
    guard clientMaximumPacketSize >= 4 else {
      output.counters.responsesTooLarge += 1
      return
    }
    output.bytes.append(step.type.firstByte)
    output.bytes.append(2)
    output.bytes.append(bigEndian: identifier)
    output.counters.responsesSent += 1
  }

  mutating func send(
    _ step: MQTTDeliveryAck.Step, _ identifier: UInt16, _ code: MQTTReasonCode, _ text: Bytes?,
    into output: inout MQTTChannelOutput
  ) {
    guard code != .success || text != nil else { return send(step, identifier, into: &output) }
    var ack = MQTTDeliveryAck(step, identifier, code)
    ack.properties.reasonString = text
    send(ack, into: &output)
  }
}

extension Bytes {
  /// Creates a reason string from a constant text.
  init(sentence text: StaticString) {
    self.init(copying: text.bytes)
  }

  /// Creates a reason string from any text. It is truncated, and null characters are removed. Returns nil for an empty
  /// text.
  static func reason(_ text: String?) -> Bytes? {
    guard let text, !text.isEmpty else { return nil }
    var kept = String.UnicodeScalarView()
    for scalar in text.unicodeScalars.prefix(MQTTChannelSettings.maximumReasonLength) where scalar != "\0" {
      kept.append(scalar)
    }
    return Bytes(String(kept))
  }
}
